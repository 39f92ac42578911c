"""Holds a realm's routes. The routes of a dead node vanish at once, and are removed later (protocol rule 28)."""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import Final

import msgspec

from wampha.names.patterns import PatternIndex
from wampha.state.commands import Owner

_STEP_ROUTES: Final = 300  # removed per step, in about 0.5 ms
_OWNERS: Final = attrgetter("owners")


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
    owners: dict[Owner, int]  # owner -> the log index that added it, minus `id`; see `SoleRoutes`


class SoleRoutes(msgspec.Struct, eq=False, gc=False):
    """The routes in one realm that only their creator has ever had. They share one realm name and one `owners`."""

    realm: str
    owners: dict[Owner, int]
    routes: dict[int, Route]  # by id


class RouteIndex(PatternIndex[Route]):
    """A realm's routes. Its readers never see a route without owners."""

    __slots__ = ()

    def __iter__(self) -> Iterator[Route]:
        routes = super().__iter__()
        return routes if self.size == sum(map(len, self._tables.values())) else filter(_OWNERS, routes)

    def get(self, match: str, uri: str) -> Route | None:
        route = self._tables[match].get(uri)
        if route is None or route.owners:
            return route
        self.remove(match, uri)
        self.size += 1  # `abandon` has subtracted it
        return None

    def _search(self, uri: str) -> Iterator[Route]:
        return filter(_OWNERS, PatternIndex._search(self, uri))

    def abandon(self, sole: SoleRoutes) -> Iterator[None]:
        """Hide these routes in constant time. Return the steps that remove them."""
        sole.owners.clear()
        self._cache.clear()
        self.size -= len(sole.routes)
        return self._sweeping(sole.routes)

    def _sweeping(self, routes: dict[int, Route]) -> Iterator[None]:
        while routes:
            _, route = routes.popitem()
            self.get(route.match, route.topic)
            if not len(routes) % _STEP_ROUTES:
                yield
