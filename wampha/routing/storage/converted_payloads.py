"""Convert retained events to a subscriber's format in small steps, before its SUBSCRIBED.

The events are still sent together with SUBSCRIBED, so no live event can come between them. That step only copies bytes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from wampha.messages.payload import Payload
from wampha.messages.values import Family, Untranscodable
from wampha.state.stored_event import Order, StoredEvent

STEP_BYTES: Final = 8192  # a few milliseconds for the slowest payloads


class ConvertedPayloads:
    """The payloads of retained events in one format, at most one per topic."""

    def __init__(self, family: Family) -> None:
        self._payloads: Final[dict[str, tuple[Order, Payload]]] = {}  # topic -> its event's place, and that payload
        self._family: Final = family

    def get(self, stored: StoredEvent) -> Payload | None:
        order, payload = self._payloads.get(stored.event.topic, (None, None))
        return payload if order == stored.order else None

    def missing_bytes(self, found: Iterable[StoredEvent]) -> int:
        return sum(len(each.event.data) for each in found if self._lacks(each))

    def add(self, found: Iterable[StoredEvent], step_bytes: int) -> Iterator[None]:
        """Convert the payloads that are missing. Yield after each `step_bytes` of them."""
        size = 0
        for stored in filter(self._lacks, found):
            event = stored.event
            payload = Payload(Family(event.family), event.count, event.data)
            with suppress(Untranscodable):  # the delivery reports that
                payload = Payload(self._family, event.count, payload.data_in(self._family))
            self._payloads[event.topic] = (stored.order, payload)
            size += len(event.data)
            if size >= step_bytes:
                size = 0
                yield

    def _lacks(self, stored: StoredEvent) -> bool:
        return stored.event.family != self._family and self.get(stored) is None
