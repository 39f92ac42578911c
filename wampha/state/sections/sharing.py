"""Let the rows of a snapshot share their events with the other stores that have them (protocol rule 250)."""

from __future__ import annotations

from wampha.state.event_table import Archive
from wampha.state.stored_event import Order, StoredEvent, order_of


def share_events(events: list[StoredEvent], archive: Archive | None) -> set[Order]:
    """Replace events with the equal objects of an archive that is being loaded. Return the places of those in the log.

    The archive's histories then keep those events as objects.
    """
    if archive is None:
        return set()
    twins: dict[Order, StoredEvent] = {}
    first = order_of(events[0])
    for history in archive.histories.values():
        if history.events and history.events[-1].order >= first:
            twins.update(history.events.share([each for each in events if each.event.topic in history.topics]))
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
