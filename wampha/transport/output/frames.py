"""Build WebSocket and RawSocket frames, and group the clients that can share a frame."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from struct import Struct, pack
from typing import Any, Final, Protocol

import attrs

from wampha.errors import WamphaError
from wampha.messages.values import Family

LARGE: Final = 64 * 1024  # a longer frame is written in pieces; writing this much costs as much as one more client

_FIN: Final = 0x80
WEBSOCKET_TEXT: Final = 0x81  # FIN and opcode 1 (RFC 6455, section 5.2)
WEBSOCKET_BINARY: Final = 0x82

RAWSOCKET_LENGTH_MAX: Final = 2**24 - 1  # for outgoing messages: no known client library reads the 25th length bit
RAWSOCKET_16_MIB: Final = 2**24  # the only length that uses the 25th bit
RAWSOCKET_25TH_BIT: Final = 0x08  # in the first byte, next to the frame type
RAWSOCKET_MESSAGE: Final = 0
RAWSOCKET_PING: Final = 1
RAWSOCKET_PONG: Final = 2

MASKED: Final = 0x80  # set in the second byte of every client frame
MASKED_HEADER_MIN: Final = 6  # header size of a masked frame with less than 126 bytes of payload

_SHORT: Final = 126  # from this payload size on, the length takes two more bytes
_LONG: Final = 65536  # from this size on, it takes eight
_FRAGMENT: Final = 2**20  # the Node.js package `websocket` closes with 1009 on a longer frame
# Prebuilt headers by payload length. Building a header would double the cost of a short frame.
_TEXT_HEADERS: Final = [bytes((WEBSOCKET_TEXT, length)) for length in range(_SHORT)]
_BINARY_HEADERS: Final = [bytes((WEBSOCKET_BINARY, length)) for length in range(_SHORT)]
# A masked frame's second byte -> (reader of the length that follows, header size, shortest length for this form)
_LONGER_LENGTHS: Final = {
    MASKED + 126: (Struct(">H").unpack_from, MASKED_HEADER_MIN + 2, _SHORT),
    MASKED + 127: (Struct(">Q").unpack_from, MASKED_HEADER_MIN + 8, _LONG),
}
RAWSOCKET_PREFIX: Final = Struct(">L")  # the frame type in the first byte, then the length


class Serializer(Protocol):
    """The part of `messages.serializers` that a connection uses."""

    @property
    def family(self) -> Family: ...

    @property
    def SERIALIZER_ID(self) -> str: ...  # noqa: N802 - Autobahn's names

    @property
    def RAWSOCKET_SERIALIZER_ID(self) -> int: ...  # noqa: N802

    @property
    def BINARY(self) -> bool: ...  # noqa: N802

    def parse_head(self, head: bytes) -> Any: ...

    def parse_header(self, head: bytes) -> Any: ...

    def parse(self, data: bytes) -> Any:
        """Parse one message. Raises ProtocolViolation for any invalid input."""

    def encode(self, message: Any) -> bytes:
        """Serialize a message. Raises WamphaError if this format cannot represent its payload."""


class TooLarge(WamphaError):
    """The message is larger than the client said it would accept."""


class LongFrame:
    """Output above 64 KiB that several clients may share.

    It is no `bytes`, so joining it with other frames raises TypeError. A join would copy it for each client, and a
    check of each frame's size would slow down the short ones.
    """

    __slots__ = ("data",)

    def __init__(self, data: bytes) -> None:
        self.data = data

    def __len__(self) -> int:
        return len(self.data)

    def __bytes__(self) -> bytes:
        return self.data


Frame = bytes | LongFrame


def shareable(data: bytes) -> Frame:
    return LongFrame(data) if len(data) > LARGE else data


def websocket_frame(first: int, body: bytes | memoryview, longest: int = _FRAGMENT) -> bytes:
    """Frame a message without a mask, in 1 MiB fragments if it is longer than `longest` (RFC 6455, section 5.2).

    `first` is the frame's first byte, such as WEBSOCKET_TEXT or WEBSOCKET_BINARY.
    """
    length = len(body)
    if length < _SHORT:
        return bytes((first, length)) + body
    if length < _LONG:
        return pack(">BBH", first, 126, length) + body
    if length <= longest:
        return pack(">BBQ", first, 127, length) + body
    return b"".join(_fragments(first, memoryview(body), _FRAGMENT))


def _fragments(first: int, body: memoryview, size: int) -> Iterator[bytes]:
    """Split one frame into frames of at most `size` bytes of payload. The last one gets the FIN bit of `first`."""
    opcode = first & ~_FIN  # with the bit for compression, which only the first frame may have (RFC 7692, section 6)
    for at in range(0, len(body), size):
        fin = first & _FIN if at + size >= len(body) else 0
        yield websocket_frame(fin | opcode, body[at : at + size], size)
        opcode = 0  # continuation


def shortened(frames: bytes, frame_bytes_max: int) -> bytes:
    """Return a framed WebSocket message with each payload above `frame_bytes_max` split into several frames."""
    if len(frames) <= frame_bytes_max:
        return frames
    return b"".join(part for first, body in _parsed(frames) for part in _fragments(first, body, frame_bytes_max))


def leading_payload(frames: bytes, bytes_max: int) -> bytes:
    """Return up to `bytes_max` leading payload bytes of a framed WebSocket message, which may have fragments."""
    payload = bytearray()
    for _, body in _parsed(frames):
        payload += body[: bytes_max - len(payload)]
        if len(payload) == bytes_max:
            break
    return bytes(payload)


def _parsed(frames: bytes) -> Iterator[tuple[int, memoryview]]:
    """Yield the first byte and the payload of each unmasked WebSocket frame."""
    rest = memoryview(frames)
    while rest:
        end = frame_length(rest)
        yield rest[0], rest[header_length(rest) : end]
        rest = rest[end:]


def websocket_text(body: bytes) -> bytes:
    length = len(body)
    return _TEXT_HEADERS[length] + body if length < _SHORT else websocket_frame(WEBSOCKET_TEXT, body)


def websocket_binary(body: bytes) -> bytes:
    length = len(body)
    return _BINARY_HEADERS[length] + body if length < _SHORT else websocket_frame(WEBSOCKET_BINARY, body)


def whole_text(body: bytes) -> bytes:
    """Build one text frame of any size, for clients that cannot read fragmented messages."""
    return websocket_frame(WEBSOCKET_TEXT, body, len(body))


def whole_binary(body: bytes) -> bytes:
    """Build one binary frame of any size, for clients that cannot read fragmented messages."""
    return websocket_frame(WEBSOCKET_BINARY, body, len(body))


def long_binary_header(length: int) -> bytes:
    """Return the start of one binary frame whose payload has `length` bytes, at least 65,536."""
    return pack(">BBQ", WEBSOCKET_BINARY, 127, length)


def header_length(frame: bytes | memoryview) -> int:
    """Return the header size of the unmasked WebSocket frame at the start of `frame`."""
    return 2 if frame[1] < _SHORT else 4 if frame[1] == _SHORT else 10


def frame_length(frame: bytes | memoryview) -> int:
    """Return the size of the unmasked WebSocket frame at the start of `frame`, with its header."""
    if frame[1] < _SHORT:
        return 2 + frame[1]
    header = header_length(frame)
    return header + int.from_bytes(frame[2:header], "big")


def masked_length(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Return the payload's offset and length for the masked frame at offset `at` with a 16-bit or 64-bit length.

    The length is -1 if it is not encoded in its shortest form. An incomplete header yields `(end + 1, 0)`.
    """
    read_length, header, shortest = _LONGER_LENGTHS[data[at + 1]]
    body = at + header
    if body > end:
        return end + 1, 0
    (length,) = read_length(data, at + 2)
    return body, (length if length >= shortest else -1)


def rawsocket_frame(kind: int, body: bytes) -> bytes:
    """Build a RawSocket frame of type `kind`: message, PING or PONG. `body` must not exceed RAWSOCKET_LENGTH_MAX."""
    return RAWSOCKET_PREFIX.pack(kind << 24 | len(body)) + body


def rawsocket_message(body: bytes) -> bytes:
    return RAWSOCKET_PREFIX.pack(len(body)) + body  # RAWSOCKET_MESSAGE is 0


@attrs.define(eq=False, repr=False)
class FrameGroup:
    """A wire format: serializer, framing and size limit. It is compared by identity, so get it from `FrameGroups`."""

    serializer: Serializer
    _framing: Callable[[bytes], bytes]
    bytes_max: int
    _short_bytes_max: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._short_bytes_max = min(self.bytes_max, LARGE)

    def frame(self, message: Any) -> Frame:
        """Serialize and frame a message. Raises TooLarge, or WamphaError if the serializer cannot represent it."""
        body = self.serializer.encode(message)
        if len(body) <= self._short_bytes_max:
            return self._framing(body)
        if len(body) > self.bytes_max:
            raise TooLarge(f"the message has {len(body)} bytes, this client accepts at most {self.bytes_max}")
        return shareable(self._framing(body))


class FrameGroups:
    """A cache with one `FrameGroup` per combination of serializer, framing and size limit."""

    def __init__(self) -> None:
        self._groups: Final[dict[tuple[int, Callable[[bytes], bytes], int], FrameGroup]] = {}
        # (framing, longest frame) -> the framing that keeps this limit
        self._shortening: Final[dict[tuple[Callable[[bytes], bytes], int], Callable[[bytes], bytes]]] = {}

    def shortening(self, framing: Callable[[bytes], bytes], frame_bytes_max: int | None) -> Callable[[bytes], bytes]:
        """Wrap a WebSocket framing so that it keeps a limit for frames. Equal arguments return the same function."""
        if frame_bytes_max is None:
            return framing
        key = (framing, frame_bytes_max)
        if key not in self._shortening:
            self._shortening[key] = lambda body: shortened(framing(body), frame_bytes_max)
        return self._shortening[key]

    def group(self, serializer: Serializer, framing: Callable[[bytes], bytes], bytes_max: int) -> FrameGroup:
        key = (id(serializer), framing, bytes_max)
        if key not in self._groups:
            # The group keeps the serializer alive, so that no other object gets its id.
            self._groups[key] = FrameGroup(serializer, framing, bytes_max)
        return self._groups[key]
