"""Requests to the web server: body limits, deadlines and shutdown."""

from __future__ import annotations

import re
from itertools import cycle
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.web.resource import Resource

from tests.support.transports import Bench, websocket_request
from tests.support.website import Connection, Website


class Echo(Resource):
    """Responds with the request's body, unless the test delays the response."""

    isLeaf = True  # noqa: N815 - Twisted's name
    body_bytes_max = 10

    def __init__(self) -> None:
        super().__init__()
        self.waiting: list[Any] = []
        self.holds = False

    def render_POST(self, request: Any) -> Any:  # noqa: N802 - Twisted's name
        if self.holds:
            self.waiting.append(request)
            return 1  # NOT_DONE_YET
        return bytes(request.content.read())


@pytest.fixture
def echo() -> Echo:
    return Echo()


@pytest.fixture
def website(echo: Echo) -> Website:
    website = Website({"path": "/echo", "type": "json", "value": 1}, {"path": "/fixed", "type": "json", "value": 1})
    website.server.routes._by_prefix[(b"echo",)] = echo
    return website


def test_a_resource_gets_the_body_up_to_its_limit(website: Website) -> None:
    browser = website.connect()
    assert browser.ask("/echo", "POST", b"0123456789").body == b"0123456789"
    chunked = b"POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
    browser.send(chunked + b"3\r\nabc\r\n0\r\n\r\n")
    assert browser.answer().body == b"abc"
    assert website.bench.counted["web_requests"] == 2
    browser.send(chunked + b"b\r\n0123456789a\r\n0\r\n\r\n")
    assert browser.answer().status == 413
    for path in ("/echo", "/fixed", "/nowhere"):
        browser = website.connect()
        browser.send(f"POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 999999999999\r\n\r\n".encode())
        assert (browser.answer().status, browser.disconnecting) == (413, True), path
    assert website.bench.counted["web_requests_refused"] == 4


def test_a_large_body_counts_toward_the_budget_until_its_response_ends(website: Website, echo: Echo) -> None:
    arrivals = website.bench.service.arrivals
    echo.body_bytes_max = 100_000
    echo.holds = True
    first, second = website.connect(), website.connect()
    for browser in (first, second):
        browser.send(b"POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n" + bytes(100_000))
    assert arrivals.status()["bytes"] == 200_000
    first.lose()
    assert arrivals.status()["bytes"] == 100_000
    echo.waiting[1].send(b"")
    assert second.answer().status == 200
    assert arrivals.status()["bytes"] == 0


@pytest.mark.parametrize(
    ("sent", "seconds"),
    [
        (b"GET /fixed HTTP/1.1\r\nHo", 5),
        (b"POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\n01", 60),
    ],
)
def test_a_stalled_request_times_out(website: Website, sent: bytes, seconds: int) -> None:
    browser = website.connect()
    browser.send(sent)
    website.bench.pass_time(seconds - 1)
    assert not browser.aborted
    website.bench.pass_time(3)
    assert browser.aborted
    assert website.bench.counted["web_requests_timed_out"] == 1


def test_an_idle_connection_times_out(website: Website) -> None:
    browser = website.connect()
    assert browser.ask("/fixed").status == 200
    website.bench.pass_time(610)
    assert browser.ask("/fixed").status == 200
    website.bench.pass_time(619)
    assert not browser.disconnecting
    website.bench.pass_time(3)
    assert browser.disconnecting and not browser.aborted


def test_a_slow_resource_does_not_time_out(website: Website, echo: Echo) -> None:
    echo.holds = True
    browser = website.connect()
    browser.send(b"POST /echo HTTP/1.1\r\nHost: a\r\n\r\n")
    website.bench.pass_time(200)
    echo.waiting[0].write(b"late")
    echo.waiting[0].finish()
    assert browser.answer().status == 200


def test_a_stopping_node_answers_pending_requests_and_closes(website: Website, echo: Echo) -> None:
    echo.holds = True
    idle, busy = website.connect(), website.connect()
    idle.ask("/fixed")
    busy.send(b"POST /echo HTTP/1.1\r\nHost: a\r\n\r\n")
    for connection in website.bench.service.deadlines:
        connection.finish()  # type: ignore[attr-defined]
    assert (idle.disconnecting, busy.disconnecting) == (True, False)
    echo.waiting[0].write(b"last")
    echo.waiting[0].finish()
    assert busy.disconnecting


def test_a_client_that_does_not_read_cannot_block_shutdown(
    website: Website, echo: Echo, monkeypatch: pytest.MonkeyPatch
) -> None:
    echo.holds = True
    answered, under_way, reads = (website.connect() for _ in range(3))
    answered.ask("/fixed")
    monkeypatch.setattr(answered, "loseConnection", lambda: None)  # it waits until all is written
    for connection in (under_way, reads):
        connection.send(b"POST /echo HTTP/1.1\r\nHost: a\r\n\r\n")
    under_way.full()
    website.bench.pass_time(20)
    for each in website.bench.service.deadlines:
        each.finish()  # type: ignore[attr-defined]
    website.bench.pass_time(website.bench.limits.goodbye_timeout_s - 1)
    assert [each.aborted for each in (answered, under_way, reads)] == [False] * 3
    website.bench.pass_time(3)
    assert [each.aborted for each in (answered, under_way, reads)] == [True, True, False]


def test_a_connection_beyond_the_limit_gets_503() -> None:
    website = Website({"path": "/fixed", "type": "json", "value": 1}, bench=Bench())
    browser: Connection = website.connect()
    browser.refusal = "This node is full."
    assert browser.ask("/fixed")[::2] == (503, b"This node is full.\n")


@pytest.mark.limit("_STEPS_MAX")  # HTTP 414
def test_a_path_with_thousands_of_segments_is_refused(website: Website) -> None:
    assert website.ask("/fixed" + "/a" * 199).status == 200
    browser = website.connect()
    assert (browser.ask("/fixed" + "/a" * 200).status, browser.disconnecting) == (414, True)


def test_an_absolute_url_is_accepted(website: Website) -> None:
    browser = website.connect()
    browser.send(b"GET http://a/fixed HTTP/1.1\r\nHost: a\r\n\r\n")
    assert browser.answer().status == 200
    browser.send(websocket_request("wamp.2.json", "http://a/ws"))
    assert browser.taken().startswith(b"HTTP/1.1 101 ")


def test_a_length_of_thousands_of_digits_is_refused(website: Website) -> None:
    browser = website.connect()
    browser.send(b"POST /echo HTTP/1.1\r\nContent-Length: %b\r\nHost: a\r\n\r\n" % (b"9" * 5000))
    assert browser.taken().startswith(b"HTTP/1.1 400 ") and browser.disconnecting


def test_pipelined_requests_are_answered_in_order(website: Website) -> None:
    browser = website.connect()
    one = b"GET /fixed HTTP/1.1\r\nHost: a\r\n\r\n"
    browser.send(one + b"POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi" + one)
    assert [browser.answer().body for _ in range(3)] == [b"1\n", b"hi", b"1\n"]


@pytest.mark.logs_errors
def test_an_exception_in_a_resource_gives_500(website: Website, echo: Echo, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(echo, "render_POST", lambda request: 1 / 0)
    browser = website.connect()
    answer = browser.ask("/echo", "POST")
    assert (answer.status, b"ZeroDivision" in answer.body) == (500, False)
    assert browser.ask("/fixed").status == 200


PIECES = (
    b"GET /fixed HTTP/1.1\r\nHost: a\r\n\r\n",
    b"POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhello",
    b"POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
    b"HEAD /nowhere HTTP/1.1\r\nHost: a\r\n\r\n",
    b"GET /fixed HTTP/1.0\r\n\r\n",
    b"POST /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 99999\r\n\r\n",
    websocket_request("wamp.2.json", "/ws"),
    websocket_request("wamp.2.json", "/fixed"),
    b"GET http://a/%00%ff//../ HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\n\r\n",
    b"\x81\x80abcd",
    b"\r\n\r\n",
    b"G\x00T",
)


@pytest.mark.slow
@given(
    st.lists(st.sampled_from(PIECES) | st.binary(max_size=20), min_size=1, max_size=8),
    st.lists(st.integers(1, 60), min_size=1, max_size=10),
)
@settings(max_examples=150, deadline=None)
def test_responses_do_not_depend_on_how_the_input_is_split(sent: list[bytes], sizes: list[int]) -> None:
    """No input may cause an exception either; a logged failure fails the test."""
    answers = []
    data = b"GET /fixed HTTP/1.1\r\nHost: a\r\n\r\n" + b"".join(sent)
    for portions in ([len(data)], sizes):
        echo = Echo()
        site = Website({"path": "/fixed", "type": "json", "value": 1}, {"path": "/echo", "type": "json", "value": 1})
        site.server.routes._by_prefix[(b"echo",)] = echo
        browser, rest = site.connect(), data
        for size in cycle(portions):
            browser.send(rest[:size])
            rest = rest[size:]
            if not rest or browser.disconnecting or browser.aborted:
                break
        site.bench.turn()
        answers.append(re.sub(rb"Date: [^\r]*", b"", browser.taken()))
        browser.lose()
        assert len(site.bench.service.deadlines) == 0
    assert answers[0] == answers[1]
