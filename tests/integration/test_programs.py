"""WSGI applications and resources run in separate processes, so their failures do not affect the node."""

from __future__ import annotations

import ast
import http.client
import os
import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import pytest
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from tests.support.nodes import NodeProcess, client_settings, eventually, free_ports

WITHIN_S = 30.0  # allows for a busy machine

WSGI = """
import os, signal, threading, time

produced = []

def application(environ, start_response):
    path = environ["PATH_INFO"]
    if path == "/die":
        os.kill(os.getpid(), signal.SIGKILL)
    if path == "/thread":
        time.sleep(0.2)
        start_response("200 OK", [])
        return [b"%d" % threading.get_ident()]
    if path == "/surroundings":
        import surroundings
        start_response("200 OK", [])
        return [surroundings.describe()]
    if path == "/produced":
        start_response("200 OK", [])
        return [b"%d" % len(produced)]
    if path == "/huge":
        start_response("200 OK", [("Content-Length", str(200 << 20))])
        return (produced.append(1) or bytes(1 << 20) for _ in range(200))
    if path in ("/long", "/half"):
        start_response("200 OK", [("Content-Length", "5000000")])
        def pieces():
            for each in range(100):
                if path == "/half" and each == 50:
                    os.kill(os.getpid(), signal.SIGKILL)
                yield b"x" * 50_000
        return pieces()
    names = ("REQUEST_METHOD", "SCRIPT_NAME", "PATH_INFO", "QUERY_STRING", "REMOTE_ADDR", "CONTENT_LENGTH",
             "HTTP_HOST", "wsgi.url_scheme")
    told = [environ[name] for name in names] + [len(environ["wsgi.input"].read())]
    told.append([name for name in environ if "WAMPHA" in name] + [name for name in os.environ if name == "WAMPHA_PATH"])
    start_response("201 Made", [("Content-Type", "text/x"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")])
    return [repr(told).encode()]
"""
RESOURCE = """
import os
from twisted.web.resource import Resource

class Hello(Resource):
    def __init__(self, extra):
        super().__init__()
        self.extra = extra
    def getChild(self, name, request):
        return self
    def render_GET(self, request):
        if request.prepath[-1] == b"surroundings":
            import surroundings
            return surroundings.describe()
        told = (self.extra["word"], request.prepath, request.getClientAddress().host, os.environ["GREETING"])
        return repr(told).encode()
"""
ECHO = """
from autobahn.twisted.resource import WebSocketResource
from autobahn.twisted.websocket import WebSocketServerFactory, WebSocketServerProtocol

class Protocol(WebSocketServerProtocol):
    def onMessage(self, payload, isBinary):
        self.sendMessage(self.http_request_host.encode() + payload, isBinary)

def Echo(extra):
    factory = WebSocketServerFactory()
    factory.protocol = Protocol
    factory.startFactory()
    return WebSocketResource(factory)
"""
SURROUNDINGS = """
import os

def describe():
    return repr([os.environ.get(name) for name in ("GREETING", "FOR_SITE", "FOR_PAGES")]).encode()
"""
NO_CLASS = "Hello = 5"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("programs")
    (folder / "lib").mkdir()
    for name, text in {
        "my-site.py": WSGI,
        "lib/pages.py": RESOURCE,
        "lib/surroundings.py": SURROUNDINGS,
        "lib/echo.py": ECHO,
        "lib/broken.py": NO_CLASS,
    }.items():
        (folder / name).write_text(text)
    (port,) = free_ports(1)
    settings = client_settings(port)
    resource = {"type": "resource", "python_path": ["lib"], "extra": {"word": "Hi"}}
    for_site = {"environment": {"GREETING": "site"}, "inherit": ["FOR_SITE"], "python_path": ["lib"]}
    for_pages = {"environment": {"GREETING": "you"}, "inherit": ["FOR_PAGES"]}
    settings["listeners"][0]["paths"] = [
        {"path": "/", "type": "wsgi", "file": "my-site.py", "threads": 3, **for_site},
        {"path": "/pages", **resource, "class": "pages.Hello", **for_pages},
        {"path": "/echo", **resource, "class": "echo.Echo"},
        {"path": "/broken", **resource, "class": "broken.Hello"},
        {"path": "/missing", **resource, "class": "nowhere.Hello"},
    ]
    node = NodeProcess(folder, "single", port, settings)
    node.environment.update(TMPDIR=str(folder), FOR_SITE="a", FOR_PAGES="b")
    node.expect_log("was deleted; restarting|/broken|/missing|a request to the program for|/ was ended by SIGKILL")
    with node.serving():
        yield node


def ask(node: NodeProcess, path: str, body: bytes | None = None) -> tuple[int, list[str], bytes | None]:
    """Return the response's status, cookies and body. The body is None if it is truncated."""
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=WITHIN_S)
    try:
        headers = {"Host": "app.example", "X-Wampha-Connection": "https 1 1 1 1"}
        connection.request("POST" if body else "GET", path, body, headers)
        answer = connection.getresponse()
        cookies = answer.headers.get_all("Set-Cookie", [])
        try:
            return answer.status, cookies, answer.read()
        except (http.client.IncompleteRead, ConnectionResetError):
            return answer.status, cookies, None
    finally:
        connection.close()


@pytest.mark.limit("_UNREAD_RESPONSE_BYTES_MAX")
def test_a_wsgi_application_waits_for_a_client_that_does_not_read(node: NodeProcess) -> None:
    counts = [-1]

    def has_paused() -> bool:
        counts.append(int(ask(node, "/produced")[2] or b""))
        return len(set(counts[-4:])) == 1 and counts[-1] > 32

    eventually(lambda: ask(node, "/produced")[0] == 200, WITHIN_S, "the application", node.log)
    with closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=WITHIN_S)) as client:
        client.request("GET", "/huge")
        eventually(has_paused, WITHIN_S, "a pause", node.log)
        assert counts[-1] < 50
        response = client.getresponse()
        assert len(response.read(60 << 20)) == 60 << 20


def test_a_wsgi_application_gets_only_the_configured_threads(node: NodeProcess) -> None:
    with ThreadPoolExecutor(6) as clients:
        responses = list(clients.map(lambda _: ask(node, "/thread"), range(6)))
    assert {status for status, _, _ in responses} == {200}
    assert len({thread for _, _, thread in responses}) <= 3


def test_an_application_sees_the_original_request(node: NodeProcess) -> None:
    status, cookies, body = ask(node, "/x%20y/?q=1", b"z" * 200_000)
    assert (status, cookies) == (201, ["a=1", "b=2"])
    told = ["POST", "", "/x y/", "q=1", "127.0.0.1", "200000", "app.example", "http", 200_000, []]
    assert ast.literal_eval((body or b"").decode()) == told
    assert len(ask(node, "/long")[2] or b"") == 5_000_000


def test_a_resource_is_constructed_as_in_crossbar(node: NodeProcess) -> None:
    status, _, body = ask(node, "/pages/a/b")
    assert (status, body) == (200, b"('Hi', [b'pages', b'a', b'b'], '127.0.0.1', 'you')")


def test_each_program_has_its_own_variables_and_modules(node: NodeProcess) -> None:
    assert ask(node, "/surroundings")[2] == b"['site', 'a', None]"
    assert ask(node, "/pages/surroundings")[2] == b"['you', None, 'b']"


def test_a_resource_may_speak_websocket(node: NodeProcess) -> None:
    with connect(f"ws://127.0.0.1:{node.port}/echo", open_timeout=WITHIN_S) as connection:
        connection.send("hello")
        assert connection.recv(WITHIN_S) == "127.0.0.1hello"


def test_a_crashed_application_affects_only_its_path_and_restarts(node: NodeProcess) -> None:
    with node.session() as session:
        assert ask(node, "/die")[0] == 502
        assert ask(node, "/pages")[0] == 200
        # requests wait for the restart
        eventually(lambda: ask(node, "/")[0] == 201, WITHIN_S, "it was started again", node.log)
        assert ask(node, "/half") == (200, [], None)
        session.call("wamp.session.count")


def test_a_load_failure_is_reported_in_one_line(node: NodeProcess) -> None:
    for says in ("/broken: 'broken.Hello' is not a class: it is 5", "/missing: cannot find module 'nowhere' in '"):
        eventually(lambda says=says: says in node.log(), WITHIN_S, says, node.log)
    assert "Traceback" not in node.log()
    assert ask(node, "/missing")[0] == 502
    programs = node.status()["programs"]
    assert "ended with status 3" in programs["/missing"]["last_end"]
    assert programs["/pages"]["state"] == "running"


def test_a_program_restarts_even_if_its_socket_was_deleted(node: NodeProcess) -> None:
    eventually(lambda: ask(node, "/")[0] == 201, WITHIN_S, "what was killed is back", node.log)
    for folder in Path(node.environment["TMPDIR"]).glob("wampha-*"):
        shutil.rmtree(folder)
    with suppress(InvalidStatus):  # a busy machine may take longer to start it than a request waits
        test_a_resource_may_speak_websocket(node)
        return
    test_a_resource_may_speak_websocket(node)


def test_no_process_and_no_file_is_left_when_the_node_has_stopped(node: NodeProcess) -> None:
    eventually(lambda: "/pages was started" in node.log(), WITHIN_S, "the start", node.log)
    (pid,) = re.findall(r"/pages was started, pid (\d+)", node.log())[-1:]
    node.stop()
    assert not Path(f"/proc/{pid}").exists()
    assert not [name for name in os.listdir(node.environment["TMPDIR"]) if name.startswith("wampha-")]
