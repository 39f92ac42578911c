"""Web pages and WebSocket on one port of a real node: keep-alive, TLS, reverse proxy and a browser."""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import signal
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import pytest

from tests.support.browser import HOW, browser, program
from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess, eventually, free_ports
from tests.support.rawclients import ws_frame
from tests.support.transports import websocket_request
from wampha.cli.configure.certs import Authority, write

BIG: Final = os.urandom(1 << 20) * 5
PAGE: Final = """<!doctype html><link rel=icon href=data:,><title>wait</title><script>
const socket = new WebSocket(`${location.protocol === "https:" ? "wss" : "ws"}://${location.host}/ws`, "wamp.2.json");
socket.onopen = () => socket.send(JSON.stringify([1, "realm1", { roles: { caller: {} } }]));
socket.onmessage = (event) => { document.title = JSON.parse(event.data)[2].authrole; };
</script>"""


class Backend(BaseHTTPRequestHandler):
    """A backend that describes each request, sends a requested amount of data and counts the bytes it receives."""

    protocol_version = "HTTP/1.1"
    _answered = False  # True once this connection has had an answer

    def do_GET(self) -> None:
        if self.path.startswith("/app/moved"):
            self._say(b"", 302, Location=f"http://127.0.0.1:{self.server.server_port}/app/new")  # type: ignore[attr-defined]
        elif self.path.startswith("/app/big"):
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            for at in range(0, len(BIG), 100_000):
                part = BIG[at : at + 100_000]
                self.wfile.write(b"%x\r\n%b\r\n" % (len(part), part))
            self.wfile.write(b"0\r\n\r\n")
        else:
            self._say(json.dumps({"path": self.path, "headers": dict(self.headers)}).encode(), 200)

    def do_POST(self) -> None:
        if self.path == "/app/once":
            body = self.rfile.read(int(self.headers["Content-Length"]))
            if self._answered:  # as if the server had closed the connection just when this request was sent
                self.close_connection = True
            else:
                self._answered = True
                self._say(body, 200)
            return
        digest, first = hashlib.sha256(), 0.0
        while length := int(self.rfile.readline(), 16):
            first = first or time.monotonic()
            digest.update(self.rfile.read(length))
            self.rfile.readline()
        self.rfile.readline()
        self._say(json.dumps([digest.hexdigest(), time.monotonic() - first]).encode(), 200)

    def _say(self, body: bytes, status: int, **headers: str) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture(scope="module")
def backend() -> Iterator[int]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Backend) as server:
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, backend: int) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("web")
    site = folder / "www"
    site.mkdir()
    (site / "index.html").write_text(PAGE)
    (site / "big").write_bytes(BIG)
    authority = Authority.new(30)
    write(folder, "server", *authority.sign("localhost", ["127.0.0.1"], 30))
    port, encrypted, nobody = free_ports(3)
    paths = [
        {"path": "/", "type": "static", "directory": "www"},
        {"path": "/api", "type": "proxy", "url": f"http://127.0.0.1:{backend}/app"},
        {"path": "/far", "type": "proxy", "url": f"http://127.0.0.1:{port}"},  # this node acts as the upstream server
        {"path": "/gone", "type": "proxy", "url": f"http://127.0.0.1:{nobody}"},
        {"path": "/ws", "type": "websocket"},
        {"path": "/closed", "type": "websocket", "origins": ["https://example.com"]},
    ]
    auth = {"anonymous": {"role": "anonymous"}}
    tls = {"certificate": "server.pem", "key": "server.key"}
    settings = {
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth, "paths": paths},
            {"endpoint": f"tcp:{encrypted}:interface=127.0.0.1", "auth": auth, "paths": paths, "tls": tls},
        ],
    }
    node = NodeProcess(folder, "node", port, settings).launch()
    node.encrypted = encrypted  # type: ignore[attr-defined]
    try:
        eventually(lambda: "accepts" in node.log(), START_S, "a listener", node.log)
        yield node
        node.check_log()
    finally:
        node.end()


Connect = Callable[[], http.client.HTTPConnection]


@pytest.fixture(params=["plain", "tls"])
def connect(request: pytest.FixtureRequest, node: NodeProcess) -> Connect:
    if request.param == "plain":
        return lambda: http.client.HTTPConnection("127.0.0.1", node.port, timeout=20)
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    port = node.encrypted  # type: ignore[attr-defined]
    return lambda: http.client.HTTPSConnection("127.0.0.1", port, timeout=20, context=context)


def ask(connection: http.client.HTTPConnection, path: str, method: str = "GET", **headers: str) -> tuple[int, bytes]:
    connection.request(method, path, headers=headers)
    answer = connection.getresponse()
    return answer.status, answer.read()


def test_pages_ranges_and_a_websocket_share_one_connection(connect: Connect) -> None:
    connection = connect()
    assert ask(connection, "/")[1].decode() == PAGE
    first = connection.sock
    assert ask(connection, "/big") == (200, BIG)
    assert ask(connection, "/big", Range="bytes=1048570-1048585") == (206, BIG[1048570:1048586])
    assert ask(connection, "/nothing") == (404, b"File not found.\n")
    assert connection.sock is first
    join(first, "/ws")
    connection.close()


def join(client: socket.socket, path: str) -> None:
    """Open a WebSocket and a session on the connection, and publish a large payload."""
    client.sendall(websocket_request("wamp.2.json", path))
    said = b""
    while not said.endswith(b"\r\n\r\n"):
        said += client.recv(1)
    assert said.startswith(b"HTTP/1.1 101 "), said
    for message, answer in (
        ([1, "realm1", {"roles": {"publisher": {}}}], b'"authrole":"anonymous"'),
        ([16, 1, {"acknowledge": True}, "com.topic", ["x" * 1_000_000]], b"[17,1,"),
    ):
        client.sendall(ws_frame(json.dumps(message).encode()))
        assert answer in client.recv(10_000)


def test_a_websocket_is_proxied_to_the_backend(connect: Connect, node: NodeProcess) -> None:
    connection = connect()
    assert ask(connection, "/far/")[1].decode() == PAGE
    join(connection.sock, "/far/ws")
    there = node.status()["connections"]
    connection.close()
    eventually(lambda: node.status()["connections"] == there - 2, START_S, "both ends are gone", node.log)
    connection = connect()
    connection.request("GET", "/gone/ws", headers={"Upgrade": "websocket", "Connection": "Upgrade"})
    assert connection.getresponse().status == 502
    connection.close()


def test_requests_and_responses_are_streamed_through(connect: Connect) -> None:
    connection = connect()
    assert ask(connection, "/api/big") == (200, BIG)
    told = json.loads(ask(connection, "/api/a%2Fb/?q=%20", **{"X-Forwarded-For": "203.0.113.9", "X-Own": "1"})[1])
    assert told["path"] == "/app/a%2Fb/?q=%20"
    sent = {name.lower(): value for name, value in told["headers"].items()}
    encrypted = isinstance(connection, http.client.HTTPSConnection)
    assert (sent["x-forwarded-for"], sent["x-forwarded-proto"], sent["x-own"]) == (
        "127.0.0.1",
        "https" if encrypted else "http",
        "1",
    )
    connection.request("GET", "/api/moved")
    answer = connection.getresponse()
    assert (answer.status, answer.getheader("Location"), answer.read()) == (302, "/api/new", b"")

    def parts() -> Iterator[bytes]:
        yield BIG[:1000]
        time.sleep(0.3)
        yield BIG[1000:]

    connection.request("POST", "/api/up", body=parts(), encode_chunked=True, headers={"Transfer-Encoding": "chunked"})
    digest, seconds = json.loads(connection.getresponse().read())
    assert digest == hashlib.sha256(BIG).hexdigest()
    assert seconds > 0.2, "the server got the beginning only when the end had come"
    assert ask(connection, "/gone") == (502, b"The backend for this path cannot be reached.\n")
    assert ask(connection, "/")[0] == 200
    connection.close()


def test_no_request_is_lost_with_a_connection_that_the_server_closes(connect: Connect) -> None:
    connection = connect()
    for number in range(3):
        connection.request("POST", "/api/once", body=str(number))
        answer = connection.getresponse()
        assert (answer.status, answer.read()) == (200, str(number).encode())
    connection.close()


def test_a_browser_page_joins_on_the_port_that_served_it(tmp_path: Path, node: NodeProcess) -> None:
    if program() is None:
        pytest.skip(f"no browser; {HOW}")
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{node.port}/")
        page.wait_for("document.title === 'anonymous'")
        assert page.complaints == []


def test_a_reload_changes_the_settings_of_a_path_and_the_node_stops_cleanly(node: NodeProcess) -> None:
    def status() -> bytes:
        with socket.create_connection(("127.0.0.1", node.port), 10) as client:
            client.sendall(websocket_request("wamp.2.json", "/closed", "Origin: https://app.example.org"))
            return client.recv(1000).split()[1]

    assert status() == b"403"
    config = node.log_path.with_name("node.yaml")
    config.write_text(config.read_text().replace("https://example.com", "https://app.example.org"))
    os.kill(node.pid, signal.SIGHUP)
    node.wait_for_log(r"changed: listeners\[.*\].paths\[/closed\].origins")
    assert status() == b"101"
    kept = http.client.HTTPConnection("127.0.0.1", node.port, timeout=20)
    assert ask(kept, "/")[0] == 200
    node.stop()
    assert kept.sock.recv(1) == b""
    kept.close()
