"""Defines an event that is retained or in an event history, and estimates its size."""

from __future__ import annotations

from typing import Final

import msgspec

from wampha.state.commands import KeptEvent

LARGE_BYTES: Final = 64 * 1024  # larger events are also counted separately, so that they displace no small ones
_OVERHEAD_BYTES: Final = 300  # the approximate size of an event without its strings and payload


class StoredEvent(msgspec.Struct, frozen=True, array_like=True, gc=False):
    index: int  # of the log entry
    place: int  # position within that entry
    event: KeptEvent

    @property
    def order(self) -> tuple[int, int]:
        return self.index, self.place


def weight(event: KeptEvent) -> int:
    """Estimate an event's memory use in bytes. With an ASCII topic, this also exceeds its size in the log."""
    return _OVERHEAD_BYTES + len(event.topic) + len(event.lists) + len(event.details) + len(event.data)
