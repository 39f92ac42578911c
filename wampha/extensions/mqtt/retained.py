"""The retained messages for a new subscription. They are translated one by one, when the client can take them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice, takewhile
from typing import Final

from wampha.extensions.mqtt.message import Copy
from wampha.state.stored_event import StoredEvent, weight

_BATCH_BYTES: Final = 500
_REFERENCE_BYTES: Final = 8


class RetainedBatch:
    """A queue entry that refers to events in the replicated table."""

    __slots__ = ("_copy_of", "_found", "_taken", "after", "qos", "since", "size")

    id: Final = 0  # like a `Copy` that was never sent
    source: Final = None

    def __init__(
        self, found: Sequence[StoredEvent], qos: int, copy_of: Callable[[StoredEvent], Copy | None], since: int
    ) -> None:
        """`copy_of` returns None for an event that the subscriber must not get. `qos` is the subscription's.

        Events after the log index `since` count in full. So the batches of a queue keep at most one version of the
        table in memory for free, even if its events are replaced.
        """
        newer = takewhile(lambda stored: stored.index > since, reversed(found))
        self.qos: Final = qos
        self.since: Final = since
        self.size: Final = _BATCH_BYTES + _REFERENCE_BYTES * len(found) + sum(weight(each.event) for each in newer)
        self._found: Final = found
        self._copy_of: Final = copy_of
        self._taken = 0
        self.after = 0  # see `Copy`

    @property
    def left(self) -> int:
        return len(self._found) - self._taken

    def take(self) -> Copy | None:
        self._taken += 1
        return self._copy_of(self._found[self._taken - 1])

    def rest(self) -> Iterator[Copy | None]:
        """Iterate over the remaining messages without taking them."""
        return map(self._copy_of, islice(self._found, self._taken, None))
