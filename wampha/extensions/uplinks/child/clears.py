"""Decide between a clear and a change that have crossed each other under `stored` (protocol rule 644).

Such a clear has removed the original at the route's source, while the target has got its copy. The route finds the
clear in its own history, behind the change. It decides before its mark passes the clear, so that no fault can skip it.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import Final

from msgspec.structs import replace

from wampha.extensions.uplinks.child.history import Portion
from wampha.extensions.uplinks.child.route import Route, is_clear, is_value
from wampha.extensions.uplinks.child.value_lists import NAMES_MAX, Value
from wampha.extensions.uplinks.child.values import Comparer
from wampha.extensions.uplinks.child.way import send_values
from wampha_client.relay import RelaySession


class Clears:
    """The clears that opposite routes have brought to one route's source. The coroutines raise WampError or Lost."""

    def __init__(self, route: Route, source: RelaySession, comparer: Comparer) -> None:
        self._route: Final = route
        self._source: Final = source
        self._comparer: Final = comparer

    def parts(self, portion: Portion) -> Iterator[tuple[Portion, list[str]]]:
        """Split a portion before each such clear that follows a change of its topic. Yield the parts.

        Each part comes with the topics of its clears. All changes that precede those clears are in earlier parts.
        """
        first = 0
        changed: set[str] = set()
        cleared: dict[str, None] = {}
        for index, event in enumerate(portion.events):
            if not is_value(event):
                continue
            if not self._route.is_copy(event):
                changed.add(event.uri)
            elif is_clear(event):
                if event.uri in changed:
                    events = portion.events[first:index]
                    yield portion._replace(events=events, end=portion.start.after(events[-1].id)), list(cleared)
                    first = index
                    changed.clear()
                    cleared.clear()
                cleared[event.uri] = None
        yield portion._replace(events=portion.events[first:]), list(cleared)

    async def settle(self, topics: list[str], *, after: int) -> None:
        """Let each change that is later than its topic's clear return to the source.

        The target must have all events up to the position `after`. A comparison later deletes the earlier changes.
        """
        route = self._route
        for opposite in route.opposites:
            names = [route.name_of(topic) for topic in topics if route.opposite_of(topic) is opposite]
            for portion in batched(names, NAMES_MAX, strict=False):
                await self._settle(portion, opposite, after)

    async def _settle(self, names: Sequence[str], opposite: Route, after: int) -> None:
        copies = await self._comparer.copies_of(names)
        if not copies:  # the usual case: each clear has followed its value
            return
        listed_at = time.monotonic()
        async with opposite.batch_lock:  # a returning value must not replace a later event of that route
            waited_ms = round(1000 * (time.monotonic() - listed_at))
            source = await self._comparer.source_list(list(copies), clears_after=after)
            lacking = [name for name in copies if name not in (source.values or {})]
            later = [name for name in lacking if _is_later(copies[name], source.clears.get(name), waited_ms)]
            async for events in self._comparer.fetch_copies(later):
                await send_values(opposite, self._source, list(filter(opposite.is_copy, events)))
        for name in copies:
            self._route.doubts.add(self._route.topic_of(name))


def _is_later(copy: Value, clear: Value | None, waited_ms: int) -> bool:
    """Return True if a copy, as listed `waited_ms` ago, beats a clear. It does if the clear's time is unknown."""
    return clear is None or replace(copy, age_ms=copy.age_ms + waited_ms).rank <= clear.rank
