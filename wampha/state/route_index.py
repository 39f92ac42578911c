"""Holds a realm's routes. The routes of a dead node vanish at once, and are removed later (protocol rule 28)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain
from operator import attrgetter
from typing import Any, Final, cast

import msgspec

from wampha.names.patterns import PatternIndex
from wampha.state.commands import Incarnation

_STEP_ROUTES: Final = 300  # removed per step, in about 0.5 ms
WHOLE_MAX: Final = 600_000  # routes in one dictionary; Python takes about 40 ms to resize it
_IDS: Final = 1 << 53  # the range of WAMP ids
_OWNERS: Final = attrgetter("owners")


class Route(msgspec.Struct, eq=False, gc=False):
    """A subscription to (realm, match, topic), with the nodes that have subscribers for it.

    Python's garbage collector does not track routes. Scanning a million of them would block the node for 0.3 s.
    """

    id: int  # the subscription id, derived from the log index that created the route
    realm: str
    match: str
    topic: str
    created: int  # ms since 1970 by the proposer's wall clock
    owners: dict[Incarnation, int]  # owner -> the log index that added it, minus `id`; see `SoleRoutes`


class SoleRoutes(msgspec.Struct, eq=False, gc=False):
    """The routes in one realm that only their creator has ever had. They share one realm name and one `owners`."""

    realm: str
    owners: dict[Incarnation, int]
    routes: dict[int, Route]  # by id


class _Shards:
    """A dictionary of routes that has become too large to resize. New topics go into 32 others, by their hash."""

    __slots__ = ("_first", "_newest", "_parts")

    def __init__(self, first: dict[str, Route]) -> None:
        self._first: Final = first
        self._parts: Final[list[dict[str, Route]]] = [{} for _ in range(32)]
        self._newest = next(reversed(first.values())).id  # of the route that was added last

    def __len__(self) -> int:
        return sum(map(len, self._parts), len(self._first))

    def __contains__(self, topic: str) -> bool:
        return topic in self._parts[hash(topic) & 31] or topic in self._first

    def __setitem__(self, topic: str, route: Route) -> None:
        """Add the route of a new topic."""
        self._parts[hash(topic) & 31][topic] = route
        self._newest = route.id

    def __delitem__(self, topic: str) -> None:
        if self._parts[hash(topic) & 31].pop(topic, None) is None:
            del self._first[topic]

    def get(self, topic: str) -> Route | None:
        return self._parts[hash(topic) & 31].get(topic) or self._first.get(topic)

    def parts(self) -> list[dict[str, Route]]:
        return [self._first, *self._parts]

    def merged(self, copies: Iterable[list[Route]]) -> Iterator[Route]:
        """Merge copies of the parts in log order. Ids above the newest one date from before a hand-over."""
        oldest = self._newest + 1
        return iter(merge(*copies, key=lambda route: (route.id - oldest) % _IDS))

    def values(self) -> Iterator[Route]:
        return chain.from_iterable(map(dict.values, self.parts()))


class RouteIndex(PatternIndex[Route]):
    """A realm's routes. Its readers never see a route without owners. Only `in_order` has a fixed order."""

    __slots__ = ()

    def divide(self, match: str) -> None:
        """Stop the growth of the dictionary for this match policy, if it is too large."""
        table = self._tables[match]
        if type(table) is dict and len(table) >= WHOLE_MAX:
            self._tables[match] = cast(Any, _Shards(table))

    def __iter__(self) -> Iterator[Route]:
        return iter(self._visible(super().__iter__()))

    def in_order(self) -> Iterator[Route]:
        """Iterate over a copy of the routes, by match policy and then in log order."""
        return chain(*map(self._copy, self._tables.values()))

    def _copy(self, table: dict[str, Route] | _Shards) -> Iterable[Route]:
        if isinstance(table, _Shards):
            return table.merged([list(self._visible(part.values())) for part in table.parts()])
        return list(self._visible(table.values()))

    def _visible(self, routes: Iterable[Route]) -> Iterable[Route]:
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
