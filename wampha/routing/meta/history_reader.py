"""Find a subscription's events in all of its realm's histories."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from functools import cache, partial
from itertools import groupby
from typing import Final

from wampha.names.patterns import covers, matcher, overlap
from wampha.names.uri import EXACT, ID_MAX
from wampha.routing.pubsub.retention import Retention
from wampha.state.event_table import Archive
from wampha.state.stored_event import FIRST, LAST, POSITION_MIN, Order, StoredEvent, order_at, order_of
from wampha.state.tables import Route


class HistoryReader:
    """The stored events that match a subscription. Use it only until the tables change."""

    def __init__(self, archive: Archive | None, retention: Retention, route: Route) -> None:
        histories = archive.histories.items() if archive else ()
        self._histories: Final = {key: each for key, each in histories if overlap(*key, route.match, route.topic)}
        self._retention: Final = retention
        self._route: Final = route

    def events(
        self, after: Order = FIRST, before: Order = LAST, *, backwards: bool = False, topic: str | None = None
    ) -> Iterator[StoredEvent]:
        """Iterate over the events between two places in the log, each once and in order. `topic` selects one."""
        match, pattern = self._route.match, self._route.topic
        if topic is not None:
            if not matcher(match, pattern)(topic):
                return iter(())
            match, pattern = EXACT, topic
        found = [
            self._filtered(key, match, pattern, history.candidates(match, pattern, after, before, backwards=backwards))
            for key, history in self._histories.items()
        ]
        if len(found) == 1:
            return found[0]
        return (next(same) for _, same in groupby(heapq.merge(*found, key=order_of, reverse=backwards), order_of))

    def find(self, publication: float) -> StoredEvent | None:
        """Return the event with this publication id. A random id takes a search, starting with the newest event."""
        if POSITION_MIN <= publication <= ID_MAX:
            index, place = order = order_at(int(publication))
            for stored in self.events((index, place - 1), (index, place + 1)):
                if stored.event.publication == publication:
                    return stored
            ends = [(each.events[0], each.events[-1]) for each in self._histories.values() if each.events]
            if all(oldest.is_numbered and order <= newest.order for oldest, newest in ends):
                return None  # it was dropped
        return next((stored for stored in self.events(backwards=True) if stored.event.publication == publication), None)

    def _filtered(
        self, history: tuple[str, str], match: str, pattern: str, events: Iterator[StoredEvent]
    ) -> Iterator[StoredEvent]:
        """Omit the events of other topics.

        An event of a removed history counts only if a configured history has its topic, as after a change of pattern.
        """
        if match != EXACT and not covers(match, pattern, *history):
            matches = matcher(match, pattern)
            events = (stored for stored in events if matches(stored.event.topic))
        if not self._retention.is_configured(*history):
            is_kept = cache(partial(self._retention.has_history_of, EXACT))
            events = (stored for stored in events if is_kept(stored.event.topic))
        return events
