"""Components that send HTTP requests for events and calls, from a real node to a real server."""

from __future__ import annotations

import gzip
import json
import queue
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import pytest

from tests.support.nodes import ALL_RIGHTS, NodeProcess, client_settings, eventually, free_ports
from tests.support.wampclient import CALL, PUBLISH, AnsweredError, Session

WITHIN_S: Final = 30.0
LONG: Final = 9 * 1024 * 1024


class Server(ThreadingHTTPServer):
    """Answers each request with a description of it."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url: Final = f"http://127.0.0.1:{self.server_port}"
        self.events: Final[queue.Queue[Any]] = queue.Queue()
        self.contexts: Final[queue.Queue[Any]] = queue.Queue()


class Handler(BaseHTTPRequestHandler):
    server: Server
    protocol_version = "HTTP/1.1"

    def do_PATCH(self) -> None:
        """Send the bytes in the request's body, given in hexadecimal, with the type and the encoding that it names."""
        content = bytes.fromhex(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(200)
        for name in ("Content-Type", "Content-Encoding"):
            if value := self.headers[f"Answer-{name}"]:
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if self.path == "/traced":
            self.server.contexts.put([self.headers.get_all(name) for name in ("traceparent", "tracestate", "baggage")])
        elif self.path == "/events":
            self.server.events.put((self.command, self.headers["Content-Type"], json.loads(body)))
        text = f"{self.command} {self.path} {self.headers.get('X-Word')} {body} ä".encode()
        self.send_response(302 if self.path.startswith("/moved") else 200)
        self.send_header("Location", "/here")
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(LONG if self.path == "/long" else len(text)))
        self.end_headers()
        self.wfile.write(bytes(LONG) if self.path == "/long" else text)

    do_GET = do_PUT = do_POST  # noqa: N815 - names of http.server

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with Server() as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def node(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    settings = client_settings(port)
    settings["realms"][0]["roles"].append({**ALL_RIGHTS, "name": "backend"})
    joins = {"realm": "realm1", "role": "backend"}
    subscriptions = [
        {"topic": "app.news", "url": f"{server.url}/events", "match": "prefix"},
        {"topic": "app.traced", "url": f"{server.url}/traced"},
        {"topic": "app.moved", "url": f"{server.url}/moved?token=s3cret"},
        {"topic": "app.query", "url": f"{server.url}/hook?token=s3cret"},
    ]
    forwarder = {"subscriptions": subscriptions, "method": "PUT", "expectedcode": 201}
    settings["components"] = [
        {"name": "forwarder", "class": "wampha.components.to_http.Forwarder", "extra": forwarder, **joins},
        {
            "name": "callee",
            "class": "wampha.components.to_http.Callee",
            "extra": {"procedure": "app.ask", "baseurl": f"{server.url}/"},
            **joins,
        },
    ]
    trusting = {
        "baggage": True,
        "subscriptions": [{"topic": "trusted.traced", "url": f"{server.url}/traced"}],
        "procedure": "trusted.ask",
        "baseurl": f"{server.url}/",
    }
    settings["components"] += [
        each | {"name": f"{each['name']}2", "extra": trusting} for each in settings["components"]
    ]
    node = NodeProcess(tmp_path_factory.mktemp("http"), "single", port, settings)
    with node.serving():
        for name in ("forwarder", "callee", "forwarder2", "callee2"):
            node.wait_for_log(f"{name}: joined", WITHIN_S)
        yield node


@pytest.fixture
def session(node: NodeProcess) -> Iterator[Session]:
    with node.session() as session:
        yield session


def ask(session: Session, **request: Any) -> Any:
    """Call the procedure as soon as it is registered, and return the result."""

    def asked() -> list[Any]:
        try:
            return [session.call("app.ask", [], request)[0][0]]
        except AnsweredError as error:
            if error.uri != "wamp.error.no_such_procedure":
                raise
            return []

    return eventually(asked, WITHIN_S, "the procedure")[0]


def test_events_are_sent_to_the_server(node: NodeProcess, server: Server, session: Session) -> None:
    eventually(lambda: session.call("wamp.subscription.match", ["app.news.a"])[0][0], WITHIN_S, "a subscription")
    session.publish("app.news.a", [1, "ä"], {"b": None})
    sent = ("PUT", "application/json", {"args": [1, "ä"], "kwargs": {"b": None}})
    assert server.events.get(timeout=WITHIN_S) == sent
    node.wait_for_log("forwarder: forwarded an event, but .*/events returned status 200 instead of 201", WITHIN_S)


def test_the_log_shows_no_secret_of_a_url(node: NodeProcess, session: Session) -> None:
    for topic in ("app.query", "app.moved"):
        eventually(lambda: session.call("wamp.subscription.match", [topic])[0][0], WITHIN_S, "a subscription")  # noqa: B023
        session.publish(topic, [])
    node.wait_for_log("an event, but http://127.0.0.1:[0-9]+/hook", WITHIN_S)
    node.wait_for_log(
        r"dropped 1 event\(s\) for http://127.0.0.1:[0-9]+/moved.*: the server returned status 302", WITHIN_S
    )
    assert "s3cret" not in node.log()


def test_calls_are_answered_by_the_server(session: Session) -> None:
    answer = ask(session, method="POST", url="a?b=1", body="hi", headers={"X-Word": ["x"]}, params={"c": "d e"})
    assert (answer["code"], answer["content"]) == (200, "POST /a?b=1&c=d+e x hi ä")
    assert answer["headers"]["Content-Type"] == ["text/plain; charset=utf-8"]
    assert ask(session, method="GET", url="moved")["content"].startswith("GET /here")
    assert ask(session, url="ä b%2F")["content"].startswith("GET /%C3%A4%20b%2F ")


def echoed(content: bytes, content_type: str, encoding: str = "") -> dict[str, Any]:
    """Return the arguments of a call that the server answers with this body."""
    headers = {"Answer-Content-Type": content_type, "Answer-Content-Encoding": encoding}
    return {"method": "PATCH", "body": content.hex(), "headers": headers}


def test_an_answer_is_unpacked_and_decoded_by_its_type(session: Session) -> None:
    for arguments, expected in (
        (echoed("ä".encode(), "image/png"), "Ã¤"),
        (echoed(b"\xe4", "image/png"), "ä"),
        (echoed(b"\xe4", "text/plain; charset=iso-8859-1"), "ä"),
        (echoed(b"\xe4", "text/html"), "ä"),
        (echoed(b"\xe4", ""), "ä"),
        (echoed("ä".encode(), "text/html"), "ä"),
        (echoed("ä".encode(), "application/javascript"), "ä"),
        (echoed("ä".encode(), "application/yaml"), "ä"),
        (echoed(gzip.compress('"ä"'.encode()), "application/json", "gzip"), '"ä"'),
    ):
        answer = ask(session, **arguments)
        assert answer["content"] == expected and "Content-Encoding" not in answer["headers"]
    for arguments, reason in (
        (echoed(b"\xe4", "text/plain; charset=utf-8"), "no text in utf-8"),
        (echoed(gzip.compress(bytes(LONG)), "text/plain", "gzip"), "longer than"),
    ):
        with pytest.raises(AnsweredError, match=reason):
            ask(session, **arguments)


@pytest.mark.parametrize(("prefix", "baggage"), [("app", None), ("trusted", ["b=2"])])
def test_a_request_has_the_trace_context_of_its_event_or_call(
    server: Server, session: Session, prefix: str, baggage: list[str] | None
) -> None:
    topic = f"{prefix}.traced"
    procedure = f"{prefix}.ask"
    eventually(lambda: session.call("wamp.registration.match", [procedure])[0][0], WITHIN_S, "a registration")
    eventually(lambda: session.call("wamp.subscription.match", [topic])[0][0], WITHIN_S, "a subscription")
    parent, nothing = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", [None, None, None]
    context = {"_traceparent": parent, "_tracestate": "a=1", "_baggage": "b=2"}
    broken = {"_traceparent": f"{parent}\r\nX-Word: x", "_tracestate": "a=1", "_baggage": ["b=2"]}
    for options, expected in ((context, [[parent], ["a=1"], baggage]), ({}, nothing), (broken, nothing)):
        session.start(PUBLISH, options, topic)
        session.answer(session.start(CALL, options, procedure, [], {"url": "traced"}), WITHIN_S)
        assert [server.contexts.get(timeout=WITHIN_S) for _ in range(2)] == [expected, expected]
    session.start(CALL, context, procedure, [], {"url": "traced", "headers": {"Baggage": "own=1"}})
    assert server.contexts.get(timeout=WITHIN_S) == [None, None, ["own=1"]]


def test_100_calls_and_events_at_once_reach_the_server(server: Server, session: Session) -> None:
    ask(session)
    eventually(lambda: session.call("wamp.subscription.match", ["app.news"])[0][0], WITHIN_S, "a subscription")
    calls = [session.start(CALL, {}, "app.ask") for _ in range(100)]
    for number in range(100):
        session.publish("app.news", [], {"url": number})
    assert {session.answer(each, WITHIN_S)[3][0]["code"] for each in calls} == {200}
    assert {server.events.get(timeout=WITHIN_S)[2]["kwargs"]["url"] for _ in calls} == set(range(100))


@pytest.mark.limit("_ANSWER_BYTES_MAX")  # the call ends in an error
def test_an_unanswered_request_gives_an_error_with_a_reason(session: Session) -> None:
    for request, reason in (
        ({"url": "http://127.0.0.2/"}, "must be on the same server"),
        ({"url": "//127.0.0.2/"}, "must be on the same server"),
        ({"url": "/long"}, "longer than"),
        ({"method": "NO SUCH"}, "method"),
    ):
        with pytest.raises(AnsweredError, match=reason):
            ask(session, **request)
