"""Pack several WAMP messages into one WebSocket message (advanced profile, "Message Batching").

In JSON, each message ends with a separator that JSON text cannot contain. In MessagePack and CBOR, each message has a
four-byte length prefix.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from struct import pack
from typing import Final, NamedTuple

from wampha.errors import ProtocolViolation
from wampha.transport.output.frames import (
    WEBSOCKET_BINARY,
    WEBSOCKET_TEXT,
    Serializer,
    frame_length,
    header_length,
    websocket_frame,
)

SEPARATOR: Final = b"\x1e"  # as specified
AUTOBAHN_SEPARATOR: Final = b"\x18"  # Autobahn|Python and Crossbar read the specification's "30" as an octal number
PREFIX: Final = 4  # size of the length prefix in bytes
# Limits outgoing batches, so that a client need not buffer a large one before it can read the first message.
_JOINED_MAX: Final = 65536


class Batching:
    """A batch format, with three functions.

    `framing` frames one message as a batch of one, and `join` merges such frames. `split` yields the messages of a
    batch, and raises ProtocolViolation where the batch is malformed.
    """

    def __init__(self, first: int, separator: bytes) -> None:
        """`first` is the first byte of each WebSocket frame. An empty `separator` selects length prefixes."""
        self.separator: Final = separator
        self.framing: Final[Callable[[bytes], bytes]] = (
            (lambda body: websocket_frame(first, body + separator)) if separator else _frame_binary
        )
        self.split: Final = partial(_split_separated, separator) if separator else _split_prefixed
        self.join: Final = partial(joined, first)

    def joining(self, frame_bytes_max: int | None) -> Callable[..., bytes]:
        """Return a function like `join` whose batches fit into one frame with this limit."""
        if frame_bytes_max is None or frame_bytes_max >= _JOINED_MAX:
            return self.join
        return partial(self.join, bytes_max=frame_bytes_max)

    def oversized_first(self, head: bytes, bytes_max: int) -> bytes:
        """Return the start of a batch's first message, or nothing if `head` shows that it is within `bytes_max`."""
        if self.separator:
            return b"" if self.separator in head[: bytes_max + 1] else head
        return b"" if int.from_bytes(head[:PREFIX], "big") <= bytes_max else head[PREFIX:]

    def split_pieces(self, pieces: Iterable[bytes]) -> Iterator[tuple[int, bytes]]:
        """Split a batch that comes in pieces, and yield (offset in the batch, message). Raises ProtocolViolation.

        While the generator is paused, it holds about one piece, and not the message that it yielded.
        """
        pending = bytearray()
        offset = 0
        for piece in pieces:
            searched = len(pending)
            pending += piece
            while pending:
                if self.separator:
                    begin = 0
                    end = pending.find(self.separator, searched)
                else:
                    begin = PREFIX
                    end = PREFIX + int.from_bytes(pending[:PREFIX], "big")
                if not 0 <= end <= len(pending):
                    break
                used = end + len(self.separator)
                yield offset + begin, _cut(pending, begin, end, used)
                offset = offset + used
                searched = 0
        if pending:
            next(self.split(bytes(pending)))  # raises the violation


def _cut(pending: bytearray, begin: int, end: int, used: int) -> bytes:
    message = bytes(memoryview(pending)[begin:end])
    del pending[:used]
    return message


def joined(
    first: int, frames: Sequence[bytes], bytes_max: int = _JOINED_MAX, finish: Callable[[bytes], bytes] = bytes
) -> bytes:
    """Concatenate frames. Merge adjacent data frames, whose first byte is `first`, into batches up to `bytes_max`.

    A larger frame is not split. An element with several frames stays as it is: it is the data of a postponed write.
    `finish` may compress the frame of each batch.
    """
    pieces: list[bytes] = []
    batch: list[bytes] = []
    size = 0
    for frame in frames:
        can_merge = frame[0] == first and frame_length(frame) == len(frame)
        body = frame[header_length(frame) :] if can_merge else b""
        if batch and (not body or size + len(body) > bytes_max):
            pieces.append(finish(websocket_frame(first, b"".join(batch))))
            batch = []
            size = 0
        if body:
            batch.append(body)
            size += len(body)
        else:
            pieces.append(frame)
    if batch:
        pieces.append(finish(websocket_frame(first, b"".join(batch))))
    return b"".join(pieces)


def _split_separated(separator: bytes, body: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(body) or not body:
        end = body.find(separator, at)
        if end < 0:
            raise ProtocolViolation(f"each message of a batch must end with the byte 0x{separator.hex()}")
        yield body[at:end]
        at = end + 1


def _split_prefixed(body: bytes) -> Iterator[bytes]:
    at = 0
    while at < len(body) or not body:
        begin = at + PREFIX
        at = begin + int.from_bytes(body[at:begin], "big")
        if at > len(body):
            raise ProtocolViolation("each message of a batch must have a four-byte length prefix")
        yield body[begin:at]


def _frame_binary(body: bytes) -> bytes:
    return websocket_frame(WEBSOCKET_BINARY, pack(">L", len(body)) + body)


TEXT: Final = Batching(WEBSOCKET_TEXT, SEPARATOR)
AUTOBAHN_TEXT: Final = Batching(WEBSOCKET_TEXT, AUTOBAHN_SEPARATOR)
BINARY: Final = Batching(WEBSOCKET_BINARY, b"")


class Subprotocol(NamedTuple):
    """A negotiated subprotocol. Without `batching`, each WebSocket message holds one WAMP message."""

    serializer: Serializer
    batching: Batching | None


def subprotocols(serializers: Sequence[Serializer]) -> dict[str, Subprotocol]:
    """Return the supported subprotocols by name: each serializer with and without batching."""
    plain = {f"wamp.2.{serializer.SERIALIZER_ID}": serializer for serializer in serializers}
    return {
        **{name: Subprotocol(serializer, None) for name, serializer in plain.items()},
        **{
            f"{name}.batched": Subprotocol(serializer, BINARY if serializer.BINARY else TEXT)
            for name, serializer in plain.items()
        },
    }
