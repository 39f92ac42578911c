"""Let the rows of a snapshot share their events with tables that are already in memory."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, groupby
from operator import attrgetter
from typing import Any

import msgspec

from wampha.state.event_table import Archive
from wampha.state.history import History
from wampha.state.sections.inboxes import InboxRow
from wampha.state.stored_event import LAST, StoredEvent, order_of
from wampha.state.tables import Tables


def share_events(rows: Sequence[Any], field: str, known: Sequence[Tables]) -> None:
    """Replace each row's event with an equal one from `known`, so that it is in memory once (protocol rule 250)."""
    event_of = attrgetter(field)
    for realm, group in groupby(filter(event_of, rows), attrgetter("realm")):
        same = list(group)
        events = list(map(event_of, same))
        archives = [archive for tables in known if (archive := tables.kept.of(realm))]
        related = _histories_with_any(archives, events)
        queued = known[0].kept.inboxes.get(realm) if isinstance(same[0], InboxRow) else None
        if not (related or queued or any(archive.retained for archive in archives)):
            continue
        for row, stored in zip(same, events, strict=True):
            topic = stored.event.topic
            twins = [queued.events.get(row.number)] if queued else []
            for archive in archives:
                twins += archive.retained.of(topic)
            for history in related:
                if topic in history.topics:
                    twins.append(next(history.events.between((stored.index, stored.place - 1), LAST), None))
            if stored in twins:
                msgspec.structs.force_setattr(row, field, twins[twins.index(stored)])


def _histories_with_any(archives: Sequence[Archive], events: Sequence[StoredEvent]) -> list[History]:
    """Return the histories that may have some of these events."""
    first = min(map(order_of, events))
    histories = chain.from_iterable(archive.histories.values() for archive in archives)
    recent = [history for history in histories if history.events and history.events[-1].order >= first]
    topics = set(map(attrgetter("event.topic"), events)) if recent else set()
    return [history for history in recent if history.topics.keys() & topics]
