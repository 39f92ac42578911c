"""Behind an nginx that reuses its connections, one client's refused handshake does not affect the next client."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Final

import pytest

from tests.integration.proxies import answers, line, program
from tests.support.backend import backend
from tests.support.nodes import START_S, NodeProcess, client_settings, eventually, free_ports
from tests.support.transports import websocket_request

ANN: Final = "127.0.0.41"  # may publish
BOB: Final = "127.0.0.42"
HEADERS: Final = {"Content-Type": "application/json", "X-Wampha-Connection": "https 192.0.2.9 1 127.0.0.1 1"}  # forged
NGINX: Final = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
http {{
    access_log off; {temporary}
    map $http_upgrade $upgrade {{ default upgrade; "" ""; }}
    upstream node {{ server 127.0.0.1:{node}; keepalive 1; }}
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://node;
            proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection $upgrade;
            proxy_set_header X-Forwarded-For $remote_addr;
        }}
    }}
}}
"""
PROGRAMS: Final = """
from twisted.web.resource import Resource

def application(environ, start_response):
    start_response("200 OK", [])
    return [environ["REMOTE_ADDR"].encode()]

class Page(Resource):
    def __init__(self, extra):
        super().__init__()
    def render_GET(self, request):
        return request.getClientAddress().host.encode()

class Switching(Page):
    def render_GET(self, request):
        request.setResponseCode(101)
        request.setHeader("Upgrade", "websocket")
        return b""
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("keepalive")
    (folder / "programs.py").write_text(PROGRAMS)
    port, behind, unused = free_ports(3)
    settings = {**client_settings(port), "limits": {"address_connections_max": 1}}
    with backend() as url:
        listener = {
            **settings["listeners"][0],
            "endpoint": f"tcp:{behind}:interface=127.0.0.1",
            "protocols": ["websocket"],
            "trusted_proxies": {"addresses": ["127.0.0.1"], "header": "x-forwarded-for"},
            "paths": [
                {"path": "/json", "type": "json", "value": "router"},
                {"path": "/api", "type": "proxy", "url": url},
                {"path": "/down", "type": "proxy", "url": f"http://127.0.0.1:{unused}"},
                {"path": "/wsgi", "type": "wsgi", "file": "programs.py"},
                {"path": "/switching", "type": "resource", "class": "programs.Switching"},
                {"path": "/resource", "type": "resource", "class": "programs.Page"},
                {"path": "/publish", "type": "publisher", "realm": "realm1", "role": "anonymous", "networks": [ANN]},
            ],
        }
        settings["listeners"].append(listener)
        with NodeProcess(folder, "single", port, settings).serving() as node:
            node.behind = behind  # type: ignore[attr-defined]
            yield node


@pytest.fixture
def nginx(node: NodeProcess, tmp_path: Path) -> Iterator[int]:
    (port,) = free_ports(1)
    temporary = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(NGINX.format(temporary=temporary, node=node.behind, port=port))  # type: ignore[attr-defined]
    with subprocess.Popen([program("nginx"), "-p", str(tmp_path), "-c", "nginx.conf"]) as process:
        try:
            eventually(lambda: answers(port), START_S, "nginx")
            yield port
        finally:
            process.terminate()


def ask(port: int, address: str, path: str, body: str | None = None) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", port, START_S, (address, 0))) as connection:
        connection.request("POST" if body else "GET", path, body, HEADERS)
        answer = connection.getresponse()
        return answer.status, answer.read().decode().strip()


def handshake(stack: ExitStack, port: int, address: str, path: str, subprotocol: str = "wamp.2.json") -> int:
    """Return the status of the answer. The connection stays open until `stack` closes."""
    connection = stack.enter_context(line(port, address))
    connection.settimeout(START_S)
    connection.sendall(websocket_request(subprotocol, path))
    with HTTPResponse(connection) as answer:
        answer.begin()
        answer.read()
        return answer.status


@pytest.mark.parametrize(
    ("path", "status"), [("/api/refuse", 403), ("/down", 502), ("/wsgi", 200), ("/resource", 200), ("/ws", 400)]
)
def test_each_client_gets_its_own_answer_address_and_limits(
    node: NodeProcess, nginx: int, path: str, status: int
) -> None:
    eventually(lambda: node.status()["connections"] == 0, START_S, "earlier clients are gone", node.log)
    event = '{"topic": "com.example.news"}'
    with ExitStack() as stack:
        assert handshake(stack, nginx, ANN, path, "mqtt") == status
        assert ask(nginx, BOB, "/json") == (200, '"router"')
        assert ask(nginx, BOB, "/api/me") == (200, f"backend: GET /me for {BOB}")
        assert ask(nginx, BOB, "/wsgi") == (200, BOB)
        assert (ask(nginx, BOB, "/publish", event)[0], ask(nginx, ANN, "/publish", event)[0]) == (403, 200)
        eventually(lambda: node.status()["connections"] == 1, START_S, "nginx keeps one connection", node.log)
        opened = [handshake(stack, nginx, address, "/api/accept") for address in (BOB, ANN, BOB)]
        assert opened == [101, 101, 503], "each address may have one connection"


def test_a_program_that_answers_101_and_stays_http_gets_no_forged_request(node: NodeProcess) -> None:
    forged = b"GET /switching HTTP/1.1\r\nHost: a\r\nX-Wampha-Connection: https 192.0.2.9 1 127.0.0.1 1\r\n\r\n"
    with line(node.behind, "127.0.0.43") as connection:  # type: ignore[attr-defined]
        connection.settimeout(START_S)
        connection.sendall(websocket_request("wamp.2.json", "/switching") + forged)
        with connection.makefile("rb") as received:
            assert received.read().count(b"HTTP/1.1 101 ") == 1
