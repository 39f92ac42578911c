"""Applies the commands that record which nodes have subscribers for a topic (protocol rules 28, 30)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from heapq import merge
from operator import attrgetter
from sys import intern
from typing import Final

from wampha.names.uri import MATCHES
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import RouteAdded, RouteRemoved, RoutesRemoved
from wampha.state.commands import AddRoute, Command, Incarnation, Outcome, RemoveRoute
from wampha.state.tables import Route

_OK: Final = Outcome.OK


class RouteRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {AddRoute: self._on_add, RemoveRoute: self._on_remove}

    def remove_node(self, owner: Incarnation) -> None:
        context = self._apply_context
        tables = context.tables
        is_own = context.local_name in (None, owner.name)
        removed: dict[str, list[RouteRemoved]] = {realm: [] for realm in tables.watched}
        abandoned = {}
        if not is_own:
            for sole in tables.sole_routes_of(owner):
                if sole.realm in removed:
                    abandoned[sole.realm] = _all_removed(list(sole.routes.values()), owner, sole.owners[owner])
                for encoder in context.encoders.values():
                    encoder.before_clearing(sole.owners)
                context.unreported += len(sole.routes)
                tables.abandon_routes(owner, sole.realm)
        routes = tables.routes_of(owner)
        for route in routes:
            if route.realm in abandoned:
                removed[route.realm].append(_removed(route, owner, 0))
            elif context.reports(owner, route.realm):
                context.changes.append(_removed(route, owner, 0))
        context.unreported += sum(map(len, removed.values()))
        for realm, changes in abandoned.items():
            in_order = merge(changes, removed[realm], key=attrgetter("subscription"))
            context.changes.append(RoutesRemoved(owner, realm, iter(in_order)))
        if context.encoders:
            for route in routes:
                context.before_change(route)
        context.tables.remove_route_owner(owner, routes)
        context.tables.forget_routes(owner)

    def _on_add(self, index: int, add: AddRoute) -> Outcome:
        context = self._apply_context
        if (admitted := context.admit(add.owner, add.number)) is not _OK:
            return admitted
        if add.match not in MATCHES:
            return Outcome.REFUSED
        self.add(index, add, context.reports(add.owner, add.realm))
        return _OK

    def _on_remove(self, index: int, remove: RemoveRoute) -> Outcome:
        context = self._apply_context
        if (admitted := context.admit(remove.owner, remove.number)) is not _OK:
            return admitted
        if remove.match not in MATCHES:
            return Outcome.REFUSED
        self.remove(remove, context.reports(remove.owner, remove.realm))
        return _OK

    def add(self, index: int, add: AddRoute, report: bool) -> int:
        """Record that the node `add.owner` has a subscriber for a topic, and return the subscription id.

        The caller must have validated the command. With `report`, also add a `RouteAdded` to the pending changes.
        """
        context = self._apply_context
        owner = add.owner
        created = None
        tables = context.tables
        route = tables.route(add.realm, add.match, add.topic)
        if route is None:
            created = add.created
            route = Route(context.id_offset + index, add.realm, intern(add.match), add.topic, created, {})
            tables.add_route(route, owner, index)
        elif owner in route.owners:
            return route.id  # keep the original index: nodes have known the row since that entry
        else:
            context.before_change(route)
            tables.add_route_owner(route, owner, index)
        if report:
            context.changes.append(RouteAdded(owner, add.realm, add.match, add.topic, route.id, add.session, created))
        return route.id

    def remove(self, remove: RemoveRoute, report: bool) -> None:
        """Record that the node `remove.owner` has lost its last subscriber for a topic.

        The caller must have validated the command. With `report`, also add a `RouteRemoved` to the pending changes.
        """
        context = self._apply_context
        owner = remove.owner
        route = context.tables.route(remove.realm, remove.match, remove.topic)
        if route is not None and owner in route.owners:
            if context.encoders:
                context.before_change(route)
            if report:
                context.changes.append(_removed(route, owner, remove.session))
            context.tables.remove_route_owner(owner, (route,))


def _all_removed(routes: list[Route], owner: Incarnation, place: int) -> Iterator[RouteRemoved]:
    """Yield the changes for a dead node's `SoleRoutes`, oldest first. Each route is freed when its turn comes."""
    routes.sort(key=attrgetter("id"), reverse=True)
    while routes:
        route = routes.pop()
        yield RouteRemoved(owner, route.realm, route.match, route.topic, route.id, 0, True, route.id + place)


def _removed(route: Route, owner: Incarnation, session: int) -> RouteRemoved:
    """Build the change that says the node `owner` no longer subscribes to `route`. Call this before removing it.

    `session` was that node's last subscriber, or 0 if the node died.
    """
    last = len(route.owners) == 1
    added = route.id + route.owners[owner]
    return RouteRemoved(owner, route.realm, route.match, route.topic, route.id, session, last, added)
