"""The fuzzer's clients, which write and parse the raw bytes of their transport."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, Final

import cbor2
import msgpack

from tests.fuzz.tokens import SAME
from tests.support.rawclients import raw_frame
from tests.support.transports import RecordingTransport
from tests.support.wire import ENCODE
from wampha.messages.payload import Family

_READ: Final[dict[Family, Callable[[bytes], Any]]] = {
    Family.JSON: json.loads,
    Family.MSGPACK: msgpack.unpackb,
    Family.CBOR: cbor2.loads,
}
_ROUTERS: Final = frozenset((2, 3, 4, 6, 8, 17, 33, 35, 36, 50, 65, 67, 68, 69))
_TOLD: Final = {33: ("subscription", 2), 65: ("registration", 2), 68: ("invocation", 1), 17: ("publication", 2)}
_ID_MAX: Final = 2**53
_UNASKED: Final = 1 << 20  # unread bytes that a client keeps
_SEPARATORS: Final = (b"\x1e", b"\x18")


class Socket(RecordingTransport):
    """A transport that drops its oldest unread data."""

    def __init__(self) -> None:
        super().__init__()
        self._kept = 0
        self.lost = False

    def write(self, data: bytes) -> None:
        self._kept += len(data)
        if self._kept > _UNASKED:
            self.writes.clear()
            self._kept = len(data)
        super().write(data)

    def taken(self) -> bytes:
        self._kept = 0
        return super().taken()

    def lose(self, orderly: bool = True) -> None:
        self.lost = True
        super().lose(orderly)

    @property
    def over(self) -> bool:
        """Return True if the router closed the connection."""
        return self.aborted or self.disconnecting or self.half_closed


def rawsocket_messages(data: bytes) -> Iterator[bytes]:
    """Yield the messages in the router's output, without the handshake response."""
    at = 0
    while at < len(data):
        kind, length = data[at], int.from_bytes(data[at + 1 : at + 4], "big")
        if kind == 0x7F:
            at += 4
            continue
        assert kind < 3 and at + 4 + length <= len(data), "a frame that is none"
        if kind == 0:
            yield data[at + 4 : at + 4 + length]
        at += 4 + length


def websocket_messages(data: bytes) -> Iterator[bytes]:
    """Yield the bodies of the data frames that follow the handshake in the router's output."""
    at = 0
    while at < len(data):
        first, length, body = data[at], data[at + 1], at + 2
        assert first in (0x81, 0x82, 0x88, 0x89, 0x8A) and length < 128, "a frame that is none"
        if length > 125:
            octets = 2 if length == 126 else 8
            body, length = body + octets, int.from_bytes(data[body : body + octets], "big")
        at = body + length
        assert at <= len(data), "a frame that is not complete"
        if first in (0x81, 0x82):
            yield data[body:at]


def _batched_text(bodies: Iterator[bytes]) -> Iterator[bytes]:
    for body in bodies:
        assert body[-1:] in _SEPARATORS
        yield from body[:-1].split(body[-1:])


def _batched_binary(bodies: Iterator[bytes]) -> Iterator[bytes]:
    for body in bodies:
        at = 0
        while at < len(body):
            end = at + 4 + int.from_bytes(body[at : at + 4], "big")
            yield body[at + 4 : end]
            at = end


class Seat:
    """A client connection, and the ids that it has received."""

    def __init__(self, transport: Socket, family: Family, *, websocket: bool = False, batched: bool = False) -> None:
        self.transport: Final = transport
        self.family: Final = family
        self.used = 0  # inputs sent on this connection
        self.heard = 0  # messages received
        self.texts: dict[str, str] = {}
        self._websocket: Final = websocket
        self.batched: Final = batched
        self._ids: dict[str, int] = {}
        self._requests = 0

    @property
    def over(self) -> bool:
        """Return True if the router closed the connection."""
        return self.transport.over

    def say(self, *messages: Any) -> None:
        """Send messages in this client's format."""
        for message in messages:
            self.send(ENCODE[self.family](message))

    def send(self, body: bytes) -> None:
        """Send one serialized message."""
        if not self._websocket:
            self.transport.protocol.dataReceived(raw_frame(body))
            return
        if self.batched:
            body = body + b"\x1e" if self.family is Family.JSON else len(body).to_bytes(4, "big") + body
        self.transport.protocol.dataReceived(masked_frame(1 if self.family is Family.JSON else 2, body))

    def request(self) -> int:
        """Return the next request id."""
        self._requests += 1
        return self._requests

    def hear(self) -> list[Any]:
        """Decode and return the messages received since the last call."""
        data = self.transport.taken()
        if not data:
            return []
        bodies = websocket_messages(data) if self._websocket else rawsocket_messages(data)
        if self.batched:
            bodies = _batched_text(bodies) if self.family is Family.JSON else _batched_binary(bodies)
        heard = [_READ[self.family](body) for body in bodies]
        for message in heard:
            assert type(message) is list and message[0] in _ROUTERS, "a message that no router sends"
            self._note(message)
        self.heard += len(heard)
        return heard

    def _note(self, message: list[Any]) -> None:
        told = _TOLD.get(message[0])
        if told is not None:
            name, place = told
            self._ids[name] = message[place]
            self._ids.setdefault(f"first_{name}", message[place])
        elif message[0] == 2:
            self._ids["session"] = message[1]
            token = message[2].get("resume_token")
            if token is not None:
                self.texts["resume_token"] = token

    def known(self, name: str) -> int | None:
        """Return the received id with this name, or None."""
        if self.transport.writes:
            self.hear()
        if name == "request":
            return self.request()
        if name == "call":
            return max(self._requests, 1)
        return self._ids.get(name)

    def inherit(self, former: Seat) -> None:
        """Copy the ids that the session's previous connection received."""
        self._ids = dict(former._ids)
        self.texts = dict(former.texts)

    def with_texts(self, body: bytes) -> bytes:
        """Replace string placeholders with the real values, if their lengths match."""
        for name, text in self.texts.items():
            placeholder = SAME[name].encode()
            if placeholder in body and len(text) == len(placeholder):
                body = body.replace(placeholder, text.encode())
        return body

    def lose(self) -> None:
        """Drop the connection if it is still open."""
        if not self.transport.lost:
            self.transport.lose()


def masked_frame(opcode: int, body: bytes, *, final: bool = True) -> bytes:
    """Build a client's WebSocket frame with a zero mask, so that mutations stay readable."""
    if len(body) < 126:
        length = bytes((0x80 | len(body),))
    else:
        length = b"\xfe" + len(body).to_bytes(2, "big") if len(body) < 65536 else b"\xff" + len(body).to_bytes(8, "big")
    return bytes((opcode | (0x80 if final else 0),)) + length + bytes(4) + body
