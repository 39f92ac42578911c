"""Measure how long the disk needs for a sync."""

from __future__ import annotations

from collections.abc import Callable
from typing import IO, Final

from wampha.base.metrics import Counters

RECENT_S: Final = 30.0  # an older sync says nothing about an idle disk


class SyncTimes:
    """The durations of a journal's syncs. One thread measures, and any thread may read."""

    def __init__(self, counters: Counters) -> None:
        self._now: Final = counters.seconds
        self._histogram: Final = counters.distributions["journal_sync_seconds"]
        self._running_since: float | None = None
        self._last_s = 0.0
        self._last_ended_at = 0.0

    def measure(self, sync: Callable[[IO[bytes]], None], file: IO[bytes]) -> None:
        began_at = self._now()
        self._running_since = began_at
        try:
            sync(file)
        finally:
            ended_at = self._now()
            self._last_s = ended_at - began_at
            self._last_ended_at = ended_at
            self._running_since = None
            self._histogram.add(self._last_s)

    def recent_s(self) -> float:
        """Return the duration of the last sync, or of the running one if that is longer. Return 0 for an idle disk."""
        running_since = self._running_since
        now = self._now()
        last_s = self._last_s if now - self._last_ended_at < RECENT_S else 0.0
        if running_since is None:
            return last_s
        return max(last_s, now - running_since)
