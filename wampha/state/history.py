"""Stores the events of one event history."""

from __future__ import annotations

from collections import deque
from typing import Final

from wampha.state.commands import Ring
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight


class History:
    """The most recent events for one configured topic pattern."""

    __slots__ = ("bytes", "events", "large", "large_bytes")

    def __init__(self) -> None:
        self.events: Final[deque[StoredEvent]] = deque()
        self.bytes = 0
        self.large: Final[deque[StoredEvent]] = deque()  # those of `events` above `LARGE_BYTES`
        self.large_bytes = 0

    def add(self, stored: StoredEvent, ring: Ring) -> None:
        """Append an event, then drop the oldest events until the history fits the limits in `ring`."""
        self.restore(stored)
        while len(self.events) > ring.events_max or self.bytes > ring.bytes_max:
            if self.large and self.large[0] is self.events[0]:
                self.drop_oldest_large()
            else:
                self.bytes -= weight(self.events.popleft().event)

    def drop_oldest_large(self) -> None:
        if self.large:
            oldest = self.large.popleft()
            self.events.remove(oldest)
            self.bytes -= weight(oldest.event)
            self.large_bytes -= weight(oldest.event)

    def restore(self, stored: StoredEvent) -> None:
        """Append an event without checking the limits."""
        size = weight(stored.event)
        self.events.append(stored)
        self.bytes += size
        if size > LARGE_BYTES:
            self.large.append(stored)
            self.large_bytes += size
