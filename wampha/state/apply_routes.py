"""Applies the commands that record which nodes have subscribers for a topic (protocol rules 28, 30)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from wampha.names.uri import MATCHES
from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.changes import RouteAdded, RouteRemoved
from wampha.state.commands import AddRoute, Command, Outcome, Owner, RemoveRoute
from wampha.state.tables import Route

_OK: Final = Outcome.OK


class RouteRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = {AddRoute: self._add, RemoveRoute: self._remove}

    def remove_node(self, owner: Owner) -> None:
        self._remove_owner(owner, self._apply_context.tables.routes_of(owner), 0)

    def _add(self, index: int, add: AddRoute) -> Outcome:
        context, owner = self._apply_context, add.owner
        if (admitted := context.admit(owner, add.number)) is not _OK:
            return admitted
        realm, match, topic = add.realm, add.match, add.topic
        if match not in MATCHES:
            return Outcome.REFUSED
        created, tables = None, context.tables
        route = tables.route(realm, match, topic)
        if route is None:
            created = add.created
            route = Route(context.id_offset + index, realm, match, topic, created, {})
            tables.add_route(route)
        elif owner in route.owners:
            return _OK  # keep the original index: nodes have known the row since that entry
        else:
            context.before_change(route)
        tables.add_route_owner(route, owner, index)
        context.changes.append(RouteAdded(owner, realm, match, topic, route.id, add.session, created))
        return _OK

    def _remove(self, index: int, remove: RemoveRoute) -> Outcome:
        context = self._apply_context
        if (admitted := context.admit(remove.owner, remove.number)) is not Outcome.OK:
            return admitted
        if remove.match not in MATCHES:
            return Outcome.REFUSED
        route = context.tables.route(remove.realm, remove.match, remove.topic)
        if route is not None and remove.owner in route.owners:
            self._remove_owner(remove.owner, (route,), remove.session)
        return Outcome.OK

    def _remove_owner(self, owner: Owner, routes: Sequence[Route], session: int) -> None:
        """Remove the node `owner` from these routes. `session` was their last subscriber, or 0 if the node died."""
        context = self._apply_context
        for route in routes:
            if context.encoders:
                context.before_change(route)
            last, added = len(route.owners) == 1, route.owners[owner]
            context.changes.append(
                RouteRemoved(owner, route.realm, route.match, route.topic, route.id, session, last, added)
            )
        context.tables.remove_route_owner(owner, routes)
