"""A node answers each request in `http_contract.txt` with the status, headers and body that the file records.

An entry starts with its request, in lines that begin with `> `: the request line, headers, and `body: TEXT`. The header
`WebSocket` stands for all headers of a handshake. The last line shows who answers the next request on that connection.

To add an entry, write its request and run this test with `RECORD=1`. Then read the diff: users rely on these answers.
"""

from __future__ import annotations

import os
import re
import socket
import zipfile
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path
from typing import Final

import pytest

from tests.support.backend import backend
from tests.support.nodes import START_S, NodeProcess, client_settings, free_ports

CONTRACT: Final = Path(__file__).with_name("http_contract.txt")
HANDSHAKE: Final = (
    "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: wamp.2.json"
)
VARYING: Final = re.compile(r'(?im)((?:^date|^etag|^last-modified): |"transport": ?"|"id": ?)(?:(?<= ).*|[^",}]*)')
PROGRAMS: Final = """
from twisted.web.resource import Resource

def application(environ, start_response):
    start_response(environ.get("HTTP_X_STATUS", "200 OK"), [("Content-Type", "text/plain")])
    told = [environ[name] for name in ("REQUEST_METHOD", "SCRIPT_NAME", "PATH_INFO", "QUERY_STRING", "REMOTE_ADDR")]
    told += [environ[name] for name in ("HTTP_TRANSFER_ENCODING", "HTTP_X_FORWARDED_FOR") if name in environ]
    return [" ".join(["wsgi:", *told]).encode(), environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0))]

class Page(Resource):
    isLeaf = True
    def __init__(self, extra):
        super().__init__()
    def render_GET(self, request):
        return b"resource: " + b"|".join(request.postpath)
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("contract")
    files = {"index.html": "<h1>home</h1>", "a.txt": "0123456789", "sub/index.html": "sub", "closed/a.txt": "closed"}
    with zipfile.ZipFile(folder / "app.zip", "w") as archive:
        for name, text in {**files, ".env": "hidden"}.items():
            archive.writestr(name, text)
            (folder / "www" / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / "www" / name).write_text(text)
    (folder / "programs.py").write_text(PROGRAMS)
    port, unused = free_ports(2)
    settings = client_settings(port)
    bridge = {"realm": "realm1", "role": "anonymous"}
    with backend() as url:
        settings["listeners"][0]["paths"] = [
            {"path": "/", "type": "static", "directory": "www"},
            {"path": "/cors", "type": "static", "directory": "www", "cross_origin": True},
            {"path": "/zip", "type": "archive", "archive": "app.zip"},
            {"path": "/json", "type": "json", "value": "router"},
            {"path": "/old", "type": "redirect", "url": "/new"},
            {"path": "/api", "type": "proxy", "url": f"{url}/v1"},
            {"path": "/down", "type": "proxy", "url": f"http://127.0.0.1:{unused}"},
            {"path": "/wsgi", "type": "wsgi", "file": "programs.py"},
            {"path": "/resource", "type": "resource", "class": "programs.Page"},
            {"path": "/publish", "type": "publisher", **bridge},
            {"path": "/call", "type": "caller", **bridge},
            {"path": "/hook", "type": "webhook", "topic": "com.example.hook", **bridge},
            {"path": "/lp", "type": "longpoll"},
            {"path": "/ws", "type": "websocket"},
            *({"path": f"{above}/closed", "type": "json", "value": "closed"} for above in ("", "/api", "/wsgi")),
        ]
        with NodeProcess(folder, "single", port, settings).serving() as node:
            yield node


def encoded(request: list[str]) -> bytes:
    """Return the bytes of an entry's request. Backslash escapes work as in Python."""
    first, *headers = (line.encode().decode("unicode_escape") for line in request)
    body = headers.pop().removeprefix("body: ") if headers and headers[-1].startswith("body: ") else ""
    if body and not any(header.startswith("Transfer-Encoding") for header in headers):
        headers.append(f"Content-Length: {len(body)}")
    lines = [first if " HTTP/" in first else f"{first} HTTP/1.1", "Host: example.com"]
    lines += [HANDSHAKE if header == "WebSocket" else header for header in headers]
    return "\r\n".join([*lines, "", body]).encode("latin-1")


def ask(connection: socket.socket, request: list[str]) -> tuple[HTTPResponse, bytes]:
    connection.sendall(encoded(request))
    with HTTPResponse(connection, method=request[0].split()[0]) as answer:
        answer.begin()
        return answer, answer.read()


def observed(port: int, entry: str) -> str:
    """Return the entry with the answer that the node gives now."""
    kept = [line for line in entry.splitlines() if line.startswith(("# ", "> "))]
    with socket.create_connection(("127.0.0.1", port), START_S) as connection:
        answer, body = ask(connection, [line[2:] for line in kept if line.startswith("> ")])
        lines = [f"{answer.status} {answer.reason}", *sorted(f"{name}: {value}" for name, value in answer.getheaders())]
        if VARYING.search(body.decode()):
            lines = [line for line in lines if not line.startswith("Content-Length")]
        lines.append(f"body: {body.decode()!r}")
        if answer.status != 101:
            try:
                lines.append(f"next: {ask(connection, ['GET /json'])[1].decode().strip()}".strip())
            except ConnectionError:
                lines.append("next: closed")
    return "\n".join([*kept, VARYING.sub(r"\1*", "\n".join(lines))])


def test_the_node_answers_as_the_contract_says(node: NodeProcess) -> None:
    recorded = CONTRACT.read_text().strip().split("\n\n")
    answers = [observed(node.port, entry) for entry in recorded]
    if os.environ.get("RECORD"):
        CONTRACT.write_text("\n\n".join(answers) + "\n")
    changed = [f"{old}\n--- is now ---\n{new}" for old, new in zip(recorded, answers, strict=True) if old != new]
    assert not changed, "\n\n".join(changed)
