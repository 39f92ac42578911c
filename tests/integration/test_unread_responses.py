"""A real node under a memory cap, with 200 connections that pipeline HTTP requests and read nothing."""

from __future__ import annotations

import resource
import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import NodeProcess, client_settings, eventually, free_ports
from tests.support.web import ask
from wampha.cli.configure.certs import Authority, write
from wampha.limits import MIB

CONNECTIONS: Final = 200
LARGE: Final = MIB
UNCHECKED: Final = ssl.create_default_context()
UNCHECKED.check_hostname, UNCHECKED.verify_mode = False, ssl.CERT_NONE


@pytest.fixture(scope="module")
def ports() -> dict[str, int]:
    return dict(zip(("plain", "tls", "monitoring"), free_ports(3), strict=True))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, ports: dict[str, int]) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("unread")
    (folder / "www").mkdir()
    (folder / "www" / "app.js").write_bytes(b"x" * 50_000)
    write(folder, "server", *Authority.new(30).sign("localhost", [], 30))
    settings = client_settings(ports["plain"])
    (plain,) = settings["listeners"]
    plain["paths"] = [
        {"path": "/", "type": "static", "directory": "www"},
        {"path": "/large", "type": "json", "value": ["x" * 1021] * (LARGE // 1024)},
    ]
    tls = {"certificate": "server.pem", "key": "server.key"}
    settings["listeners"].append({**plain, "endpoint": f"tcp:{ports['tls']}:interface=127.0.0.1", "tls": tls})
    settings["monitoring"] = {"endpoint": f"tcp:{ports['monitoring']}:interface=127.0.0.1"}
    with NodeProcess(folder, "node", ports["plain"], settings).serving() as node:
        resource.prlimit(node.pid, resource.RLIMIT_DATA, (512 * MIB, 512 * MIB))
        yield node


def resident_bytes(node: NodeProcess) -> int:
    return int(Path(f"/proc/{node.pid}/statm").read_text().split()[1]) * resource.getpagesize()


def unsent_bytes(port: int) -> int:
    """Return the size of the kernel's send queues at a port. A container's memory limit counts them too."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(row[4].partition(":")[0], 16) for row in rows if row[1].endswith(f":{port:04X}"))


@pytest.mark.limit("_KERNEL_BYTES_MAX")  # writing pauses
@pytest.mark.parametrize(
    ("kind", "path"), [("plain", "/app.js"), ("tls", "/large"), ("monitoring", "/uPlot.iife.min.js")]
)
def test_unread_responses_do_not_fill_the_memory(
    node: NodeProcess, ports: dict[str, int], kind: str, path: str
) -> None:
    port, before, counts = ports[kind], resident_bytes(node), [-1]
    request = f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()

    def starts_no_more_requests() -> bool:
        counts.append(node.status()["counters"].get("monitoring_requests" if kind == "monitoring" else "web_requests"))
        return counts[-1] == counts[-2]

    with ExitStack() as connections:
        for _ in range(CONNECTIONS):
            client = connections.enter_context(socket.create_connection(("127.0.0.1", port), 60))
            if kind == "tls":
                client = connections.enter_context(UNCHECKED.wrap_socket(client))
            with suppress(ConnectionError):  # the monitoring port displaces old connections
                client.sendall(request * (62_000 // len(request)))
        eventually(starts_no_more_requests, 60, "the end of new requests", node.log)
        grown, unsent = resident_bytes(node) - before, unsent_bytes(port)
        print(f"{kind}: the node grew by {grown / MIB:.0f} MiB, and the kernel holds {unsent / MIB:.0f} MiB")
        assert grown < 100 * MIB
        assert unsent < 100 * MIB
        assert ask(ports["plain"], "/app.js").status == ask(ports["monitoring"], "/readyz").status == 200
        with node.session():
            pass


@pytest.mark.parametrize("kind", ["plain", "tls"])
def test_a_client_that_reads_gets_whole_large_responses(node: NodeProcess, ports: dict[str, int], kind: str) -> None:
    secure = HTTPSConnection("127.0.0.1", ports[kind], timeout=60, context=UNCHECKED)
    with closing(secure if kind == "tls" else HTTPConnection("127.0.0.1", ports[kind], timeout=60)) as client:
        for connection in ("keep-alive", "close"):
            client.request("GET", "/large", headers={"Connection": connection})
            assert len(client.getresponse().read()) == LARGE + 2
