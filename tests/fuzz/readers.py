"""Simple reference parsers that follow the specifications. The production framing must agree with them.

The stub core reacts to each message according to its first byte. So both the messages that it receives and the answers
to the client are predictable.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

MESSAGE_MAX: Final = 512  # bytes; the lowest limit that a router accepts

NO_MESSAGE: Final = b"!"  # the parser rejects it
LAST: Final = b"."  # the core closes the connection after it
ECHOED: Final = b"="  # the core echoes it
AWAITING: Final = b"?"  # the core accepts it only later
CROWDED: Final = b"~"  # it has so many receivers that reading from this client pauses
ABORT: Final = b"abort"

TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10
NORMAL, PROTOCOL_ERROR, INVALID, TOO_BIG = 1000, 1002, 1007, 1009
SEPARATOR, AUTOBAHN_SEPARATOR = b"\x1e", b"\x18"
_CODES: Final = (1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 1012, 1013)  # valid from a client
_LAST_FRAGMENT: Final = b"\x80\x80\0\0\0\0"
_LEAST: Final = {6: 0, 8: 126, 14: 65536}  # header size -> smallest payload length


class Reading:
    """The expected result: the messages that the core gets, and the (kind, body) frames that the client gets."""

    def __init__(self, kind: int, *, batched: bool = False) -> None:
        """`kind` is the frame type that carries messages."""
        self.heard: list[bytes] = []
        self.answers: list[tuple[int, bytes]] = []
        self.code = 0  # close code, or 0 if the connection stays open
        self.rest = b""  # padding added after the stream to complete the last message
        self.separator = SEPARATOR
        self._kind: Final = kind
        self._batched: Final = batched

    def at_least(self, length: int, data: bytes) -> bytes:
        """Return the rest of the stream, padded with zeros to `length`."""
        if len(data) >= length:
            return data
        rest = bytes(length - len(data))
        self.rest += rest
        return data + rest

    def message(self, opcode: int, body: bytes) -> None:
        """Handle a WebSocket message: one WAMP message or a batch (advanced profile, "Message Batching")."""
        if opcode == TEXT != self._kind:  # JSON may use text or binary frames
            self.refuse()
        elif not self._batched:
            self.one(body)
        else:
            if self._kind == TEXT and body.endswith(AUTOBAHN_SEPARATOR):
                self.separator = AUTOBAHN_SEPARATOR
            for each in text_batch(body, self.separator) if self._kind == TEXT else binary_batch(body):
                self.one(each)
                if self.code:
                    break

    def one(self, message: bytes | None) -> None:
        """Handle one WAMP message. None stands for a malformed one."""
        if message is None or message[:1] == NO_MESSAGE:
            self.refuse()
            return
        self.heard.append(message)
        if message[:1] == ECHOED:
            self._answer(message)
        elif message[:1] == LAST:
            self.code = NORMAL

    def refuse(self) -> None:
        """Record the router's response to a WAMP protocol violation."""
        self._answer(ABORT)
        self.code = NORMAL

    def _answer(self, message: bytes) -> None:
        """Record an answer. With batching, merge consecutive answers into one frame."""
        if self._batched:
            message = message + self.separator if self._kind == TEXT else len(message).to_bytes(4, "big") + message
            if self.answers and self.answers[-1][0] == self._kind:
                message = self.answers.pop()[1] + message
        self.answers.append((self._kind, message))


def text_batch(body: bytes, separator: bytes) -> Iterator[bytes | None]:
    """Yield the messages of a text batch, and None at a malformed part."""
    *messages, rest = body.split(separator)
    yield from messages
    if rest or not messages:
        yield None


def binary_batch(body: bytes) -> Iterator[bytes | None]:
    """Yield the messages of a binary batch, and None at a malformed part."""
    if not body:
        yield None
    while body:
        end = 4 + int.from_bytes(body[:4], "big")
        yield body[4:end] if 4 <= len(body) >= end else None
        body = body[end:]


# ---- RawSocket (advanced profile, "RawSocket Transport")


def rawsocket(data: bytes) -> Reading:
    """Parse the frames of an open RawSocket."""
    return _rawsocket(data, Reading(0))


def rawsocket_opening(data: bytes) -> Reading:
    """Parse a RawSocket handshake and its frames. The first byte is already known to mean RawSocket."""
    reading = Reading(0)
    data = reading.at_least(4, data)
    serializer = data[1] & 15
    error = 1 if serializer not in (1, 2) else 3 if any(data[2:4]) else 0
    reading.answers.append((0x7F, bytes((error << 4 or serializer, 0, 0))))
    reading.code = error
    return _rawsocket(data[4:], reading)


def _rawsocket(data: bytes, reading: Reading) -> Reading:
    while data and not reading.code:
        data = reading.at_least(4, data)
        kind, end = data[0], 4 + int.from_bytes(data[1:4], "big")
        if kind > 2 or end > 4 + MESSAGE_MAX:
            reading.refuse()
            break
        data = reading.at_least(end, data)
        if kind == 0:
            reading.one(data[4:end])
        elif kind == 1:
            reading.answers.append((2, data[4:end]))
        data = data[end:]
    return reading


# ---- WebSocket (RFC 6455, section 5)


def websocket(data: bytes, kind: int, *, batched: bool = False) -> Reading:
    """Parse the frames of an open WebSocket. The last answer is the close code."""
    reading = _websocket(data, Reading(kind, batched=batched))
    if reading.code:
        reading.answers.append((CLOSE, reading.code.to_bytes(2, "big")))
    return reading


def _websocket(data: bytes, reading: Reading) -> Reading:
    opcode, message = 0, b""  # the incomplete fragmented message
    while (data or opcode) and not reading.code:
        if not data:
            data = _LAST_FRAGMENT
            reading.rest += data
        data = reading.at_least(6, data)
        final, head, length = data[0] & 0x80, data[0] & 15, data[1] & 0x7F
        begin = 6
        if length > 125:
            begin = 8 if length == 126 else 14
            data = reading.at_least(begin, data)
            length = int.from_bytes(data[2 : begin - 4], "big")
        reading.code = _wrong_head(data, bool(opcode)) or _wrong_length(begin, length, 0 if head > 7 else len(message))
        if reading.code:
            break
        end = begin + length
        data = reading.at_least(end, data)
        body, data = _unmasked(data[begin - 4 : begin], data[begin:end]), data[end:]
        if head == CLOSE:
            reading.code = _answer_to_close(body)
        elif head == PING:
            reading.answers.append((PONG, body))
        elif head < 3:
            opcode, message = opcode or head, message + body
            if final:
                reading.message(opcode, message)
                opcode, message = 0, b""
    return reading


def _wrong_head(data: bytes, inside: bool) -> int:
    """Return the close code if a frame's first two bytes are invalid, otherwise 0."""
    first, length = data[0], data[1] & 0x7F
    head = first & 15
    if head > 7:
        wrong = first < 0x80 or length > 125 or head > PONG or (head == CLOSE and length == 1)
    else:
        wrong = head > 2 or inside == (head != 0)
    return PROTOCOL_ERROR if wrong or first & 0x70 or data[1] < 0x80 else 0


def _wrong_length(begin: int, length: int, before: int) -> int:
    """Return the close code for a length that is not minimally encoded or makes the message too long."""
    if length < _LEAST[begin] or length >= 2**63:
        return PROTOCOL_ERROR
    return TOO_BIG if before + length > MESSAGE_MAX else 0


def _unmasked(mask: bytes, body: bytes) -> bytes:
    length = len(body)
    repeated = int.from_bytes((mask * (length // 4 + 1))[:length], "big")
    return (int.from_bytes(body, "big") ^ repeated).to_bytes(length, "big") if repeated else body


def _answer_to_close(body: bytes) -> int:
    """Return the close code that answers a close frame (RFC 6455, section 7.4)."""
    code = int.from_bytes(body[:2], "big") if body else NORMAL
    if not (3000 <= code < 5000 or code in _CODES):
        return PROTOCOL_ERROR
    try:
        body[2:].decode()
    except ValueError:
        return INVALID
    return NORMAL
