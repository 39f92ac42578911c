"""Encodes and decodes the frames that nodes exchange over an open link.

    frame        a length (4 bytes, big-endian), then a body of that length
    keep-alive   a frame of length 0, on either channel
    control      the ledger's bytes, unchanged; or `DETOUR_MARK` and a `Detoured` or `LateLinks`
    data         `Resume` first, then `Batch`, `Ack` and `Detoured`, in MessagePack

`handshake.py` defines the frames of the handshake.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator, Sequence
from typing import Annotated, Any, Final

import msgspec

from wampha.errors import WamphaError
from wampha.messages.relayed import Relayed

KEEP_ALIVE: Final = b"\0\0\0\0"
_LENGTH: Final = struct.Struct(">I")
LENGTH_BYTES: Final = _LENGTH.size
_ENVELOPE_BYTES: Final = 32  # the most that a frame adds to a single message
_Count = Annotated[int, msgspec.Meta(ge=0)]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=255)]
DETOUR_MARK: Final = 0xC1  # starts a `MarkedFrame` on a control link; no MessagePack value starts with this byte


class FrameError(WamphaError):
    """A frame is malformed, too large, or cannot be encoded. `length` is the size in its header, if too large."""

    def __init__(self, message: str, length: int = 0) -> None:
        super().__init__(message)
        self.length: Final = length


class Ack(msgspec.Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Acknowledges all messages of a stream up to and including the number `received`."""

    received: int


class Resume(msgspec.Struct, frozen=True, array_like=True, tag=3, gc=False):
    """The first frame that each side sends on a data connection, so that the stream continues where it ended.

    It names the last message that its sender has received, and the oldest message that its sender can still resend.
    """

    stream: _Count
    heard: _Count
    received: _Count
    first: Annotated[int, msgspec.Meta(ge=1)]
    origin: _Count
    frame_bytes_max: _Count = 0  # the largest frame that the sender accepts
    dead: bool = False  # the cluster has declared the receiver dead, so the messages that it has missed are no gap


class Batch(msgspec.Struct, frozen=True, array_like=True, tag=5, gc=False):
    """Several messages to another node, numbered consecutively from `first`.

    `target` is the receiver's incarnation id, which identifies one run of that node. After a reconnect, the batch may
    start with messages that the receiver already has.
    """

    target: int
    first: int
    relayed: Sequence[Relayed]


class Step(enum.IntEnum):
    """The purpose of a `Detoured` frame. `detours.py` shows their sequence."""

    ASK = 0
    HERE = 1
    DIAL = 2
    PIECE = 3
    CLOSE = 4


class Detoured(msgspec.Struct, frozen=True, array_like=True, tag=6, gc=False):
    """A frame between two nodes that a third one passes on."""

    source: _Name
    target: _Name
    is_data: bool  # the channel of the link that takes the detour
    step: Step
    number: _Count = 0  # a random id of the tunnel
    offset: _Count = 0  # of `data` in the tunnel
    read: _Count = 0  # bytes that the source has read from the tunnel
    data: Annotated[bytes, msgspec.Meta(max_length=64 * 1024)] = b""


class LateLink(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A data link on which the process `target` acknowledges messages late."""

    target: _Name
    wait_s: Annotated[float, msgspec.Meta(ge=0, lt=1e12)]  # of the oldest unacknowledged message, or of a silence
    backlog_bytes: _Count  # of all unacknowledged messages; 0 if the link is stuck, and not merely full


class LateLinks(msgspec.Struct, frozen=True, array_like=True, tag=7, gc=False):
    """A process's report of its late data links (`link_delays.py`)."""

    links: Sequence[LateLink]


DataFrame = Ack | Resume | Batch | Detoured
MarkedFrame = Detoured | LateLinks  # the control frames that are not the ledger's
_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(DataFrame).decode
_decode_marked: Final = msgspec.msgpack.Decoder(MarkedFrame).decode

# msgspec raises these for integers above 64 bits, lone surrogates, unsupported types and too deep nesting.
ENCODE_ERRORS: Final = (OverflowError, TypeError, ValueError, RecursionError)


_length_at: Final = _LENGTH.unpack_from
length_prefix: Final = _LENGTH.pack  # a body must be smaller than 4 GiB


def framed(body: bytes) -> bytes:
    return length_prefix(len(body)) + body


def encode_batch(target: int, first: int, messages: Sequence[Relayed]) -> bytes:
    """Encode the messages as one `Batch` frame. Raise one of `ENCODE_ERRORS` if MessagePack cannot encode one."""
    return framed(_encode(Batch(target, first, messages)))


def encode_frame(frame: Ack | Resume | Detoured) -> bytes:
    return framed(_encode(frame))


def encode_message(relayed: Relayed, bytes_max: int) -> Any:
    """Encode a message in advance. `encode_batch` accepts the result in its place.

    Raise FrameError if the message cannot be encoded, or if a frame with only this message could exceed `bytes_max`.
    """
    try:
        body = _encode(relayed)
    except ENCODE_ERRORS as error:
        raise FrameError(f"cannot encode a message for another node: {error}") from None
    if len(body) + _ENVELOPE_BYTES > bytes_max:
        raise FrameError(f"a message of {len(body)} bytes exceeds link_frame_bytes_max ({bytes_max})")
    return msgspec.Raw(body)


def decode_data(body: bytes) -> DataFrame:
    """Decode the body of a data frame. Any malformed input raises FrameError, and no other exception."""
    try:
        frame: DataFrame = _decode(body)
    except (ValueError, RecursionError) as error:  # msgspec's errors are ValueErrors
        raise FrameError(f"malformed data frame: {error}") from None
    return frame


def encode_marked(frame: MarkedFrame) -> bytes:
    """Return the body of this frame for a control link."""
    return bytes((DETOUR_MARK,)) + _encode(frame)


def decode_marked(body: bytes) -> MarkedFrame:
    """Decode the output of `encode_marked`. May raise FrameError."""
    try:
        frame: MarkedFrame = _decode_marked(body[1:])
    except (ValueError, RecursionError) as error:
        raise FrameError(f"malformed control frame: {error}") from None
    return frame


def messages_in(data: bytes) -> Sequence[Relayed]:
    """Return the messages in the output of `encode_batch`. May raise FrameError."""
    frame = decode_data(data[LENGTH_BYTES:])
    return frame.relayed if isinstance(frame, Batch) else ()


class FrameReader:
    """Splits received chunks into frames, in linear time for all chunk and frame sizes.

    The caller may change `bytes_max` between two frames. A longer frame is rejected as soon as its length prefix
    arrives.
    """

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._pending: Final = bytearray()  # the start of an incomplete frame, with its length prefix
        self._needed = 0  # the size that `_pending` must reach before it is parsed again

    @property
    def incomplete_frame_bytes(self) -> int:
        """The full size of the frame that has begun to arrive, as far as it is known, or else 0."""
        return self._needed if self._pending else 0

    def frames(self, chunk: bytes) -> Iterator[bytes]:
        """Yield the body of each frame that `chunk` completes. Exhaust the iterator before passing the next chunk.

        Raise FrameError if a frame exceeds `bytes_max`. The reader is unusable after that.
        """
        if self._pending:
            self._pending.extend(chunk)
            if len(self._pending) < self._needed:
                return
            chunk = bytes(self._pending)
            self._pending.clear()
        start = 0
        end = len(chunk)
        needed = LENGTH_BYTES
        while (body := start + LENGTH_BYTES) <= end:
            (length,) = _length_at(chunk, start)
            if length > self.bytes_max:  # the limit may have changed since the previous frame
                raise FrameError(f"a frame of {length} bytes exceeds the limit of {self.bytes_max}", length)
            stop = body + length
            if stop > end:
                needed = stop - start
                break
            yield chunk[body:stop]
            start = stop
        if start < end:
            self._pending.extend(chunk[start:])
            self._needed = needed
