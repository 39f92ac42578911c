"""A new subscription's retained events as one entry of its client's queue, for WAMP and MQTT (protocol rule 616)."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from wampha.state.stored_event import StoredEvent, weight

_BATCH_BYTES: Final = 500
_REFERENCE_BYTES: Final = 8


class StoredBatch:
    """A queue entry that refers to events in the replicated table. A subclass makes a message of each in its turn."""

    __slots__ = ("_found", "_taken", "since", "size")

    def __init__(self, found: Sequence[StoredEvent], since: int) -> None:
        """`found` is ordered from old to new. `since` is the log index at which the queue's oldest batch was found.

        Events after that index count in full toward `size`. So the batches of a queue keep at most one version of the
        table in memory for free, even if its events are replaced.
        """
        newer = takewhile(lambda stored: stored.index > since, reversed(found))
        self.since: Final = since
        self.size: Final = _BATCH_BYTES + _REFERENCE_BYTES * len(found) + sum(weight(each.event) for each in newer)
        self._found = found
        self._taken = 0

    @property
    def left(self) -> int:
        return len(self._found) - self._taken

    def _next(self) -> StoredEvent:
        self._taken += 1
        return self._found[self._taken - 1]
