"""Measure how long it takes until every node with a lease has applied an entry that this node has applied."""

from __future__ import annotations

from typing import Final

from wampha.metrics import Counters


class ApplyLag:
    """Measures this delay for one log entry at a time, and skips the others. Create a new one for each cluster."""

    def __init__(self, counters: Counters) -> None:
        self._seconds: Final = counters.seconds
        self._distribution: Final = counters.distributions["raft_applied_everywhere_seconds"]
        self._index = 0  # log index of the current sample, or 0
        self._since = 0.0

    def update(self, applied: int, safe: int) -> None:
        """Finish or start a sample. `applied` is this node's log index; all nodes with a lease have applied `safe`."""
        if self._index and safe >= self._index:
            self._distribution.add(self._seconds() - self._since)
            self._index = 0
        if not self._index and applied > safe:
            self._index, self._since = applied, self._seconds()
