"""Holds a node's copy of the replicated tables (protocol section 1).

Only the rules that `machine.py` calls may write to them. Dictionaries keep log order, so nodes that applied the same
log have equal tables in the same order, even if they used a snapshot.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

import attrs
import msgspec

from wampha.names.patterns import PatternIndex
from wampha.state.commands import Owner
from wampha.state.cookie_table import Cookies
from wampha.state.event_table import EventTable
from wampha.state.session_table import SessionTable

_Row = TypeVar("_Row")

DEAD_MAX: Final = 200  # dead incarnations to remember; a late `Up` from an older one looks like a new node


class NodeRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The address, release and newest readable log format that an incarnation announced when it joined."""

    address: str  # host:port of its peer listener
    version: str
    reads: int = 1  # the newest command version that the node can read


class Route:
    """A subscription to (realm, match, topic), with the nodes that have subscribers for it."""

    __slots__ = ("created", "id", "match", "owners", "topic")

    def __init__(self, route_id: int, match: str, topic: str, created: int = 0) -> None:
        self.id: Final = route_id  # the subscription id, derived from the log index that created the route
        self.match: Final = match
        self.topic: Final = topic
        self.created: Final = created  # ms since 1970 by the proposer's wall clock
        self.owners: Final[dict[Owner, int]] = {}  # owner -> the log index that added it


class Callee(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A session that has registered a procedure, with its registration options."""

    owner: Owner
    session: int
    index: int  # the log index that added this callee; unique
    concurrency: int = 0  # the limit on concurrent calls; 0 for no limit
    repeatable: bool = False  # a call may be retried at another callee if this one is lost


class Registration(msgspec.Struct, frozen=True, array_like=True, gc=False):
    id: int  # the registration id, derived from the log index that created the row
    match: str
    procedure: str
    policy: str  # the invocation policy, which chooses a callee for each call
    callees: tuple[Callee, ...]  # at least one, in log order
    created: int = 0  # ms since 1970 by the proposer's wall clock

    def callee(self, owner: Owner, session: int) -> Callee | None:
        for callee in self.callees:
            if callee.session == session and callee.owner == owner:
                return callee
        return None


@attrs.define(eq=False, repr=False, kw_only=True)
class Tables:
    term: int = 0
    leader: str = ""
    previous_leader: str = ""
    newest: int = 1  # the newest command version applied; a node must be able to read it to join
    up: dict[Owner, int] = attrs.Factory(dict)  # live incarnation -> the log index of its `Up`
    nodes: dict[Owner, NodeRow] = attrs.Factory(dict)  # the same keys as `up`
    number: dict[Owner, int] = attrs.Factory(dict)  # incarnation -> its last route or callee command (rule 30)
    dead: dict[int, None] = attrs.Factory(dict)  # the last DEAD_MAX dead incarnations, oldest first
    session_table: SessionTable = attrs.Factory(SessionTable)
    routes: dict[str, PatternIndex[Route]] = attrs.Factory(dict)  # by realm; a realm without routes has no entry
    registrations: dict[str, PatternIndex[Registration]] = attrs.Factory(dict)  # by realm; an empty realm has no entry
    kept: EventTable = attrs.Factory(EventTable)
    cookies: Cookies = attrs.Factory(Cookies)
    _places: dict[int, tuple[str, str, str]] = attrs.Factory(dict)  # route or registration id -> (realm, match, URI)

    def readable(self) -> int:
        """Return the newest log format version that all live nodes can read. Newer commands are refused."""
        return min((node.reads for node in self.nodes.values()), default=self.newest)

    def route(self, realm: str, match: str, topic: str) -> Route | None:
        """Look up the subscription for exactly this realm, match policy and topic, without pattern matching."""
        index = self.routes.get(realm)
        return None if index is None else index.get(match, topic)

    def registration(self, realm: str, match: str, procedure: str) -> Registration | None:
        """Look up the registration for exactly this realm, match policy and procedure, without pattern matching."""
        index = self.registrations.get(realm)
        return None if index is None else index.get(match, procedure)

    def routes_in(self, realm: str) -> PatternIndex[Route]:
        """Return the realm's index of routes, creating it if needed."""
        index = self.routes.get(realm)
        if index is None:
            index = self.routes[realm] = PatternIndex()
        return index

    def registrations_in(self, realm: str) -> PatternIndex[Registration]:
        """Return the realm's index of registrations, creating it if needed."""
        index = self.registrations.get(realm)
        if index is None:
            index = self.registrations[realm] = PatternIndex()
        return index

    def subscription(self, realm: str, subscription: int) -> Route | None:
        key = self._places.get(subscription)
        route = self.route(*key) if key is not None and key[0] == realm else None
        return route if route is not None and route.id == subscription else None

    def registered(self, realm: str, registration: int) -> Registration | None:
        key = self._places.get(registration)
        row = self.registration(*key) if key is not None and key[0] == realm else None
        return row if row is not None and row.id == registration else None

    def add_route(self, realm: str, route: Route) -> None:
        """Add a route. Its id, and its (realm, match, topic), must be unused."""
        match, topic = route.match, route.topic
        assert route.id not in self._places, "two rows have the same id"
        self.routes_in(realm).add(match, topic, route)
        self._places[route.id] = (realm, match, topic)

    def add_registration(self, realm: str, row: Registration) -> None:
        """Add a registration. Its id, and its (realm, match, procedure), must be unused."""
        assert row.id not in self._places, "two rows have the same id"
        self.registrations_in(realm).add(row.match, row.procedure, row)
        self._places[row.id] = (realm, row.match, row.procedure)

    def replace_registration(self, realm: str, row: Registration) -> None:
        """Replace the existing registration that has the same id, realm, match policy and procedure."""
        self.registrations[realm].replace(row.match, row.procedure, row)

    def drop_routes(self, realm: str, routes: Iterable[Route]) -> None:
        self._drop(self.routes, realm, ((route.id, route.match, route.topic) for route in routes))

    def drop_registrations(self, realm: str, rows: Iterable[Registration]) -> None:
        self._drop(self.registrations, realm, ((row.id, row.match, row.procedure) for row in rows))

    def _drop(self, by_realm: dict[str, PatternIndex[_Row]], realm: str, rows: Iterable[tuple[int, str, str]]) -> None:
        gone = list(rows)
        for row_id, _, _ in gone:
            del self._places[row_id]
        index = by_realm[realm]
        if len(gone) == 1:  # keeps the index's cached matches for other URIs
            index.remove(*gone[0][1:])
        else:
            index.remove_all((match, uri) for _, match, uri in gone)
        if not index:
            del by_realm[realm]

    def routes_of(self, owner: Owner) -> Iterator[tuple[str, Route]]:
        """Yield (realm, route) for each topic that has subscribers on the node `owner`. This scans all routes."""
        for realm, index in self.routes.items():
            for route in index:
                if owner in route.owners:
                    yield realm, route

    def registrations_of(self, owner: Owner) -> Iterator[tuple[str, Registration, Callee]]:
        """Yield (realm, registration, callee) for each callee on the node `owner`. This scans all registrations."""
        for realm, index in self.registrations.items():
            for registration in index:
                for callee in registration.callees:
                    if callee.owner == owner:
                        yield realm, registration, callee
