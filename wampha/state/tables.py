"""Holds a node's copy of the replicated tables (protocol section 1).

In a running cluster, only the command handlers that `machine.py` calls may write to them. Dictionaries keep log order,
so nodes that applied the same log have equal tables in the same order, even if they used a snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs
import msgspec

from wampha.names.patterns import PatternIndex, overlap
from wampha.names.uri import PREFIX
from wampha.state.commands import Owner
from wampha.state.cookie_table import Cookies
from wampha.state.event_table import EventTable
from wampha.state.session_table import SessionTable
from wampha.state.vacancies import Vacancies

_META_PREFIXES: Final = ("wamp.subscription.", "wamp.registration.")
META_INITIALS: Final = ("w", ".", "")  # only a topic or pattern with such a first character can match those
DEAD_MAX: Final = 200  # dead incarnations to remember; a late `Up` from an older one looks like a new node


class NodeRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The address, release and newest readable log format that a node announced when it joined the cluster."""

    address: str  # host:port of its peer listener
    version: str
    reads: int = 1  # the newest command version that the node can read


class Route(msgspec.Struct, eq=False, gc=False):
    """A subscription to (realm, match, topic), with the nodes that have subscribers for it.

    Python's garbage collector does not track routes, or dictionaries that hold only routes. Scanning a million of them
    would block the node for 0.3 s.
    """

    id: int  # the subscription id, derived from the log index that created the route
    realm: str
    match: str
    topic: str
    created: int  # ms since 1970 by the proposer's wall clock
    owners: dict[Owner, int]  # owner -> the log index that added it; only `Tables` changes it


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
    vacancies: Vacancies = attrs.Factory(Vacancies)  # not replicated; routing may change it
    # Realm -> ids of its routes for meta events of subscriptions or registrations. Other realms have no entry.
    watched: dict[str, set[int]] = attrs.Factory(dict)
    _places: dict[int, tuple[str, str, str]] = attrs.Factory(dict)  # registration id -> (realm, match, procedure)
    # Indexes by incarnation, so that removing a dead node's rows does not scan the rows of all nodes.
    _owned_routes: dict[Owner, dict[int, Route]] = attrs.Factory(lambda: defaultdict(dict))  # by id
    _owned_callees: dict[Owner, dict[int, int]] = attrs.Factory(lambda: defaultdict(dict))  # log index -> registration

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

    def registrations_in(self, realm: str) -> PatternIndex[Registration]:
        """Return the realm's index of registrations, creating it if needed."""
        index = self.registrations.get(realm)
        if index is None:
            index = self.registrations[realm] = PatternIndex()
        return index

    def subscription(self, realm: str, subscription: int) -> Route | None:
        """Return the realm's route with this subscription id, or None.

        This searches one dictionary per node. A single dictionary of all routes would block the event loop for too long
        when it is resized.
        """
        route = next((owned[subscription] for owned in self._owned_routes.values() if subscription in owned), None)
        return route if route is not None and route.realm == realm else None

    def registered(self, realm: str, registration: int) -> Registration | None:
        key = self._places.get(registration)
        return self.registration(*key) if key is not None and key[0] == realm else None

    def routes_of(self, owner: Owner) -> list[Route]:
        """Return the routes that have subscribers on the node `owner`, oldest first."""
        routes = self._owned_routes.get(owner, {})
        return [routes[route_id] for route_id in sorted(routes)]

    def registrations_of(self, owner: Owner) -> Iterator[tuple[str, Registration]]:
        """Yield (realm, registration) for the registrations that have a callee on the node `owner`, oldest first."""
        for registration_id in sorted(set(self._owned_callees.get(owner, {}).values())):
            realm, match, procedure = self._places[registration_id]
            registration = self.registration(realm, match, procedure)
            assert registration is not None, "an indexed callee has a registration"
            yield realm, registration

    # ---- changing routes

    def add_route(self, route: Route) -> None:
        """Add a route (a subscription) that lists no nodes yet. Its id and (realm, match, topic) must be unused."""
        if route.realm not in self.routes:
            self.routes[route.realm] = PatternIndex()
        self.routes[route.realm].add(route.match, route.topic, route)
        if route.topic[:1] in META_INITIALS and _is_meta_route(route):
            self.watched.setdefault(route.realm, set()).add(route.id)

    def add_route_owner(self, route: Route, owner: Owner, index: int) -> None:
        """Record that the log entry at `index` added the node `owner` to the route."""
        owned = self._owned_routes[owner]
        assert route.id not in owned, "two rows have the same id"
        route.owners[owner] = index
        owned[route.id] = route

    def remove_route_owner(self, owner: Owner, routes: Sequence[Route]) -> None:
        """Remove the node `owner` from these routes, and delete the routes that no other node has."""
        owned = self._owned_routes[owner]
        for route in routes:
            del owned[route.id]
            if len(route.owners) > 1:
                del route.owners[owner]
            else:
                route.owners.clear()  # faster than hashing and comparing the owner
                index = self.routes[route.realm]
                index.remove(route.match, route.topic)
                if not index.size:
                    del self.routes[route.realm]
                if route.realm in self.watched:
                    self._unwatch(route)
        if not owned:
            del self._owned_routes[owner]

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
