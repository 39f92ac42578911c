"""Applies the commands that record which nodes have subscribers for a topic (protocol rules 28, 30)."""

from __future__ import annotations

from collections.abc import Mapping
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
        """Remove the incarnation from all routes. Empty routes are dropped in bulk, because there can be many."""
        context = self._apply_context
        encoders = tuple(context.encoders.values())
        for realm, routes in list(context.tables.routes.items()):
            gone = [route for route in routes if owner in route.owners]
            for route in gone:
                for encoder in encoders:
                    encoder.before_change(route)
            context.changes += [_removed(realm, route, owner, 0) for route in gone]
            context.tables.drop_routes(realm, (route for route in gone if not route.owners))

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
            route = Route(context.id_offset + index, match, topic, created)
            tables.add_route(realm, route)
        elif owner in route.owners:
            return _OK  # keep the original index: nodes have known the row since that entry
        else:
            context.before_change(route)
        route.owners[owner] = index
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
            context.before_change(route)
            context.changes.append(_removed(remove.realm, route, remove.owner, remove.session))
            if not route.owners:
                context.tables.drop_routes(remove.realm, [route])
        return Outcome.OK


def _removed(realm: str, route: Route, owner: Owner, session: int) -> RouteRemoved:
    """Remove `owner` from the route, and return the change that reports it."""
    added = route.owners.pop(owner)
    return RouteRemoved(owner, realm, route.match, route.topic, route.id, session, not route.owners, added)
