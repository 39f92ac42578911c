"""The reverse proxy without sockets: forwarded requests, timeouts and disconnects."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionRefusedError as RefusedError
from twisted.internet.testing import StringTransport
from twisted.logger import capturedLogs, formatEvent
from twisted.python.failure import Failure
from twisted.web.client import ResponseDone, ResponseFailed, ResponseNeverReceived
from twisted.web.http_headers import Headers

from tests.support.transports import Bench
from tests.support.website import Website
from tests.unit.extensions.web.agent import Agent
from wampha.extensions.web.origin import RequestOrigin


class Response:
    """A backend's status and headers. The test sends the body."""

    def __init__(self, code: int = 200, length: Any = 5, **headers: str) -> None:
        self.code, self.phrase, self.length = code, b"So", length
        self.headers = Headers({name.replace("_", "-"): [value] for name, value in headers.items()})

    def deliverBody(self, receiver: Any) -> None:  # noqa: N802 - Twisted's name
        self.transport = StringTransport()
        self.receiver = receiver
        receiver.makeConnection(self.transport)

    def send(self, data: bytes, end: Any = None) -> None:
        """Send a chunk of the body, then end it."""
        self.receiver.dataReceived(data)
        self.receiver.connectionLost(Failure(end or ResponseDone()))


def website(url: str = "http://127.0.0.1:3000", path: str = "/api", **settings: Any) -> Website:
    return Website(
        {"path": path, "type": "proxy", "url": url, **settings}, {"path": "/one", "type": "json", "value": 1}
    )


GET = "GET {} HTTP/1.1\r\nHost: example.com\r\n{}\r\n"


@pytest.mark.parametrize(
    ("path", "url", "asked", "wanted"),
    [
        ("/api", "http://h:1", "/api", b"http://h:1/"),
        ("/api", "http://h:1", "/api/", b"http://h:1/"),
        ("/api", "http://h:1", "/api/a%2fb//c?d=e?f", b"http://h:1/a%2fb//c?d=e?f"),
        ("/api", "http://h:1/v1/", "/api", b"http://h:1/v1"),
        ("/api", "http://h:1/v1", "/api/?q", b"http://h:1/v1/?q"),
        ("/", "http://h:1", "/a/b", b"http://h:1/a/b"),
        ("/", "http://h:1/x", "/", b"http://h:1/x/"),
    ],
)
def test_the_rest_of_the_path_is_forwarded_unchanged(
    agent: Agent, path: str, url: str, asked: str, wanted: bytes
) -> None:
    website(url, path).connect().send(GET.format(asked, "").encode())
    assert agent.asked[0][:2] == (b"GET", wanted)


def test_hop_by_hop_and_forwarding_headers_are_removed(agent: Agent) -> None:
    headers = (
        "Connection: close, X-Hop\r\nX-Hop: 1\r\nTE: x\r\nForwarded: for=1.1.1.1\r\nX-Real-IP: 1.1.1.1\r\nX-A: 2\r\n"
        "X-Forwarded-Port: 1\r\nX_Forwarded-For: 1.1.1.1\r\nX_A: 3\r\nApi_Key: 4\r\nVia: 1.0 front\r\n"
    )
    browser = website().connect()
    browser.send(GET.format("/api", headers).encode())
    sent = {name.decode().lower(): values for name, values in agent.asked[0][2].getAllRawHeaders()}
    assert sent == {
        "api_key": [b"4"],
        "via": [b"1.0 front, 1.1 wampha"],
        "x-a": [b"2"],
        "x-forwarded-for": [b"192.0.2.1"],
        "x-forwarded-host": [b"example.com"],
        "x-forwarded-port": [b"80"],
        "x-forwarded-proto": [b"http"],
        "x-real-ip": [b"192.0.2.1"],
    }
    response = Response(x_b="3", connection="x-b", x_c="4", location="http://127.0.0.1:3000/new?a")
    agent.answers[0].callback(response)
    response.send(b"hello")
    answer = browser.answer()
    assert (answer.status, answer.body, answer.headers["location"]) == (200, b"hello", "/api/new?a")
    assert "x-b" not in answer.headers
    assert answer.headers["x-c"] == "4"


@pytest.mark.parametrize(
    ("host", "encrypted", "port"),
    [
        ("a", False, "80"),
        ("a", True, "443"),
        ("a:8443", True, "8443"),
        ("[::1]", False, "80"),
        ("[::1]:81", True, "81"),
    ],
)
def test_the_forwarded_port_is_the_one_the_client_used(host: str, encrypted: bool, port: str) -> None:
    assert RequestOrigin("192.0.2.1", encrypted, host).port == port


@pytest.mark.parametrize(
    ("scheme", "own", "expected"),
    [("https", "", "max-age=100"), ("https", "max-age=5; preload", "max-age=5; preload"), ("http", "", None)],
)
def test_a_response_gets_the_hsts_header_unless_the_backend_sends_one(
    agent: Agent, scheme: str, own: str, expected: str | None
) -> None:
    bench = Bench(proxies={"addresses": ("10.0.0.0/8",), "header": "forwarded"})
    path = {"path": "/", "type": "proxy", "url": "http://127.0.0.1:3000", "body_bytes_max": 10}
    browser = Website(path, bench=bench, hsts_max_age=100).connect()
    browser.peerAddr = IPv4Address("TCP", "10.0.0.1", 50000)
    forwarded = f"for=203.0.113.1;proto={scheme}"
    browser.send(f"GET / HTTP/1.1\r\nHost: a\r\nForwarded: {forwarded}\r\n\r\n".encode())
    response = Response(Strict_Transport_Security=own) if own else Response()
    agent.answers[0].callback(response)
    response.send(b"hello")
    assert browser.answer().headers.get("strict-transport-security") == expected
    refused = browser.ask("/", "POST", bytes(11), Forwarded=forwarded)
    assert (refused.status, refused.headers.get("strict-transport-security")) == (413, expected and "max-age=100")


def test_an_unreachable_backend_gives_502_and_a_slow_one_504(agent: Agent) -> None:
    site = website(timeout_s=5.0)
    browser = site.connect()
    browser.send(GET.format("/api", "").encode())
    agent.answers[0].errback(Failure(RefusedError()))
    assert browser.answer().status == 502
    browser.send(GET.format("/api", "").encode())
    site.bench.pass_time(4)
    assert browser.taken() == b""
    site.bench.pass_time(2)
    assert browser.answer().status == 504
    assert site.bench.counted["web_requests_timed_out"] == 1
    assert browser.ask("/one").status == 200


def test_a_backend_that_got_the_request_is_not_called_unreachable(agent: Agent) -> None:
    browser = website().connect()
    browser.send(GET.format("/api", "").encode())
    with capturedLogs() as events:
        agent.answers[0].errback(ResponseNeverReceived([Failure(ConnectionResetError("reset"))]))
    answer = browser.answer()
    assert (answer.status, answer.body) == (502, b"The backend for this path sent no valid response.\n")
    assert "a request to the backend http://127.0.0.1:3000 failed: reset" in map(formatEvent, events)


def test_a_truncated_response_aborts_the_connection(agent: Agent) -> None:
    site = website(timeout_s=5.0)
    for ends in (True, False):
        browser = site.connect()
        browser.send(GET.format("/api", "").encode())
        response = Response(length=100)
        agent.answers[-1].callback(response)
        if ends:
            response.send(b"hello", ResponseFailed([]))
        else:
            response.receiver.dataReceived(b"hello")
            site.bench.pass_time(6)
        assert browser.aborted, ends
        browser.lose()


def test_a_disconnect_cancels_the_backend_request(agent: Agent) -> None:
    site = website(requests_max=1)
    browser = site.connect()
    browser.send(GET.format("/api", "").encode())
    assert site.ask("/api").status == 503
    assert site.bench.counted["web_requests_refused"] == 1
    cancelled: list[Any] = []
    agent.answers[0].addErrback(cancelled.append)
    browser.lose()
    assert agent.answers[0].called
    browser = site.connect()
    browser.send(GET.format("/api", "").encode())
    response = Response()
    agent.answers[1].callback(response)
    browser.lose()
    assert response.transport.producerState == "stopped"


def test_a_slow_client_pauses_the_backend(agent: Agent) -> None:
    site = website(timeout_s=5.0)
    browser = site.connect()
    browser.send(GET.format("/api", "").encode())
    response = Response()
    agent.answers[0].callback(response)
    browser.full()
    assert response.transport.producerState == "paused"
    site.bench.pass_time(20)
    assert not browser.aborted
    browser.drained()
    assert response.transport.producerState == "producing"
    response.send(b"hello")
    assert browser.answer().body == b"hello"


def test_a_slow_backend_pauses_the_upload(agent: Agent) -> None:
    site = website(body_bytes_max=200_000)
    browser = site.connect()
    browser.send(b"POST /api HTTP/1.1\r\nHost: a\r\nContent-Length: 150000\r\n\r\n")
    site.bench.turn()
    body = agent.asked[0][3]
    assert body.length == 150_000
    browser.send(bytes(70_000))
    assert not browser.reading, "nobody has taken anything yet"
    taken = StringTransport()
    done: list[Any] = []
    body.startProducing(taken).addCallback(done.append)
    assert (browser.reading, len(taken.value())) == (True, 70_000)
    browser.send(bytes(80_000))
    assert (len(taken.value()), len(done)) == (150_000, 1)
    response = Response()
    agent.answers[0].callback(response)
    response.send(b"hello")
    assert browser.answer().body == b"hello"
    assert browser.ask("/one").status == 200


def test_a_response_before_the_end_of_the_body_closes_the_connection(agent: Agent) -> None:
    site = website()
    browser = site.connect()
    browser.send(b"POST /api HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n")
    site.bench.turn()
    response = Response(401)
    agent.answers[0].callback(response)
    response.send(b"hello")
    assert (browser.answer().status, browser.disconnecting) == (401, True)
    browser.send(b"3\r\nabc\r\n0\r\n\r\n")
    browser.lose()


def test_an_oversized_body_is_refused(agent: Agent) -> None:
    site = website(body_bytes_max=10)
    browser = site.connect()
    browser.send(b"POST /api HTTP/1.1\r\nHost: a\r\nContent-Length: 11\r\n\r\n")
    assert browser.answer().status == 413
    chunked = b"POST /api HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"
    browser = site.connect()
    browser.send(chunked + b"b\r\n0123456789a\r\n0\r\n\r\n")
    assert browser.answer().status == 413
    assert agent.asked == []
    browser = site.connect()
    browser.send(chunked + b"a\r\n0123456789\r\n")
    site.bench.turn()
    browser.send(b"1\r\na\r\n")
    assert (len(agent.asked), browser.aborted) == (1, True)


def test_the_host_in_the_request_line_replaces_the_host_header(agent: Agent) -> None:
    website().connect().send(GET.format("http://other.example:81/api", "").encode())
    assert agent.asked[0][2].getRawHeaders("X-Forwarded-Host") == ["other.example:81"]


@pytest.mark.limit("_HOPS_MAX")  # resume: ABORT no_such_session; proxies: HTTP 400; proxy paths: HTTP 508
def test_a_loop_of_proxy_paths_ends_after_ten_hops(agent: Agent) -> None:
    site, via = website(), "1.1 front"
    for _ in range(10):
        site.connect().send(GET.format("/api", f"Via: {via}\r\n").encode())
        (via,) = agent.asked.pop()[2].getRawHeaders("Via", [])
    assert (site.ask("/api", via=via).status, agent.asked) == (508, [])


@pytest.mark.parametrize(
    ("method", "code", "given", "length"),
    [("HEAD", 200, "7", "7"), ("HEAD", 200, "x", None), ("HEAD", 204, "0", None), ("GET", 304, "0", None)],
)
def test_a_response_without_a_body_has_no_false_length(
    agent: Agent, method: str, code: int, given: str, length: str | None
) -> None:
    browser, response = website().connect(), Response(code, 0, content_length=given)
    browser.send(GET.format("/api", "").replace("GET", method).encode())
    agent.answers[0].callback(response)
    response.send(b"")
    headers = browser.answer(head=True).headers
    assert (headers.get("content-length"), headers.get("transfer-encoding"), browser.rest) == (length, None, b"")


def test_a_post_beyond_the_limit_gets_503(agent: Agent) -> None:
    site = website(requests_max=1)
    for browser in (site.connect(), site.connect()):
        browser.send(b"POST /api HTTP/1.1\r\nHost: example.com\r\nContent-Length: 2\r\n\r\n{}")
    assert browser.answer().status == 503
