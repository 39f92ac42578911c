"""Estimate the stored events of one route that have yet to cross, for the status."""

from __future__ import annotations

import time
from collections import deque
from typing import Final

from msgspec import Struct

from wampha.extensions.uplinks.child.history import Portion, size_of
from wampha.extensions.uplinks.child.marks import Place

PARTS_MAX: Final = 10_000  # the last part takes all further events


class _Part(Struct):
    end: Place
    size: int
    since: float


class Backlog:
    """The events that this process has read, and that the receiving site has not confirmed."""

    def __init__(self) -> None:
        self._parts: Final = deque[_Part]()  # oldest first

    def figures(self) -> tuple[int, float]:
        """Return the bytes, and the age of the oldest event in seconds."""
        if not self._parts:
            return 0, 0.0
        return sum(part.size for part in self._parts), time.monotonic() - self._parts[0].since

    def add(self, portion: Portion) -> None:
        """Count the events of a portion, except those that were read before."""
        parts = self._parts
        if parts and parts[-1].end.series != portion.end.series:
            parts.clear()
        counted = parts[-1].end.position if parts else 0
        size = size_of([each for each in portion.events if each.id > counted])
        if not size:
            return
        if len(parts) < PARTS_MAX:
            parts.append(_Part(portion.end, size, portion.since))
        else:
            parts[-1].end = portion.end
            parts[-1].size += size

    def remove(self, confirmed: Place) -> None:
        """Forget the events up to a place."""
        while self._parts and self._parts[0].end.position <= confirmed.position:
            self._parts.popleft()
