"""The node reuses its connections to a WSGI program. It never repeats a request, or mixes two clients' data."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from typing import Final
from urllib.parse import quote

import pytest

from tests.support.nodes import NodeProcess, client_settings, eventually, free_ports

WITHIN_S: Final = 30.0  # allows for a busy machine
APPLICATION: Final = """
import os, signal, time
from urllib.parse import unquote
from twisted.internet import reactor, unix

def note(word):
    with open("notes", "a") as file:
        print(word, file=file)

def wait_for(name):
    while not os.path.exists(name):
        time.sleep(0.01)

def echo(environ, start, name):
    start("200 OK", [])
    return [name.encode(), environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"] or 0))]

def pid(environ, start, name):
    start("200 OK", [])
    return [b"%d" % os.getpid()]

def fork(environ, start, name):
    child = os.fork()
    if not child:
        os.setsid()  # the node kills the program's process group
        for port in reactor.getReaders():
            if isinstance(port, unix.Port):
                port.socket.close()
        note("forked")
        time.sleep(60)
        os._exit(0)
    start("200 OK", [])
    return [b"%d" % child]

def die(environ, start, name):
    os.kill(os.getpid(), signal.SIGKILL)

def late(environ, start, name):
    wait_for(name)
    start("200 OK", [])
    return Body(name, [b"private"])

def stream(environ, start, name):
    start("200 OK", [])
    yield b"first"
    wait_for(name)
    yield b"second"

def endless(environ, start, name):
    start("200 OK", [])
    return Body(name, iter(lambda: b"private" * 1000, None))

def outlasting(environ, start, name):
    start("200 OK", [])
    yield b"first"
    note("responding")
    while reactor.running:
        time.sleep(0.01)
    while True:
        yield b"x" * 100_000

def overlong(environ, start, name):
    start("200 OK", [("Content-Length", "4")])
    yield b"fullprivate"
    wait_for(name)
    note(name + " ended")
    raise RuntimeError("after the response")

def short(environ, start, name):
    start("200 OK", [("Content-Length", "9")])
    return [b"half"]

def broken(environ, start, name):
    start("200 OK", [])
    yield b"half"
    raise RuntimeError("within the response")

def failing(environ, start, name):
    start("200 OK", [])
    parts = {"early": [None], "late": [b"half", None], "text": ["text"]}[name]
    return Body(name, (part or 1 / 0 for part in parts))

def given(environ, start, name):
    status = unquote(environ["HTTP_STATUS"], "latin-1")
    start(status, [("Content-Length", each) for each in environ["HTTP_LENGTHS"].split()])
    return [environ["HTTP_BODY"].encode()]

class Body:
    def __init__(self, name, parts):
        self.name, self.parts = name, parts
    def __iter__(self):
        return iter(self.parts)
    def close(self):
        note(self.name + " ended")

def application(environ, start):
    _, action, name = environ["PATH_INFO"].split("/")
    note(name)
    return globals()[action](environ, start, name)
"""


class Site:
    """A node with the application. Each request has a name, which the application notes when it gets the request."""

    def __init__(self, node: NodeProcess, directory: Path) -> None:
        self.node: Final = node
        self._directory: Final = directory

    def client(self) -> closing[HTTPConnection]:
        return closing(HTTPConnection("127.0.0.1", self.node.port, timeout=WITHIN_S))

    def ask(self, path: str, body: bytes | None = None, method: str = "") -> tuple[int, bytes]:
        with self.client() as client:
            return ask(client, path, body, method)

    def notes(self) -> list[str]:
        return (self._directory / "notes").read_text().splitlines()

    def wait_for_note(self, note: str) -> None:
        eventually(lambda: note in self.notes(), WITHIN_S, note, self.node.log)

    def wait_for_restart(self) -> None:
        """A dying program closes its sockets one by one, so an earlier request can still reach it, and get 502."""
        eventually(lambda: self.node.log().count("/ was started") == 2, WITHIN_S, "the restart", self.node.log)

    def release(self, name: str) -> None:
        """Let the request with this name continue."""
        (self._directory / name).touch()

    def program_pid(self) -> int:
        return int(self.ask("/pid/any")[1])

    def assert_serves_others(self) -> None:
        for number in range(3):
            assert self.ask(f"/echo/other{number}", b"+body") == (200, b"other%d+body" % number)


def ask(client: HTTPConnection, path: str, body: bytes | None = None, method: str = "") -> tuple[int, bytes]:
    client.request(method or ("GET" if body is None else "POST"), path, body)
    response = client.getresponse()
    return response.status, response.read()


def descriptors_of(pid: int) -> set[str]:
    targets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.add(str(descriptor.readlink()))
    return targets


def sockets_of(pid: int) -> set[str]:
    return {target for target in descriptors_of(pid) if target.startswith("socket:")}


def state_of(pid: int) -> str:
    """Return the kernel's letter for the state of a process."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        eventually(lambda: state_of(pid) == "T", WITHIN_S, "the stop")
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextmanager
def serving(directory: Path) -> Iterator[Site]:
    (directory / "pages.py").write_text(APPLICATION)
    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["listeners"][0]["paths"] = [{"path": "/", "type": "wsgi", "file": "pages.py", "threads": 30}]
    node = NodeProcess(directory, "single", port, settings)
    node.expect_log("a request to the program for|/ was ended by SIGKILL|/ exited|/: ")
    with node.serving():
        site = Site(node, directory)
        site.assert_serves_others()  # each test starts with an idle connection
        yield site


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with serving(tmp_path_factory.mktemp("wsgi")) as site:
        yield site


@pytest.fixture
def own_site(tmp_path: Path) -> Iterator[Site]:
    """A site whose program a test may kill. Each further restart would be delayed for longer."""
    with serving(tmp_path) as site:
        yield site


def test_requests_of_different_clients_share_one_connection(site: Site) -> None:
    pid = site.program_pid()
    before = sockets_of(pid)
    site.assert_serves_others()
    assert len(before) > 1, "the listening socket, and a connection"
    assert sockets_of(pid) == before


def test_concurrent_clients_get_their_own_data(site: Site) -> None:
    def converse(number: int) -> None:
        with site.client() as client:
            for size in (0, 1, 70_000, 10, 300_000, 5):
                body = bytes([number]) * size
                assert ask(client, f"/echo/{number}", body) == (200, b"%d%b" % (number, body))

    with ThreadPoolExecutor(12) as clients:
        list(clients.map(converse, range(12)))


@pytest.mark.limit("_IDLE_CONNECTIONS_MAX")
def test_sixteen_connections_stay_open_after_a_burst(site: Site) -> None:
    pid = site.program_pid()
    with ThreadPoolExecutor(25) as clients:
        responses = clients.map(site.ask, ["/late/burst"] * 25)
        eventually(lambda: site.notes().count("burst") == 25, WITHIN_S, "all requests", site.node.log)
        site.release("burst")
        assert set(responses) == {(200, b"private")}
    eventually(lambda: len(sockets_of(pid)) == 1 + 16, WITHIN_S, "the listening socket and the idle connections")


@pytest.mark.parametrize("framing", [b"Content-Length: 100\r\n\r\n", b"Transfer-Encoding: chunked\r\n\r\n64\r\n"])
def test_half_a_request_reaches_neither_the_application_nor_the_next_request(site: Site, framing: bytes) -> None:
    with socket.create_connection(("127.0.0.1", site.node.port), WITHIN_S) as client:
        client.sendall(b"POST /echo/half HTTP/1.1\r\nHost: a\r\n" + framing + b"private")
        site.assert_serves_others()
    site.assert_serves_others()
    assert "half" not in site.notes()


def test_the_response_for_a_client_that_has_left_reaches_no_other(site: Site) -> None:
    with site.client() as client:
        client.request("GET", "/late/left")
        site.wait_for_note("left")
    site.assert_serves_others()
    with site.client() as client:
        client.request("GET", "/stream/next")
        site.wait_for_note("next")
        site.release("left")
        site.wait_for_note("left ended")
        site.release("next")
        assert client.getresponse().read() == b"firstsecond"


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_an_endless_response_stops_when_its_client_needs_no_more(site: Site, method: str) -> None:
    with site.client() as client:
        client.request(method, f"/endless/{method}")
        with client.getresponse() as response:
            assert response.read(7) == (b"private" if method == "GET" else b"")
        site.assert_serves_others()
    site.wait_for_note(f"{method} ended")
    site.assert_serves_others()


@pytest.mark.parametrize(("lengths", "body"), [("4", "text"), ("4", ""), ("", "text")])
def test_head_gets_the_declared_length_and_keeps_both_connections(site: Site, lengths: str, body: str) -> None:
    """An application may omit the body for HEAD, or leave that to the server."""
    with site.client() as client:
        client.request("HEAD", "/given/any", headers={"Status": "200 OK", "Lengths": lengths, "Body": body})
        connection = client.sock
        response = client.getresponse()
        assert (response.status, response.getheader("Content-Length", ""), response.read()) == (200, lengths, b"")
        assert ask(client, "/echo/next") == (200, b"next")
        assert client.sock is connection


def test_the_program_deletes_the_upload_of_a_client_that_has_left(site: Site) -> None:
    pid = site.program_pid()

    def has_upload() -> bool:
        return any(target.endswith("(deleted)") for target in descriptors_of(pid))

    with socket.create_connection(("127.0.0.1", site.node.port), WITHIN_S) as client:
        client.sendall(b"POST /echo/upload HTTP/1.1\r\nHost: a\r\nContent-Length: 500000\r\n\r\nbeginning")
        eventually(has_upload, WITHIN_S, "the temporary file", site.node.log)
    eventually(lambda: not has_upload(), WITHIN_S, "its deletion", site.node.log)


def test_each_part_of_a_streamed_response_arrives_at_once(site: Site) -> None:
    with site.client() as client:
        client.request("GET", "/stream/parts")
        response = client.getresponse()
        assert response.read(5) == b"first"
        site.assert_serves_others()
        site.release("parts")
        assert response.read() == b"second"


def test_an_application_cannot_disturb_the_request_after_its_complete_response(site: Site) -> None:
    with site.client() as client:
        assert ask(client, "/overlong/overlong") == (200, b"full")
        client.request("GET", "/stream/after")
        site.wait_for_note("after")
        site.release("overlong")
        eventually(lambda: "after the response" in site.node.log(), WITHIN_S, "the error", site.node.log)
        site.release("after")
        assert client.getresponse().read() == b"firstsecond"


@pytest.mark.parametrize("action", ["short", "broken"])
def test_an_incomplete_response_does_not_look_complete(site: Site, action: str) -> None:
    with pytest.raises((IncompleteRead, ConnectionResetError)):
        site.ask(f"/{action}/any")
    site.assert_serves_others()


@pytest.mark.parametrize("name", ["early", "late", "text"])
def test_the_body_is_closed_after_an_error(site: Site, name: str) -> None:
    """PEP 3333 requires it. Django then releases the thread's database connection."""
    with suppress(IncompleteRead, ConnectionResetError):
        site.ask(f"/failing/{name}")
    site.wait_for_note(f"{name} ended")
    assert site.notes().count(f"{name} ended") == 1


@pytest.mark.parametrize("phrase", [b"Not\there", "Ошибка".encode()])
def test_a_status_may_have_each_phrase_that_http_allows(site: Site, phrase: bytes) -> None:
    with site.client() as client:
        client.request("GET", "/given/any", headers={"Status": f"400 {quote(phrase)}", "Lengths": "", "Body": "text"})
        response = client.getresponse()
        assert (response.status, response.reason.encode("latin-1")) == (400, phrase)


@pytest.mark.limit("_STATUS_MAX")
@pytest.mark.parametrize("body", ["", "text"])
@pytest.mark.parametrize(
    ("status", "lengths"),
    [
        ("101 Switching", ""),
        ("200 OK%0D%0AX: y", ""),
        ("fine", ""),
        ("1000 X", ""),
        ("200 OK", "-1"),
        ("200 OK", "1 2"),
    ],
)
def test_an_invalid_response_gives_502(site: Site, status: str, lengths: str, body: str) -> None:
    with site.client() as client:
        client.request("GET", "/given/any", headers={"Status": status, "Lengths": lengths, "Body": body})
        assert client.getresponse().status == 502
    site.assert_serves_others()


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_request_is_not_repeated_after_the_program_has_died(own_site: Site, method: str) -> None:
    assert own_site.ask("/die/fatal", method=method)[0] == 502
    own_site.wait_for_restart()
    own_site.assert_serves_others()
    assert own_site.notes().count("fatal") == 1


def test_a_response_fails_if_its_program_dies(own_site: Site) -> None:
    pid = own_site.program_pid()
    with own_site.client() as client:
        client.request("GET", "/stream/cut")
        response = client.getresponse()
        assert response.read(5) == b"first"
        os.kill(pid, signal.SIGKILL)
        with pytest.raises((IncompleteRead, ConnectionResetError)):
            response.read()
    own_site.wait_for_restart()
    own_site.assert_serves_others()


@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_a_program_ends_at_sigterm_while_it_responds(own_site: Site, method: str) -> None:
    """An operator loads new code in this way."""
    pid = own_site.program_pid()
    with own_site.client() as client:
        client.request(method, "/outlasting/signal")
        own_site.wait_for_note("responding")
        os.kill(pid, signal.SIGTERM)
        own_site.wait_for_restart()
    own_site.assert_serves_others()


def test_a_post_runs_once_if_the_program_has_just_closed_the_connection(own_site: Site) -> None:
    pid = own_site.program_pid()
    with own_site.client() as client:
        for _ in range(4):  # the node reads a new connection only after the others
            ask(client, "/echo/any")
        with frozen(own_site.node.pid):  # it then sees the request before the close
            client.request("POST", "/echo/once", b"+body")
            os.kill(pid, signal.SIGKILL)
            eventually(lambda: len(os.listdir(f"/proc/{pid}/task")) == 1 and state_of(pid) == "Z", WITHIN_S, "the exit")
        assert client.getresponse().read() == b"once+body"
    assert own_site.notes().count("once") == 1


def test_no_request_goes_to_a_connection_that_only_a_fork_keeps_open(own_site: Site) -> None:
    pid = own_site.program_pid()
    fork = int(own_site.ask("/fork/any")[1])
    try:
        own_site.wait_for_note("forked")
        os.kill(pid, signal.SIGKILL)
        own_site.wait_for_restart()
        own_site.assert_serves_others()
    finally:
        with suppress(ProcessLookupError):
            os.kill(fork, signal.SIGKILL)
