"""Recover the stored events of log entries that a snapshot has replaced (protocol rule 106).

A node that lags too far gets the tables instead of the entries. It delivers the events that those tables still have.
The others are lost for its subscribers, who must learn that.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from wampha.names.patterns import overlap
from wampha.routing.realms.realm import Realm
from wampha.routing.sessions.session import Session
from wampha.state.apply_events import FROM_LOG_SINCE
from wampha.state.commands import KEYS_SINCE
from wampha.state.event_table import Archive
from wampha.state.stored_event import LAST, PLACES, Order, StoredEvent, position_at
from wampha.state.tables import Tables


def may_have_skipped(former: Tables, tables: Tables, after: int) -> bool:
    """Return True if a node may have stored events after the log index `after`. `tables` replace `former`."""
    has_new = any(handled.index > after for handled in tables.kept.handled.values())
    if tables.newest >= KEYS_SINCE:  # a report may have retained testaments
        has_new = has_new or any(report.index > after for report in tables.session_table.reports().values())
    return has_new or (bool(tables.kept.archives) and not tables.dead.keys() <= former.dead.keys())


def from_log_before(former: Tables, tables: Tables) -> float:
    """Return the index before which the skipped entries are known to be delivered from the log (protocol rule 100).

    Later events were or may have been forwarded instead. Delivering them again could double them.
    """
    if former.newest >= FROM_LOG_SINCE:
        return math.inf
    new_members = {owner.incarnation for owner, node in former.nodes.items() if node.reads >= FROM_LOG_SINCE}
    if not tables.dead.keys() - former.dead.keys() <= new_members:  # a node of an older release may have left
        return 0
    older = (owner for owner, node in tables.nodes.items() if node.reads < FROM_LOG_SINCE)
    return min((tables.up[owner] for owner in older), default=math.inf)


def still_stored(archive: Archive, after: int, before: float) -> Iterator[StoredEvent]:
    """Yield the realm's events between two log indexes, and all numbered ones after the first, each once."""
    found: dict[Order, StoredEvent] = {}
    for history in archive.histories.values():
        found.update((stored.order, stored) for stored in history.events.between((after, PLACES), LAST))
    found.update((stored.order, stored) for stored in archive.retained.stored_after(after))
    return (stored for stored in found.values() if stored.index < before or stored.is_numbered)


def missing_ordered(realm: Realm, tables: Tables, after: int) -> Iterator[Session]:
    """Yield the subscribers whose ordered history has lost a matching event after the index `after`.

    A session may appear repeatedly.
    """
    archive, position = tables.kept.of(realm.name), position_at(after)
    for ring in realm.retention.ordered:
        history = None if archive is None else archive.histories.get((ring.match, ring.topic))
        losses = None if history is None else history.losses
        if (tables.kept.ordering.floor if losses is None else losses.newest) <= position:
            continue
        for subscription in realm.subscriptions.by_id.values():
            match, topic = subscription.key.match, subscription.key.uri
            if overlap(ring.match, ring.topic, match, topic) and (
                losses is None or losses.any_after(position, match, topic)
            ):
                yield from subscription.members
