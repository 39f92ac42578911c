"""Find out if a crashed node's own subscribers would miss the events of its death (protocol rule 464)."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from wampha.routing.meta.cluster import ON_NODE_DOWN
from wampha.state.commands import Incarnation
from wampha.state.tables import Tables


def would_be_missed(tables: Tables, dead: Incarnation, absent: Collection[Incarnation]) -> bool:
    """Return True if one of the `absent` members has a subscriber for an event that the death of `dead` publishes."""
    return any(search(tables, dead, absent))


def search(tables: Tables, dead: Incarnation, absent: Collection[Incarnation]) -> Iterator[bool]:
    """Yield the result of each step of `would_be_missed`. The tables may change between the steps."""
    for realm in list(tables.routes):
        yield _has_subscriber(tables, realm, ON_NODE_DOWN, absent)
    sessions = tables.session_table
    for session in list(sessions.owned(dead).values()):
        testaments = sessions.testaments(session.id).all()
        yield any(_has_subscriber(tables, session.realm, each.topic, absent) for each in testaments)


def _has_subscriber(tables: Tables, realm: str, topic: str, members: Collection[Incarnation]) -> bool:
    routes = tables.routes.get(realm)
    return routes is not None and any(member in route.owners for route in routes.match(topic) for member in members)
