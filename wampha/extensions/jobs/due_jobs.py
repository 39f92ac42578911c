"""Lists a queue's due jobs in 24 bytes each, because a queue may have millions."""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct
from typing import Final

from wampha.state.stored_event import Order

DueJob = tuple[int, Order]  # a job's due time in the cluster's milliseconds, and its place; the collector skips tuples
_ENTRY: Final = Struct("<qqq")


class DueJobs:
    """A first-in, first-out queue. Any change invalidates running iterations."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries: Final = bytearray()  # unlike a list, it drops its first bytes without moving the others

    def __len__(self) -> int:
        return len(self._entries) // _ENTRY.size

    def __iter__(self) -> Iterator[DueJob]:
        return map(self._at, range(0, len(self._entries), _ENTRY.size))

    def append(self, due_ms: int, order: Order) -> None:
        self._entries.extend(_ENTRY.pack(due_ms, *order))

    def take_first(self) -> DueJob:
        first = self._at(0)
        del self._entries[: _ENTRY.size]
        return first

    def _at(self, offset: int) -> DueJob:
        due_ms, index, place = _ENTRY.unpack_from(self._entries, offset)
        return due_ms, (index, place)
