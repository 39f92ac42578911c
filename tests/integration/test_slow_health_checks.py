"""The manual's HAProxy files keep the clients of a node that answers its health checks late, unless it hangs."""

from __future__ import annotations

import queue
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.integration.proxies import Site, haproxy_command, haproxy_example
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports

DELAY_S = 1.3  # longer than the interval of the checks, which is HAProxy's default timeout for them
FREED_S = 15  # the manual's limit for a dead machine
FILES = [("HAProxy", "bind :8080"), ("HAProxy behind another proxy", "bind 127.0.0.1:8090")]


class SlowNode(ThreadingHTTPServer):
    """A monitoring port that answers late."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), SlowAnswer)
        self.answered: queue.Queue[str] = queue.Queue()  # the paths
        self.is_running = threading.Event()
        self.is_running.set()


class SlowAnswer(BaseHTTPRequestHandler):
    server: SlowNode

    def do_GET(self) -> None:
        self.server.is_running.wait()
        time.sleep(DELAY_S)
        with suppress(OSError):  # HAProxy may have given up
            self.send_response_only(200)
            self.end_headers()
        self.server.answered.put(self.path)


def connected(port: int) -> socket.socket | None:
    with suppress(ConnectionRefusedError):
        return socket.create_connection(("127.0.0.1", port), START_S)
    return None


@contextmanager
def proxied(
    folder: Path, title: str, bind: str, changes: dict[str, str]
) -> Iterator[tuple[SlowNode, socket.socket, socket.socket]]:
    """Yield a slow node's monitoring port, a client of HAProxy, and the node's end of that connection."""
    with ExitStack() as stack:
        health = stack.enter_context(SlowNode())
        threading.Thread(target=health.serve_forever, daemon=True).start()
        stack.callback(health.shutdown)
        stack.callback(health.is_running.set)
        node = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        node.settimeout(START_S)
        site = Site(folder, "127.0.0.1", free_ports(1)[0], [f"127.0.0.1:{node.getsockname()[1]}"] * 3)
        addresses = {bind: f"bind {site.endpoint}", "port 9180": f"port {health.server_port}"}
        command = haproxy_command(site, haproxy_example(site, title, addresses | changes))
        proxy = stack.enter_context(subprocess.Popen(command))
        stack.callback(proxy.terminate)
        client = stack.enter_context(eventually(lambda: connected(site.port), START_S, "HAProxy listens"))
        accepted = stack.enter_context(node.accept()[0])
        for _ in range(7):  # more than one check of each server in both backends
            health.answered.get(timeout=START_S)
        yield health, client, accepted


@pytest.mark.parametrize(("title", "bind"), FILES)
def test_a_slow_node_keeps_its_clients(tmp_path: Path, title: str, bind: str) -> None:
    with proxied(tmp_path, title, bind, {"fall 3": "fall 1"}) as (_, client, accepted):
        accepted.sendall(b"still here")
        assert client.recv(100) == b"still here"


@pytest.mark.slow
def test_a_node_that_hangs_loses_its_clients_as_soon_as_a_dead_machine(tmp_path: Path) -> None:
    with proxied(tmp_path, *FILES[0], {}) as (health, client, _):
        health.is_running.clear()
        client.settimeout(FREED_S + DELAY_S)  # a running check may still succeed
        with suppress(ConnectionResetError):
            assert client.recv(100) == b""
