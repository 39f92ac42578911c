"""A cached handshake request gets the same response as a parsed one."""

from __future__ import annotations

import base64
import hashlib
from typing import Any

import pytest
from autobahn.twisted.websocket import WampWebSocketServerProtocol

from tests.support.rawclients import ws_frame
from tests.support.transports import Bench, websocket_request

KEY = b"dGhlIHNhbXBsZSBub25jZQ=="
OTHER_KEY = b"x3JJHMbDL1EzLkh9GBhXDw=="


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """Record the requests that Autobahn parses from now on."""
    requests: list[bytes] = []
    reading = WampWebSocketServerProtocol.processHandshake

    def process(self: Any) -> None:
        requests.append(self.data)
        reading(self)

    monkeypatch.setattr(WampWebSocketServerProtocol, "processHandshake", process)
    return requests


def ask(bench: Bench, request: bytes) -> bytes:
    """Return the response to a new client's request."""
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(request)
    return transport.taken()


def test_a_second_client_gets_the_answer_to_its_own_key(read: list[bytes]) -> None:
    bench = Bench()
    first = ask(bench, websocket_request())
    second = ask(bench, websocket_request().replace(KEY, OTHER_KEY) + ws_frame(b"[1]"))
    accepted = hashlib.sha1(OTHER_KEY + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest()
    assert second == first.replace(b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=", base64.b64encode(accepted)) != first
    assert bench.router.conversations[1].received == [[1]]
    assert len(read) == 1


@pytest.mark.parametrize(
    ("accepted", "refused"),
    [
        (KEY, KEY[:-1]),
        (KEY, KEY[:-2] + b"AA"),
        (KEY, b"*" + KEY[1:]),
        (KEY, KEY + b"\r\nSec-WebSocket-Key: " + OTHER_KEY),
        (KEY, KEY + b"\r\nsec-websocket-key:" + OTHER_KEY),
        (b"Upgrade: websocket", b"Upgrade: webs0cket"),
    ],
)
def test_an_invalid_request_is_refused_after_a_similar_valid_one(
    read: list[bytes], accepted: bytes, refused: bytes
) -> None:
    bench = Bench()
    assert ask(bench, websocket_request()).startswith(b"HTTP/1.1 101 ")
    assert ask(bench, websocket_request().replace(accepted, refused)).startswith(b"HTTP/1.1 400 ")
    assert len(read) == 2


def test_admission_is_checked_for_each_client(read: list[bytes]) -> None:
    bench = Bench()
    request = websocket_request("wamp.2.json", "/ws", "Origin: http://localhost:8080")
    assert ask(bench, request).startswith(b"HTTP/1.1 101 ")
    transport = bench.connect(bench.websocket)
    transport.protocol.refusal = "This node is full."
    transport.protocol.dataReceived(request)
    answer = transport.taken()
    assert answer.startswith(b"HTTP/1.1 503 ")
    assert b"This node is full." in answer
    assert transport.half_closed
    assert len(read) == 1


@pytest.mark.limit("_KNOWN_MAX")
def test_the_cache_is_limited_and_holds_no_credentials(read: list[bytes]) -> None:
    bench = Bench()
    known = bench.websocket.known_requests._requests
    for number in range(100):
        ask(bench, websocket_request("wamp.2.json", "/ws", f"User-Agent: {number}"))
    assert len(known) == 64
    ask(bench, websocket_request("wamp.2.json", "/ws", "User-Agent: 99"))
    assert len(read) == 100
    for header in ("Cookie", "Set-Cookie"):  # some clients return their login cookie in `Set-Cookie`
        ask(bench, websocket_request("wamp.2.json", "/ws", f"{header}: a=b"))
    assert not any(b"Cookie" in head for head in known)
