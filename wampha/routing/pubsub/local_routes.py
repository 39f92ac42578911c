"""Add and remove the routes of a standalone node directly, without the reconciler (`Rows`).

A *route* is the table row that says that a node has subscribers for a topic. A standalone ledger applies each command
at once and loses none, and there is no other node to wait for. So SUBSCRIBED can be sent as soon as the route is in the
table (protocol rule 22). The reconciler would make SUBSCRIBE about 50 % more expensive.

`Rows` does not know these routes. `Subscriptions.on_clustered` passes them on if the node becomes a cluster member.
"""

from __future__ import annotations

from typing import Final, Protocol, cast

from wampha.routing.ports import Ledger, Ports
from wampha.routing.proposals.reconciler import RowKey, Rows, Want, Watcher
from wampha.state.commands import AddRoute, RemoveRoute


class StandaloneLedger(Ledger, Protocol):
    """The ledger of a standalone node (`Ports.standalone`), which adds and removes routes synchronously.

    These commands need no sequence number, since nothing can reorder them.
    """

    def add_route(self, add: AddRoute) -> int:
        """Record at once that this node has subscribers for a topic, and return the subscription id.

        Return 0 if the node no longer serves clients.
        """

    def remove_route(self, remove: RemoveRoute) -> None: ...


class LocalRoutes:
    """A faster replacement for `Rows` on a standalone node: it writes subscribed topics straight to the table."""

    def __init__(self, ports: Ports, rows: Rows) -> None:
        self._ledger: Final = cast(StandaloneLedger, ports.ledger)
        self._clock: Final = ports.clock
        self._counts: Final = ports.counters.values
        self._rows: Final = rows
        rows.ignore_routes()

    def want(self, key: RowKey, _: Want, watcher: Watcher, session: int) -> None:
        """Add the topic to the route table unless it is there, and pass its subscription id to `watcher.confirmed`.

        The watcher is not called if the node no longer serves clients.
        """
        self._counts["proposals"] += 1
        add = AddRoute(self._ledger.incarnation, 0, key.realm, key.match, key.uri, session, self._clock.wall_ms())
        if route_id := self._ledger.add_route(add):
            watcher.confirmed(route_id)

    def withdraw(self, key: RowKey, session: int) -> None:
        """Remove the topic from the route table, and run the `Rows.after_removals` callbacks that waited for that."""
        self._counts["proposals"] += 1
        self._ledger.remove_route(RemoveRoute(self._ledger.incarnation, 0, key.realm, key.match, key.uri, session))
        self._rows.removal_done(key)

    def confirmed_id(self, key: RowKey) -> int:
        """Return the subscription id of the topic or pattern `key`, or 0 if the route table lacks it."""
        route = self._ledger.tables.route(key.realm, key.match, key.uri)
        return 0 if route is None else route.id
