"""Only a 101 answer opens a tunnel. After any other answer to a handshake the connection closes."""

from __future__ import annotations

from typing import Any

import pytest
from twisted.internet import defer
from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionRefusedError as RefusedError
from twisted.web.client import Agent

from tests.support.backend import SWITCHING
from tests.support.transports import Bench, RecordingTransport, websocket_request
from tests.support.website import Website
from wampha.extensions.web import proxy

PROXY = IPv4Address("TCP", "10.0.0.1", 50000)
CLIENT = IPv4Address("TCP", "203.0.113.2", 0)
FORBIDDEN = b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno"
HINTS = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nUpgrade: websocket\r\n\r\n"
PIPELINED = b"GET /api/next HTTP/1.1\r\nHost: a\r\nForwarded: for=203.0.113.9\r\n\r\n"


class Backend(RecordingTransport):
    """The server's connection, and the endpoint that opens it."""

    down = False

    def endpointForURI(self, _: object) -> Backend:  # noqa: N802 - Twisted's name
        return self

    def connect(self, factory: Any) -> defer.Deferred[Any]:
        if self.down:
            return defer.fail(RefusedError())
        self.protocol = factory.buildProtocol(None)
        self.protocol.makeConnection(self)
        return defer.succeed(self.protocol)

    def writeSequence(self, data: Any) -> None:  # noqa: N802 - Twisted's name
        self.write(b"".join(data))

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.disconnecting = True

    def send(self, data: bytes, portion: int = 100_000) -> None:
        for start in range(0, len(data), portion):
            self.protocol.dataReceived(data[start : start + portion])


class Scene:
    """A trusted proxy's connection to a listener with a proxy path."""

    def __init__(self) -> None:
        self.backend = Backend()
        self.bench = Bench(proxies={"addresses": ("10.0.0.0/8",), "header": "forwarded"}, address_connections_max=1)
        api = {"path": "/api", "type": "proxy", "url": "http://127.0.0.1:3000", "timeout_s": 5.0, "requests_max": 1}
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                proxy, "Agent", lambda clock, _tls, pool, **_: Agent.usingEndpointFactory(clock, self.backend, pool)
            )
            self.site = Website(api, bench=self.bench)
        self.client = self.site.connect()
        self.client.peerAddr = PROXY
        self.bench.connection_limit.enter(PROXY, proxy=True)

    def handshake(self, path: str = "/api/ws", *headers: str, subprotocol: str = "wamp.2.json") -> None:
        self.client.send(websocket_request(subprotocol, path, f"Forwarded: for={CLIENT.host}", *headers) + PIPELINED)

    def assert_refused(self, status: int) -> bytes:
        """Check that the client got one answer and nothing remains of its request. Return the body."""
        answer = self.client.answer()
        assert (answer.status, answer.headers["connection"], self.client.rest) == (status, "close", b"")
        assert self.client.disconnecting
        assert self.client.getPeer() == PROXY
        assert b"/next" not in self.backend.taken()
        assert self.backend.protocol is None or self.backend.disconnecting or self.backend.aborted
        self.assert_place_is_free()
        return answer.body

    def assert_place_is_free(self) -> None:
        self.backend.down = True
        assert self.site.ask("/api").status == 502


@pytest.mark.parametrize("portion", [1, 1000])
@pytest.mark.parametrize("before", [b"", HINTS], ids=["at once", "after 1xx"])
def test_a_101_opens_the_tunnel_and_assigns_the_connection(before: bytes, portion: int) -> None:
    scene = Scene()
    scene.handshake()
    sent = scene.backend.taken()
    assert sent.startswith(b"GET /ws HTTP/1.1\r\n") and sent.count(b"\r\n\r\n") == sent.count(b"Connection:") == 1
    assert b"\r\nUpgrade: websocket\r\n" in sent and b"\r\nConnection: Upgrade\r\n" in sent
    scene.backend.send(before + SWITCHING[:-1], portion)
    assert (scene.client.taken(), scene.backend.taken(), scene.client.getPeer()) == (b"", b"", PROXY)
    scene.backend.send(b"\nframe", portion)
    scene.bench.pass_time(10)
    scene.client.send(b"more")
    assert (scene.client.taken(), scene.backend.taken()) == (SWITCHING + b"frame", PIPELINED + b"more")
    assert scene.client.getPeer() == CLIENT
    assert scene.bench.connection_limit.enter(CLIENT) is not None, "the tunnel takes its address's only place"
    assert scene.site.ask("/api").status == 503, "the tunnel counts as a request"
    scene.backend.lose()
    assert scene.client.disconnecting
    scene.assert_place_is_free()


@pytest.mark.parametrize("portion", [1, 1000])
@pytest.mark.parametrize("before", [b"", HINTS], ids=["at once", "after 1xx"])
def test_a_refusal_reaches_the_client_and_closes_both_connections(before: bytes, portion: int) -> None:
    scene = Scene()
    scene.handshake()
    scene.backend.send(before + FORBIDDEN, portion)
    assert scene.assert_refused(403) == b"no"


# a backend with a longer 1xx answer to a WebSocket handshake is disconnected, and the client gets 502
@pytest.mark.limit("_INTERIM_BYTES_MAX")
@pytest.mark.parametrize(
    "answer",
    [
        b"SSH-2.0-OpenSSH_9.2\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\n\r\nUpgrade: websocket\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\n" + b"A: b\r\n" * 12_000,
    ],
    ids=["no HTTP", "no protocol", "another protocol", "endless"],
)
def test_an_invalid_answer_gives_502(answer: bytes) -> None:
    scene = Scene()
    scene.handshake()
    scene.backend.send(answer)
    assert b"no valid response" in scene.assert_refused(502)


def test_a_backend_that_is_down_gives_502() -> None:
    scene = Scene()
    scene.backend.down = True
    scene.handshake()
    scene.assert_refused(502)


def test_a_backend_that_closes_within_its_101_gives_502() -> None:
    scene = Scene()
    scene.handshake()
    scene.backend.send(SWITCHING[:-2])
    scene.backend.disconnecting = True
    scene.backend.lose()
    assert b"no valid response" in scene.assert_refused(502)


def test_a_slow_backend_gives_504() -> None:
    scene = Scene()
    scene.handshake()
    scene.backend.send(HINTS)
    scene.bench.pass_time(6)
    scene.assert_refused(504)


def test_a_client_with_too_many_connections_gets_no_tunnel() -> None:
    scene = Scene()
    scene.bench.connection_limit.enter(CLIENT)
    scene.handshake()
    scene.backend.send(SWITCHING)
    scene.assert_refused(503)


def test_a_client_that_leaves_early_closes_the_backend_connection() -> None:
    scene = Scene()
    scene.handshake()
    scene.client.lose()
    assert scene.backend.aborted
    scene.assert_place_is_free()


@pytest.mark.parametrize(
    ("path", "header", "subprotocol", "status"),
    [
        ("/ws", "Origin: https://other.example", "wamp.2.json", 403),
        ("/ws", "A: b", "mqtt", 400),
        ("/ws", "Sec-WebSocket-Version: 7", "wamp.2.json", 400),
        ("/nothing", "A: b", "wamp.2.json", 404),
    ],
)
def test_the_router_answers_nothing_after_a_refused_handshake(
    path: str, header: str, subprotocol: str, status: int
) -> None:
    scene = Scene()
    scene.handshake(path, header, subprotocol=subprotocol)
    answer = scene.client.answer()
    assert (answer.status, answer.headers["connection"]) == (status, "close")
    assert scene.client.disconnecting or scene.client.half_closed
    if not scene.client.disconnecting:
        scene.client.send(websocket_request("wamp.2.json", "/ws", "Forwarded: for=203.0.113.9"))
        scene.bench.turn()
    assert (scene.client.rest, scene.client.taken(), scene.backend.protocol) == (b"", b"", None)
