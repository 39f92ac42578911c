"""Each type of web path serves 100 requests at once, and a page in a browser."""

from __future__ import annotations

import json
import os
import signal
import socket
import zipfile
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.support.backend import backend
from tests.support.browser import HOW, browser, program
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, client_settings, free_ports
from tests.support.transports import websocket_request

AT_ONCE: Final = 100  # the default of `requests_max`
SCRIPT: Final = "window.scripts = (window.scripts || 0) + 1;"
PROGRAMS: Final = f"""
import socket
from twisted.web.static import Data

def application(environ, start_response):
    start_response("200 OK", [("Content-Type", "text/javascript")])
    return [b"{SCRIPT}"]

class Script(Data):
    def __init__(self, extra):
        super().__init__(b"{SCRIPT}", "text/javascript")

    def render(self, request):
        for _ in range({AT_ONCE} if b"backlog" in request.args else 0):
            with socket.socket(socket.AF_UNIX) as client:
                client.setblocking(False)
                client.connect(request.transport.getHost().name)
        return super().render(request)
"""
SCRIPTS: Final = ("/a.js", "/archive/a.js", "/self/a.js", "/redirect", "/wsgi", "/resource")
SOCKETS: Final = ("/ws", "/tunnel/ws")
FETCHES: Final = (  # (path, the body of a POST)
    *((path, None) for path in ("/json", "/info", "/address", "/name")),
    *((path, "{}") for path in ("/address", "/name", "/wsgi", "/webhook")),
    ("/publisher", '{"topic": "app.news"}'),
    ("/caller", '{"procedure": "wamp.session.count"}'),
    ("/longpoll/open", '{"protocols": ["wamp.2.json"]}'),
)
PAGE: Final = f"""<!doctype html><link rel=icon href=data:,><title>wait</title>
{"".join(f'<script src="{path}?{number}"></script>' for path in SCRIPTS for number in range(6))}
<script type=module>
const six = (start) => Promise.all([0, 1, 2, 3, 4, 5].map(start));
const headers = {{ "Content-Type": "application/json" }};
for (const [path, body] of {json.dumps(FETCHES)})
  await six(async (n) => (await fetch(`${{path}}?${{n}}`, {{ method: body ? "POST" : "GET", body, headers }})).text());
for (const path of {json.dumps(SOCKETS)})
  await six(() => new Promise((ok) => new WebSocket(`ws://${{location.host}}${{path}}`, "wamp.2.json").onopen = ok));
document.title = "loaded";
</script>"""


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("at_once")
    (folder / "www").mkdir()
    (folder / "www/index.html").write_text(PAGE)
    (folder / "www/a.js").write_text(SCRIPT)
    (folder / "programs.py").write_text(PROGRAMS)
    with zipfile.ZipFile(folder / "www.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.js", SCRIPT)
    (port,) = free_ports(1)
    settings, joins = client_settings(port), {"realm": REALM, "role": ALL_RIGHTS["name"]}
    by_type = {
        "archive": {"archive": "www.zip"},
        "json": {"value": 1},
        "info": {},
        "redirect": {"url": "/a.js", "status": 302},
        "longpoll": {},
        "publisher": joins,
        "caller": joins,
        "webhook": {**joins, "topic": "app.hook"},
        "wsgi": {"module": "programs", "object": "application"},
        "resource": {"class": "programs.Script"},
    }
    with backend() as url:
        own = f"http://127.0.0.1:{port}"
        proxies = {"/address": url, "/name": url.replace("127.0.0.1", "localhost"), "/self": own, "/tunnel": own}
        settings["listeners"][0]["paths"] = [
            {"path": "/", "type": "static", "directory": "www"},
            *({"path": f"/{kind}", "type": kind, **more} for kind, more in by_type.items()),
            *({"path": path, "type": "proxy", "url": target} for path, target in proxies.items()),
        ]
        node = NodeProcess(folder, "node", port, settings)
        with node.serving():
            yield node


@pytest.mark.parametrize(("path", "body"), [*((path, None) for path in (*SOCKETS, *SCRIPTS)), *FETCHES])
def test_a_path_answers_100_requests_at_once(node: NodeProcess, path: str, body: str | None) -> None:
    head = f"{'POST' if body else 'GET'} {path} HTTP/1.0\r\nContent-Type: application/json\r\n"
    request = f"{head}Content-Length: {len(body or '')}\r\n\r\n{body or ''}".encode()
    with ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection(("127.0.0.1", node.port), START_S)) for _ in range(AT_ONCE)
        ]
        os.kill(node.pid, signal.SIGSTOP)  # so that the node finds all requests together
        try:
            for client in clients:
                client.sendall(websocket_request("wamp.2.json", path) if path in SOCKETS else request)
        finally:
            os.kill(node.pid, signal.SIGCONT)
        responses = [stack.enter_context(client.makefile("rb")) for client in clients]
        statuses = Counter((each.readline() if path in SOCKETS else each.read())[9:12] for each in responses)
    wanted = b"101" if path in SOCKETS else {"/redirect": b"302", "/webhook": b"202"}.get(path, b"200")
    assert statuses == {wanted: AT_ONCE}, node.log()


def test_100_connections_can_wait_for_a_program_that_is_blocked(node: NodeProcess) -> None:
    with socket.create_connection(("127.0.0.1", node.port), START_S) as client:
        client.sendall(b"GET /resource?backlog=1 HTTP/1.0\r\n\r\n")
        assert client.recv(12).endswith(b"200")


def test_a_page_in_a_browser_uses_all_paths(tmp_path: Path, node: NodeProcess) -> None:
    if program() is None:
        pytest.skip(HOW)
    with browser(tmp_path) as tab, tab() as page:
        page.show(f"http://127.0.0.1:{node.port}/")
        page.wait_for("document.title === 'loaded'", START_S)
        assert (page.value("window.scripts"), page.complaints) == (6 * len(SCRIPTS), [])
