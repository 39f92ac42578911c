"""Find out if a crashed node's own subscribers would miss the events of its death (protocol rule 464)."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from wampha.routing.meta.cluster import ON_NODE_DOWN
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables


def would_be_missed(tables: Tables, dead: Incarnation, absent: Collection[Incarnation]) -> bool:
    """Return True if one of the `absent` members has a subscriber for an event that the death of `dead` publishes."""
    for realm, topic in _topics(tables, dead):
        routes = tables.routes.get(realm)
        if routes is not None and any(member in route.owners for route in routes.match(topic) for member in absent):
            return True
    return False


def _topics(tables: Tables, dead: Incarnation) -> Iterator[tuple[str, str]]:
    """Yield the realm and topic of each event that a subscriber can get after its failover."""
    for realm in tables.routes:
        yield realm, ON_NODE_DOWN
    sessions = tables.session_table
    for session in sessions.owned(dead).values():
        for testament in sessions.testaments(session.id).all():
            yield session.realm, testament.topic
