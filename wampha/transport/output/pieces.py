"""Write large output in pieces, as fast as the socket takes it, so that no connection buffers a copy of its own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Any, Final

from wampha.base.shared_bytes import SharedBytes
from wampha.limits import KIB, MIB
from wampha.system.twisted_internals import LeanTlsTransport, is_direct
from wampha.transport.output.frames import Frame, LongFrame

TLS_COST: Final = 4  # a write through TLS costs this many times as much
_LONGEST_PIECE_BYTES: Final = 1 * MIB  # about 0.5 ms
_SHORTEST_PIECE_BYTES: Final = 128 * KIB  # as much as Twisted writes at once
_ALL_PIECES_BYTES: Final = 64 * MIB  # all sockets may become writable in the same iteration


def piece_bytes(slow_clients: int, *, has_tls: bool) -> int:
    """Return how much one backlog may write per event-loop iteration, while so many clients have one."""
    share = min(_LONGEST_PIECE_BYTES, _ALL_PIECES_BYTES // slow_clients)
    return max(_SHORTEST_PIECE_BYTES, share // TLS_COST if has_tls else share)


def socket_transport(transport: Any) -> Any:
    """Return the plain socket transport that buffers this transport's output, or None if it has none."""
    if type(transport) is LeanTlsTransport:
        transport = transport.transport
    return transport if is_direct(transport) else None


def join_short(frames: Sequence[Frame], join: Callable[[Any], bytes]) -> list[Frame]:
    """Join the short frames between the long ones."""
    parts: list[Frame] = []
    for is_long, adjacent in groupby(frames, lambda frame: isinstance(frame, LongFrame)):
        if is_long:
            parts.extend(adjacent)
        else:
            parts.append(join(list(adjacent)))
    return parts


def hold(shared: SharedBytes, frame: Frame) -> bytes:
    """Count a waiting frame in `shared`, and return the bytes to keep and to release later."""
    if isinstance(frame, LongFrame):
        frame.data = shared.equal_copy(frame.data)  # its other receivers then need no comparison
        frame = frame.data
    shared.hold(frame)
    return frame


class Unwritten:
    """The rest of one large write. It precedes all other queued frames, and is never dropped (protocol rule 605)."""

    __slots__ = ("_offset", "_parts", "_shared", "size")

    def __init__(self, shared: SharedBytes) -> None:
        self._parts: Final[list[bytes]] = []  # each has whole frames
        self._shared: Final = shared
        self._offset = 0  # the written bytes of the first part
        self.size = 0

    def add(self, frames: Frame) -> None:
        self._parts.append(hold(self._shared, frames))
        self.size += len(frames)

    def first(self) -> memoryview:
        """Return the unwritten bytes of the first part."""
        return memoryview(self._parts[0])[self._offset :]

    def take(self) -> bytes:
        """Remove and return the first part, of which nothing may be written yet."""
        data = self._parts[0]
        self.advance(len(data))
        return data

    def advance(self, written_bytes: int) -> None:
        """Record that the transport has taken this much of `first`."""
        self._offset += written_bytes
        self.size -= written_bytes
        if self._offset == len(self._parts[0]):
            self._offset = 0
            self._shared.release(self._parts.pop(0))

    def clear(self) -> None:
        while self._parts:
            self._shared.release(self._parts.pop())
        self._offset = 0
        self.size = 0
