"""The retained messages for a new subscription. They are translated one by one, when the client can take them."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final

from wampha.extensions.mqtt.message import Copy
from wampha.routing.storage.retained_batch import StoredBatch
from wampha.state.stored_event import StoredEvent


class RetainedBatch(StoredBatch):
    """The retained messages that one subscription has yet to get."""

    __slots__ = ("_copy_of", "after", "qos")

    id: Final = 0  # like a `Copy` that was never sent
    source: Final = None

    def __init__(
        self, found: Sequence[StoredEvent], qos: int, copy_of: Callable[[StoredEvent], Copy | None], since: int
    ) -> None:
        """`copy_of` returns None for an event that the subscriber must not get. `qos` is the subscription's."""
        super().__init__(found, since)
        self.qos: Final = qos
        self._copy_of: Final = copy_of
        self.after = 0  # see `Copy`

    def take(self) -> Copy | None:
        return self._copy_of(self._next())

    def rest(self) -> Iterator[Copy | None]:
        """Iterate over the remaining messages without taking them."""
        return map(self._copy_of, islice(self._found, self._taken, None))
