"""permessage-deflate (RFC 7692): what is agreed with a client, and messages compressed and unpacked.

Neither side goes on with its window from one message to the next. So an event for many is compressed once for all who
agreed on the same window, and a connection holds nothing between two messages.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from wampha.errors import WamphaError
from wampha.transport.backpressure import Reactor
from wampha.transport.compression_limits import CompressionLimits
from wampha.transport.frames import header_length, websocket_frame

COMPRESSED: Final = 0x40  # RSV1, in the first octet of a message that is compressed (section 6)

_EXTENSION: Final = "permessage-deflate"
_BITS: Final = "([89]|1[0-5])"
# What an offer may say, with "=" and the value as a pattern (section 7.1).
_PARAMETERS: Final = {
    "server_no_context_takeover": "",
    "client_no_context_takeover": "",
    "server_max_window_bits": f"={_BITS}",
    "client_max_window_bits": f"(={_BITS})?",
}
_ANSWER: Final = f"{_EXTENSION}; server_no_context_takeover; client_no_context_takeover"
# Netty's clients, which many Java programs are, offer this as well. They end the connection if the answer says anything
# that they did not offer, though it may (sections 7.1.1.1 and 7.1.1.2).
_OF_NETTY: Final = "deflate-frame"
_SAID: Final = frozenset(("server_no_context_takeover", "client_no_context_takeover"))
# The windows that we use, by their bits. Few, as an event is compressed once for each that a subscriber has. Clients
# can ask for 8, too, for which zlib cannot compress.
_WINDOWS: Final = (15, 12, 9)
_LARGEST_WINDOW_BITS: Final = _WINDOWS[0]

# Half the time of zlib's usual 6, and a seventh more octets.
_LEVEL: Final = 3
_MEMORY_LEVEL: Final = 8
# Shorter frames would lose some 50 octets, as much as TCP and IP add, and cost twice the CPU of an event.
_FRAME_MIN: Final = 256
# This takes 10 ms, and up to 40 if it hardly shrinks, in which nobody else is served.
_COMPRESSED_BYTES_MAX: Final = 1024 * 1024
# Of a long message a piece from the middle shows whether it shrinks: random octets cost most, 2 ms for 64 KiB.
_SAMPLE: Final = 2048
_LONG: Final = 8 * _SAMPLE

_PIECE_BYTES: Final = 16 * 1024

_BLOCK_END: Final = b"\0\0\xff\xff"  # of an empty block, which each message ends with and does not carry
_LAST_BLOCK: Final = b"\3\0"  # it is empty, too: who has read it has missed nothing before
_PADDING: Final = (b"", b"\0")  # what may follow a message whose last block says that it is the last (section 7.2.3.4)


class Unreadable(WamphaError):
    """A message is not what DEFLATE makes of anything."""


class Expanding(WamphaError):
    """A message is longer than it may be, once it is unpacked."""


class Agreement(NamedTuple):
    """What holds for a connection."""

    window_bits: int  # of the server's window
    answer: str  # what the client is told; it knows each of these parameters, whatever it has offered (section 7.1)


def agreement(offers: Iterable[str]) -> Agreement | None:
    """That by the first offer that can be accepted; None if there is none.

    `offers`: values of Sec-WebSocket-Extensions. What is wrong with one declines that one only (section 5.1).
    """
    extensions = [extension.strip() for extension in ",".join(offers).split(",")]
    strict = _OF_NETTY in extensions
    return next(filter(None, (_accepted(extension, strict=strict) for extension in extensions)), None)


def _accepted(extension: str, *, strict: bool) -> Agreement | None:
    name, *parameters = (part.strip() for part in extension.split(";"))
    if name.lower() != _EXTENSION:
        return None
    said: dict[str, str] = {}
    for parameter in parameters:
        key, equals, value = (part.strip() for part in parameter.partition("="))
        if len(value) > 2 and value[0] == value[-1] == '"':
            value = value[1:-1]
        if key in said or key not in _PARAMETERS or not re.fullmatch(_PARAMETERS[key], equals + value):
            return None
        said[key] = value
    if strict and not said.keys() >= _SAID:
        return None
    bits_max = said.get("server_max_window_bits")
    if bits_max is None:
        return Agreement(_LARGEST_WINDOW_BITS, _ANSWER)
    bits = next((each for each in _WINDOWS if each <= int(bits_max)), None)
    return None if bits is None else Agreement(bits, f"{_ANSWER}; server_max_window_bits={bits}")


def unpacked(data: bytes, bytes_max: int) -> bytes:
    """The message; no more than `bytes_max` octets of it are ever made.

    Raises Expanding if it has more, Unreadable if it is damaged or not complete.
    """
    inflating = zlib.decompressobj(-_LARGEST_WINDOW_BITS)
    try:
        message = inflating.decompress(data, bytes_max + 1)
        if len(message) > bytes_max:
            raise Expanding(f"it has more than {bytes_max} octets")
        excess = inflating.decompress(_BLOCK_END + _LAST_BLOCK)
    except zlib.error as problem:
        raise Unreadable(str(problem).rpartition(": ")[2]) from None
    rest = inflating.unused_data.removesuffix(_BLOCK_END + _LAST_BLOCK)
    if excess or not inflating.eof or rest not in _PADDING:
        raise Unreadable("it does not end where it should")
    return message


def inflated_prefix(data: bytes, bytes_max: int) -> bytes:
    """Return the first bytes of a compressed message that is known to be valid."""
    return zlib.decompressobj(-_LARGEST_WINDOW_BITS).decompress(data, bytes_max)


def inflated_pieces(data: bytes) -> Iterator[bytes]:
    """Inflate a valid message in small pieces."""
    inflating = zlib.decompressobj(-_LARGEST_WINDOW_BITS)
    for at in range(0, len(data), _PIECE_BYTES):
        rest = data[at : at + _PIECE_BYTES]
        while piece := inflating.decompress(rest, _PIECE_BYTES):
            yield piece
            rest = inflating.unconsumed_tail


class Compressor:
    """Compresses for all clients with windows of one size.

    To make one for each message would take 100 us. Instead the same one forgets, by a full flush, what it has seen.
    """

    def __init__(self, window_bits: int, may_compress: Callable[[int], bool] = lambda size: True) -> None:
        self._may_compress: Final = may_compress
        self._window_bits: Final = window_bits
        self._idle: zlib._Compress | None = None

    def compressed(self, frame: bytes) -> bytes:
        """The frame with its message compressed; as it is, if that is not worth it."""
        if not _FRAME_MIN <= len(frame) <= _COMPRESSED_BYTES_MAX or not self._may_compress(len(frame)):
            return frame
        body = memoryview(frame)[header_length(frame) :]
        if len(body) > _LONG:
            middle = len(body) // 2
            if len(self._pack(body[middle : middle + _SAMPLE])) >= _SAMPLE:
                return frame
        packed = self._pack(body)
        return websocket_frame(frame[0] | COMPRESSED, packed) if len(packed) < len(body) else frame

    def _pack(self, data: memoryview) -> bytes:
        # Should this fail, the next message must not begin with the rest of this one.
        deflating, self._idle = self._idle, None
        if deflating is None:
            deflating = zlib.compressobj(_LEVEL, zlib.DEFLATED, -self._window_bits, _MEMORY_LEVEL)
        packed = deflating.compress(data) + deflating.flush(zlib.Z_FULL_FLUSH)
        self._idle = deflating
        return packed[: -len(_BLOCK_END)]


class Compression:
    """What the connections of a node share that compress."""

    def __init__(self, connection: Any, reactor: Reactor) -> None:
        """`connection`: the class of connections that may compress (`compressed_websocket.py`)."""
        self.connection: Final = connection
        self.limits: Final = CompressionLimits(reactor)
        self._compressors: Final[dict[int, Compressor]] = {}  # by the bits of their windows
        self._framings: Final[dict[tuple[Callable[[bytes], bytes], int], Callable[[bytes], bytes]]] = {}

    def framing(self, plain: Callable[[bytes], bytes], window_bits: int) -> Callable[[bytes], bytes]:
        """`plain`, a function that makes frames, and compression behind it; the same object for the same arguments."""
        key = (plain, window_bits)
        if key not in self._framings:
            compressor = self._compressors.setdefault(window_bits, Compressor(window_bits, self.limits.may_compress))
            self._framings[key] = lambda body: compressor.compressed(plain(body))
        return self._framings[key]
