"""Add and remove the routes of a standalone node, without the reconciler.

A standalone ledger applies each command at once and loses none, and no other node must learn of it. So a route is
confirmed as soon as it is in the table (protocol rule 22). The reconciler would add half to the cost of SUBSCRIBE.

`Rows` does not know these routes. `Subscriptions.on_clustered` passes them on if the node becomes a cluster member.
"""

from __future__ import annotations

from typing import Final, Protocol, cast

from wampha.routing.ports import Ledger, Ports
from wampha.routing.reconciler import RowKey, Rows, Want, Watcher
from wampha.state.commands import AddRoute, RemoveRoute


class StandaloneLedger(Ledger, Protocol):
    """The ledger if `Ports.standalone` is set. Its route commands need no number, since they stay in order."""

    def add_route(self, add: AddRoute) -> int:
        """Apply the command, and return the subscription id. Return 0 if the node no longer serves."""

    def remove_route(self, remove: RemoveRoute) -> None: ...


class LocalRoutes:
    """The methods of `Rows` that `Subscriptions` uses for routes."""

    def __init__(self, ports: Ports, rows: Rows) -> None:
        self._ledger: Final = cast(StandaloneLedger, ports.ledger)
        self._clock: Final = ports.clock
        self._counts: Final = ports.counters.values
        self._rows: Final = rows
        rows.ignore_routes()

    def want(self, key: RowKey, _: Want, watcher: Watcher, session: int) -> None:
        """Add the route unless it exists, and call `watcher.confirmed`."""
        self._counts["proposals"] += 1
        add = AddRoute(self._ledger.owner, 0, key.realm, key.match, key.uri, session, self._clock.wall_ms())
        if route_id := self._ledger.add_route(add):
            watcher.confirmed(route_id)

    def withdraw(self, key: RowKey, session: int) -> None:
        """Remove the route, and run the reads that wait for its removal."""
        self._counts["proposals"] += 1
        self._ledger.remove_route(RemoveRoute(self._ledger.owner, 0, key.realm, key.match, key.uri, session))
        self._rows.removal_done(key)

    def confirmed_id(self, key: RowKey) -> int:
        """Return the route's id, or 0 if there is no such route."""
        route = self._ledger.tables.route(key.realm, key.match, key.uri)
        return 0 if route is None else route.id
