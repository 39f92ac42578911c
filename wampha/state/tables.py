"""Holds a node's copy of the replicated tables (protocol section 1).

In a running cluster, only the command handlers that `machine.py` calls may write to them. Dictionaries keep log order,
so nodes that applied the same log have equal tables in the same order, even if they used a snapshot. Only a very large
`RouteIndex` must restore that order for a snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final

import attrs
import msgspec

from wampha.names.patterns import PatternIndex, overlap
from wampha.names.uri import PREFIX
from wampha.state.commands import Incarnation
from wampha.state.cookie_table import Cookies
from wampha.state.disposal import DISPOSAL
from wampha.state.event_table import EventTable
from wampha.state.route_index import WHOLE_MAX, RouteIndex, SoleRoutes
from wampha.state.route_index import Route as Route  # noqa: PLC0414 - exported with the other rows
from wampha.state.session_table import SessionTable
from wampha.state.vacancies import Vacancies

_META_PREFIXES: Final = ("wamp.subscription.", "wamp.registration.")
META_INITIALS: Final = ("w", ".", "")  # only a topic or pattern with such a first character can match those
_NO_OWNERS: Final[dict[Incarnation, int]] = {}
DEAD_MAX: Final = 200  # dead incarnations to remember; a late `Up` from an older one looks like a new node


class NodeRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The address, release and newest readable log format that a node announced when it joined the cluster."""

    address: str  # host:port of its peer listener
    version: str
    reads: int = 1  # the newest command version that the node can read


class Callee(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A session that has registered a procedure, with its registration options."""

    owner: Incarnation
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

    def callee(self, owner: Incarnation, session: int) -> Callee | None:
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
    up: dict[Incarnation, int] = attrs.Factory(dict)  # live incarnation -> the log index of its `Up`
    nodes: dict[Incarnation, NodeRow] = attrs.Factory(dict)  # the same keys as `up`
    number: dict[Incarnation, int] = attrs.Factory(dict)  # incarnation -> its last route or callee command (rule 30)
    dead: dict[int, None] = attrs.Factory(dict)  # the last DEAD_MAX dead incarnations, oldest first
    session_table: SessionTable = attrs.Factory(SessionTable)
    routes: dict[str, RouteIndex] = attrs.Factory(dict)  # by realm; a realm without routes has no entry
    registrations: dict[str, PatternIndex[Registration]] = attrs.Factory(dict)  # by realm; an empty realm has no entry
    kept: EventTable = attrs.Factory(EventTable)
    cookies: Cookies = attrs.Factory(Cookies)
    vacancies: Vacancies = attrs.Factory(Vacancies)  # not replicated; routing may change it
    older_voters: dict[str, int] = attrs.Factory(dict)  # not replicated: voter, also if absent -> `NodeRow.reads`
    # Realm -> ids of its routes for meta events of subscriptions or registrations. Other realms have no entry.
    watched: dict[str, set[int]] = attrs.Factory(dict)
    _places: dict[int, tuple[str, str, str]] = attrs.Factory(dict)  # registration id -> (realm, match, procedure)
    # Indexes by incarnation, so that removing a dead node's rows does not scan the rows of all nodes.
    _sole_routes: dict[Incarnation, dict[str, SoleRoutes]] = attrs.Factory(lambda: defaultdict(dict))  # by realm
    _owned_routes: dict[Incarnation, dict[int, Route]] = attrs.Factory(lambda: defaultdict(dict))  # all others, by id
    # log index -> registration
    _owned_callees: dict[Incarnation, dict[int, int]] = attrs.Factory(lambda: defaultdict(dict))

    def readable(self) -> int:
        """Return the newest log format version that a feature may use. It leaves an absent voter able to return."""
        return min((self.readable_by_members(), *self.older_voters.values()))

    def readable_by_members(self) -> int:
        """Return the newest log format version that all live nodes can read. Newer commands are refused."""
        return min((node.reads for node in self.nodes.values()), default=self.newest)

    def is_dead(self, incarnation: Incarnation) -> bool:
        """Return True if the log has ended this incarnation. One that is only missing in `up` may be new (rule 29)."""
        return incarnation.id in self.dead

    def route(self, realm: str, match: str, topic: str) -> Route | None:
        """Look up the subscription for exactly this realm, match policy and topic, without pattern matching."""
        index = self.routes.get(realm)
        return None if index is None else index.get(match, topic)

    def registration(self, realm: str, match: str, procedure: str) -> Registration | None:
        """Look up the registration for exactly this realm, match policy and procedure, without pattern matching."""
        index = self.registrations.get(realm)
        return None if index is None else index.get(match, procedure)

    def registrations_in(self, realm: str) -> PatternIndex[Registration]:
        """Return the realm's index of registrations, creating it if needed."""
        index = self.registrations.get(realm)
        if index is None:
            index = self.registrations[realm] = PatternIndex()
        return index

    def subscription(self, realm: str, subscription: int) -> Route | None:
        """Return the realm's route with this subscription id, or None.

        This searches two dictionaries per node. A single dictionary of all routes would block the event loop for too
        long when it is resized.
        """
        sole = (realms[realm].routes for realms in self._sole_routes.values() if realm in realms)
        found = (each[subscription] for each in (*sole, *self._owned_routes.values()) if subscription in each)
        route = next(found, None)
        return route if route is not None and route.realm == realm else None

    def registered(self, realm: str, registration: int) -> Registration | None:
        key = self._places.get(registration)
        return self.registration(*key) if key is not None and key[0] == realm else None

    def routes_of(self, owner: Incarnation) -> list[Route]:
        """Return the routes that have subscribers on the node `owner`, oldest first."""
        sole = (route for each in self.sole_routes_of(owner) for route in each.routes.values())
        return sorted((*sole, *self._owned_routes.get(owner, {}).values()), key=attrgetter("id"))

    def sole_routes_of(self, owner: Incarnation) -> list[SoleRoutes]:
        return list(self._sole_routes.get(owner, {}).values())

    def registrations_of(self, owner: Incarnation) -> Iterator[tuple[str, Registration]]:
        """Yield (realm, registration) for the registrations that have a callee on the node `owner`, oldest first."""
        for registration_id in sorted(set(self._owned_callees.get(owner, {}).values())):
            if registration_id not in self._places:
                continue  # it has ended while the caller paused
            realm, match, procedure = self._places[registration_id]
            registration = self.registration(realm, match, procedure)
            assert registration is not None, "an indexed callee has a registration"
            yield realm, registration

    # ---- changing routes

    def add_route(self, route: Route, owner: Incarnation, index: int) -> None:
        """Add a route with the node that the log entry `index` gave it. Its id and pattern must be unused."""
        realms = self._sole_routes[owner]
        place = index - route.id
        sole = realms.get(route.realm)
        if sole is None:
            sole = realms[route.realm] = SoleRoutes(route.realm, {owner: place}, {})
        elif place < sole.owners[owner]:  # a snapshot began with routes that this node has not created
            for each in list(sole.routes.values()):
                self._separate(each)
            self.add_route(route, owner, index)
            return
        assert route.id not in sole.routes and route.id not in self._owned_routes[owner], "two rows have the same id"
        if place == sole.owners[owner]:
            route.realm = sole.realm
            route.owners = sole.owners
            sole.routes[route.id] = route
        else:
            self.add_route_owner(route, owner, index)
        routes = self.routes.get(route.realm)
        if routes is None:
            routes = self.routes[route.realm] = RouteIndex()
        routes.add(route.match, route.topic, route)
        if routes.size >= WHOLE_MAX:
            routes.divide(route.match)
        if route.topic[:1] in META_INITIALS and _is_meta_route(route):
            self.watched.setdefault(route.realm, set()).add(route.id)

    def add_route_owner(self, route: Route, owner: Incarnation, index: int) -> None:
        """Record that the log entry at `index` added the node `owner` to the route."""
        if len(route.owners) == 1:
            self._separate(route)
        owned = self._owned_routes[owner]
        assert route.id not in owned, "two rows have the same id"
        route.owners[owner] = index - route.id
        owned[route.id] = route

    def _separate(self, route: Route) -> None:
        """Give a route that has one node its own `owners`, unless it has that."""
        (owner,) = route.owners
        if route.id not in (owned := self._owned_routes[owner]):
            self._remove_sole(owner, route)
            route.owners = dict(route.owners)
            owned[route.id] = route

    def _remove_sole(self, owner: Incarnation, route: Route) -> None:
        realms = self._sole_routes[owner]
        routes = realms[route.realm].routes
        del routes[route.id]
        if not routes:
            del realms[route.realm]

    def remove_route_owner(self, owner: Incarnation, routes: Sequence[Route]) -> None:
        """Remove the node `owner` from these routes, and delete the routes that no other node has."""
        owned = self._owned_routes[owner]
        for route in routes:
            if owned.pop(route.id, None) is None:
                self._remove_sole(owner, route)
            if len(route.owners) > 1:
                del route.owners[owner]
            else:
                route.owners = _NO_OWNERS
                index = self.routes[route.realm]
                index.remove(route.match, route.topic)
                if not index.size:
                    del self.routes[route.realm]
                if route.realm in self.watched:
                    self._unwatch(route)

    def abandon_routes(self, owner: Incarnation, realm: str) -> None:
        """Delete a dead node's `SoleRoutes` without visiting them."""
        index = self.routes[realm]
        sole = self._sole_routes[owner].pop(realm)
        for watching in sole.routes.keys() & self.watched.get(realm, ()):
            self._unwatch(sole.routes[watching])
        DISPOSAL.run(index.abandon(sole))
        if not index.size:
            del self.routes[realm]

    def forget_routes(self, owner: Incarnation) -> None:
        """Drop the indexes of a dead node that has no routes left."""
        self._owned_routes.pop(owner, None)
        self._sole_routes.pop(owner, None)

    def _unwatch(self, route: Route) -> None:
        self.watched[route.realm].discard(route.id)
        if not self.watched[route.realm]:
            del self.watched[route.realm]

    # ---- changing registrations

    def add_registration(self, realm: str, row: Registration) -> None:
        """Add a registration. Its id, and its (realm, match, procedure), must be unused."""
        assert row.id not in self._places, "two rows have the same id"
        self.registrations_in(realm).add(row.match, row.procedure, row)
        self._places[row.id] = (realm, row.match, row.procedure)
        for callee in row.callees:
            self._owned_callees[callee.owner][callee.index] = row.id

    def change_callees(
        self, realm: str, row: Registration, *, removed: Sequence[Callee] = (), added: Callee | None = None
    ) -> None:
        """Replace a registration with a copy that lacks the callees `removed`, and has `added` as its last callee."""
        callees = row.callees
        if removed:
            indexes = {callee.index for callee in removed}
            callees = tuple(callee for callee in callees if callee.index not in indexes)
            self._unindex(removed)
        if added is not None:
            callees += (added,)
            self._owned_callees[added.owner][added.index] = row.id
        self.registrations[realm].replace(row.match, row.procedure, msgspec.structs.replace(row, callees=callees))

    def drop_registrations(self, realm: str, rows: Sequence[Registration]) -> None:
        for row in rows:
            del self._places[row.id]
            self._unindex(row.callees)
            self.registrations[realm].remove(row.match, row.procedure)
        if not self.registrations[realm].size:
            del self.registrations[realm]

    def _unindex(self, callees: Iterable[Callee]) -> None:
        for callee in callees:
            owned = self._owned_callees[callee.owner]
            del owned[callee.index]
            if not owned:
                del self._owned_callees[callee.owner]


def _is_meta_route(route: Route) -> bool:
    """Return True if the route can match a meta topic of subscriptions or registrations."""
    return any(overlap(route.match, route.topic, PREFIX, prefix) for prefix in _META_PREFIXES)
