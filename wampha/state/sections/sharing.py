"""Let the rows of a snapshot share their events with the other stores that have them (protocol rule 250)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import compress
from operator import attrgetter
from typing import Final

from wampha.state.event_table import Archive
from wampha.state.history import History
from wampha.state.stored_event import Order, StoredEvent, order_of

_topic_of: Final = attrgetter("event.topic")


def with_common_topics(histories: Collection[History], events: Iterable[StoredEvent]) -> list[History]:
    """Return the histories that have the topic of one of these events. A realm may have a thousand others."""
    topics = set(map(_topic_of, events)) if histories else set()
    return [history for history in histories if not history.topics.keys().isdisjoint(topics)]


def share_events(events: list[StoredEvent], archive: Archive, histories: Collection[History]) -> set[Order]:
    """Replace events with the equal objects of an archive that is being loaded. Return the places of those in the log.

    `histories` are those of the archive that may have some. They then keep those events as objects.
    """
    twins: dict[Order, StoredEvent] = {}
    first = order_of(events[0])
    related = with_common_topics(histories, events)
    topics = list(map(_topic_of, events)) if related else []
    for history in related:
        if history.events[-1].order >= first:
            candidates = compress(events, map(history.topics.__contains__, topics))
            twins.update(history.events.share(list(candidates)))
    if archive.retained:
        for stored in events:
            if (twin := retained_twin(stored, archive)) is not stored:
                twins[stored.order] = twin
    if twins:
        events[:] = map(twins.get, map(order_of, events), events)
    return set(twins)


def retained_twin(stored: StoredEvent, archive: Archive) -> StoredEvent:
    """Return an archive's retained event that equals `stored`, or else `stored` itself."""
    for retained in archive.retained.of(stored.event.topic):
        if retained == stored:
            return retained
    return stored
