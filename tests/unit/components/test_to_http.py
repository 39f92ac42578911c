"""The requests that `Forwarder` sends, how it reads their responses, and what it reports before it exits."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock, patch

import pytest
from autobahn.wamp.types import ComponentConfig
from twisted.internet import defer
from twisted.internet.protocol import connectionDone
from twisted.internet.testing import MemoryReactorClock, StringTransport
from twisted.logger import capturedLogs
from twisted.python.failure import Failure
from twisted.web.http_headers import Headers

from wampha.components import to_http
from wampha.components.reports import REPORTS, Dropped, Progress

URL = "http://127.0.0.1/hook"


@pytest.mark.parametrize(
    ("args", "kwargs", "body"),
    [
        (
            [b"abc", "ä"],
            {"a": [{b"abc": b""}]},
            r'{"args":["\u0000YWJj","ä"],"kwargs":{"a":[{"\u0000YWJj":"\u0000"}]}}',
        ),
        ([], {"topic": 1, "url": 2}, '{"args":[],"kwargs":{"topic":1,"url":2}}'),
        (["\ud800"], {}, r'{"args":["\ud800"],"kwargs":{}}'),
    ],
)
def test_an_event_becomes_json_with_its_publication_id(
    monkeypatch: pytest.MonkeyPatch, args: list[Any], kwargs: dict[str, Any], body: str
) -> None:
    monkeypatch.setattr(to_http, "reactor", MemoryReactorClock())
    forwarder = to_http.Forwarder(ComponentConfig("realm1", {}))
    forwarder.message = Mock(publication=17)
    with patch.object(to_http._Client, "status") as request:
        forwarder._forward("http://127.0.0.1/", *args, **kwargs)
    _, _, sent, headers = request.call_args.args
    assert (sent.decode(), headers.getRawHeaders("Webhook-Id")) == (body, ["17"])


@pytest.mark.parametrize(("status", "is_accepted"), [(200, True), (204, True), (302, True), (301, False), (404, False)])
def test_a_server_accepts_an_event_with_2xx_or_the_expected_status(status: int, is_accepted: bool) -> None:
    assert to_http.Forwarder(ComponentConfig("realm1", {"expectedcode": 302})).is_accepted(status) is is_accepted


@pytest.mark.parametrize(
    ("received", "outcome"),
    [
        (b"", "ResponseFailed"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n1", 200),
        (b"HTTP/1.1 302 Found\r\nLocation: /new\r\nContent-Length: 0\r\n\r\n", 302),
    ],
)
def test_a_status_counts_even_with_a_broken_body_or_a_redirect(
    monkeypatch: pytest.MonkeyPatch, received: bytes, outcome: int | str
) -> None:
    reactor, transport, outcomes = MemoryReactorClock(), StringTransport(), list[int | str]()
    monkeypatch.setattr(to_http, "reactor", reactor)
    pending = to_http._Client().status("PUT", "http://127.0.0.1/hook", b"", Headers())
    pending.addCallbacks(outcomes.append, lambda failure: outcomes.append(type(failure.value).__name__))
    reactor.advance(1)
    protocol = reactor.tcpClients[0][2].buildProtocol(None)
    protocol.makeConnection(transport)
    assert transport.value().startswith(b"PUT /hook")
    protocol.dataReceived(received)
    protocol.connectionLost(connectionDone)
    assert outcomes == [outcome]


def test_a_response_that_stalls_in_its_body_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    reactor, transport, failures = MemoryReactorClock(), StringTransport(), list[Failure]()
    monkeypatch.setattr(to_http, "reactor", reactor)
    to_http._Client().request("GET", "http://127.0.0.1/", "", Headers()).addErrback(failures.append)
    reactor.advance(1)
    protocol = reactor.tcpClients[0][2].buildProtocol(None)
    protocol.makeConnection(transport)
    protocol.dataReceived(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n1")
    reactor.advance(60)
    assert ([each.type for each in failures], transport.producerState) == ([TimeoutError], "stopped")


@pytest.mark.parametrize(("status", "lines"), [(201, 0), (200, 1), (503, 0)])
def test_only_an_accepted_event_is_logged_as_forwarded_with_an_unexpected_status(status: int, lines: int) -> None:
    forwarder = to_http.Forwarder(ComponentConfig("realm1", {"expectedcode": 201}))
    with patch.object(to_http._Client, "status", return_value=defer.succeed(status)), capturedLogs() as logged:
        forwarder.send(URL, Mock(trace_headers={}))
    assert [each["status"] for each in logged] == [status] * lines


def test_a_forwarder_that_cannot_report_to_its_node_logs_its_drops(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv(REPORTS, raising=False)
    forwarder = to_http.Forwarder(ComponentConfig("realm1", {}))
    dropped = Dropped(URL, "refused", "the server returned status 400", 2)
    with capturedLogs() as logged:
        forwarder.report(Progress(is_subscribed=True))
        forwarder.report(dropped)
    assert [each["report"] for each in logged] == [dropped]


def test_a_stopping_forwarder_exits_after_its_session_and_its_last_request(monkeypatch: pytest.MonkeyPatch) -> None:
    reactor = MemoryReactorClock()
    monkeypatch.setattr(to_http, "reactor", reactor)
    forwarder = to_http.Forwarder(ComponentConfig("realm1", {"subscriptions": []}))
    defer.ensureDeferred(forwarder.onJoin(None))
    ((before_exit, _, _),) = reactor.triggers["before"]["shutdown"]
    may_exit = before_exit()
    reactor.advance(1)
    response: defer.Deferred[int] = defer.Deferred()
    forwarder.message = Mock(publication=17)
    with patch.object(to_http._Client, "status", return_value=response):
        forwarder._forward(URL)
    for listener in forwarder._listeners["disconnect"]:
        listener(forwarder, was_clean=True)
    reactor.advance(1)
    assert not may_exit.called
    response.callback(200)
    reactor.advance(1)
    assert may_exit.called
