"""The manual's HAProxy files keep the clients of a node that answers its health checks late."""

from __future__ import annotations

import queue
import socket
import subprocess
import threading
import time
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.integration.proxies import Site, haproxy_command, haproxy_example
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports

DELAY_S = 1.3  # longer than the interval of the checks, which is HAProxy's default timeout for them


class SlowNode(ThreadingHTTPServer):
    """A monitoring port that answers late."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), SlowAnswer)
        self.answered: queue.Queue[str] = queue.Queue()  # the paths


class SlowAnswer(BaseHTTPRequestHandler):
    server: SlowNode

    def do_GET(self) -> None:
        time.sleep(DELAY_S)
        with suppress(OSError):  # HAProxy may have given up
            self.send_response_only(200)
            self.end_headers()
        self.server.answered.put(self.path)


def connected(port: int) -> socket.socket | None:
    with suppress(ConnectionRefusedError):
        return socket.create_connection(("127.0.0.1", port), START_S)
    return None


@pytest.mark.parametrize(
    ("title", "bind"), [("HAProxy", "bind :8080"), ("HAProxy behind another proxy", "bind 127.0.0.1:8090")]
)
def test_a_slow_node_keeps_its_clients(tmp_path: Path, title: str, bind: str) -> None:
    with ExitStack() as stack:
        health = stack.enter_context(SlowNode())
        threading.Thread(target=health.serve_forever, daemon=True).start()
        stack.callback(health.shutdown)
        node = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        node.settimeout(START_S)
        site = Site(tmp_path, "127.0.0.1", free_ports(1)[0], [f"127.0.0.1:{node.getsockname()[1]}"] * 3)
        changes = {bind: f"bind {site.endpoint}", "port 9180": f"port {health.server_port}", "fall 5": "fall 1"}
        proxy = stack.enter_context(subprocess.Popen(haproxy_command(site, haproxy_example(site, title, changes))))
        stack.callback(proxy.terminate)
        client = stack.enter_context(eventually(lambda: connected(site.port), START_S, "HAProxy listens"))
        accepted = stack.enter_context(node.accept()[0])
        for _ in range(7):  # more than one check of each server in both backends
            health.answered.get(timeout=START_S)
        accepted.sendall(b"still here")
        assert client.recv(100) == b"still here"
