"""Measure how long it takes until every node with a lease has applied an entry that this node has applied."""

from __future__ import annotations

from typing import Final

from wampha.base.metrics import Counters


class ApplyLag:
    """Measures how long after this node all other serving nodes have applied a log entry.

    It samples one entry at a time, and skips the entries in between. Create a new instance for each cluster.
    """

    def __init__(self, counters: Counters) -> None:
        self._seconds: Final = counters.seconds
        self._distribution: Final = counters.distributions["raft_applied_everywhere_seconds"]
        self._index = 0  # log index of the current sample, or 0
        self._since = 0.0

    def update(self, applied: int, safe: int) -> None:
        """Record the delay of the sampled log entry once `safe` has reached it. Then start a new sample.

        `applied` is this node's applied log index. `safe` is the index that all nodes with a lease have applied.
        """
        if self._index and safe >= self._index:
            self._distribution.add(self._seconds() - self._since)
            self._index = 0
        if not self._index and applied > safe:
            self._index, self._since = applied, self._seconds()
