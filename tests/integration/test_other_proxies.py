"""Apache, Caddy, stunnel and Varnish, configured as docs/reference/proxies.md shows, in front of three nodes."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

import pytest

from tests.integration.proxies import (
    Site,
    apache,
    caddy,
    line,
    relay,
    stunnel,
    trusting_context,
    varnish,
    write_certificate,
)
from tests.support.longpoll import LongPollClient
from tests.support.nodes import ALL_RIGHTS, MEANT, START_S, Cluster, eventually, is_joined
from tests.support.ports import free_ports
from tests.support.wampclient import WAIT_S, Session


@dataclass
class Nodes:
    """Three nodes and their ports for proxies."""

    cluster: Cluster
    forwarded: dict[str, int]  # for proxies that send X-Forwarded-For
    told: dict[str, int]  # for proxies that use the PROXY protocol


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    cluster = Cluster(tmp_path_factory.mktemp("nodes"))
    forwarded, told = (dict(zip("abc", free_ports(3), strict=True)) for _ in range(2))
    anonymous = {"anonymous": {"role": ALL_RIGHTS["name"]}}
    trusted = {"addresses": ["127.0.0.1"], "header": "x-forwarded-for"}
    own = {
        "protocols": ["websocket"],
        "auth": anonymous,
        "paths": [{"path": "/ws/lp", "type": "longpoll"}],
    }
    for node in cluster:
        node.settings["realms"] = [{"name": "realm1", "roles": [MEANT]}]
        node.settings["listeners"] = [
            {"endpoint": f"tcp:{node.port}:interface=127.0.0.1", "auth": anonymous},
            {"endpoint": f"tcp:{forwarded[node.name]}:interface=127.0.0.1", "trusted_proxies": trusted, **own},
            {
                "endpoint": f"tcp:{told[node.name]}:interface=127.0.0.1",
                "trusted_proxies": {**trusted, "header": "proxy-protocol"},
                **own,
            },
        ]
    try:
        cluster.start()
        yield Nodes(cluster, forwarded, told)
        cluster.check_logs()
    finally:
        cluster.end()


@pytest.mark.parametrize(("make", "tls"), [(apache, True), (caddy, False), (stunnel, True), (varnish, False)])
def test_the_documented_example_keeps_client_addresses_and_skips_a_dead_node(
    nodes: Nodes, tmp_path: Path, make: Callable[[Site], list[str]], tls: bool
) -> None:
    (port,) = free_ports(1)
    write_certificate(tmp_path)
    site = Site.on_loopback(tmp_path, port, nodes.told if make is stunnel else nodes.forwarded)

    def join(address: str = "127.0.0.51") -> Session:
        return Session(port, connected=line(port, address, tls=tls))

    with ExitStack() as stack:
        log = stack.enter_context((tmp_path / "proxy.log").open("wb"))
        for command in (relay(site), make(site)):
            process = subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=subprocess.STDOUT)
            stack.callback(process.wait, START_S)
            stack.callback(process.terminate)
        eventually(partial(is_joined, join), START_S, "a session", (tmp_path / "proxy.log").read_text)
        for address in ("127.0.0.52", "127.0.0.53"):
            with join(address) as session:
                assert peer_of(session.call("wamp.session.get", [session.id])[0][0]) == address
        client = LongPollClient(0, "/ws/lp", partial(dial, port, tls)).join()
        client.send(48, 1, {}, "wamp.session.get", [client.session])
        assert peer_of(client.receive()[3][0]) == "127.0.0.54"
        assert client.post("close")[0] == 204

        nodes.cluster["b"].stop()
        try:
            eventually(lambda: all(is_joined(join) for _ in range(6)), START_S, "only nodes that live")
        finally:
            nodes.cluster["b"].launch().wait_until_serving()


def peer_of(session: dict[str, Any]) -> str:
    """Return the client's address as the router sees it."""
    return str(session["transport"]["peer"].split(":")[1])


def dial(port: int, tls: bool) -> HTTPConnection:
    """Return a connection from a distinct source address."""
    source = ("127.0.0.54", 0)
    if not tls:
        return HTTPConnection("127.0.0.1", port, timeout=WAIT_S, source_address=source)
    return HTTPSConnection("127.0.0.1", port, timeout=WAIT_S, source_address=source, context=trusting_context())
