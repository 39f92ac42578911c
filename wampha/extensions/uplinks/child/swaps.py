"""Repair retained values that both sites have changed at once (protocol rule 644).

Each site's value crosses and replaces the other's, so the two are swapped. The one at the other site then wins.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.marks import publish, read_retained
from wampha.extensions.uplinks.child.retained import TOPICS_MAX
from wampha.extensions.uplinks.child.route import Route, normal_payload
from wampha_client import WampError
from wampha_client.relay import Lost, Message, RelaySession

_SETTLE_S: Final = 0.5  # between two rounds of comparisons


class _Topic(NamedTuple):
    """A topic's names at the two sites."""

    here: str
    there: str


class _Value(NamedTuple):
    route: Route
    publication: int


class Swaps:
    """The topics whose retained values have crossed in both directions."""

    def __init__(self, here: End, there: End) -> None:
        self._here: Final = here
        self._there: Final = there
        self._latest: Final[dict[_Topic, _Value]] = {}  # the oldest comes first
        self._suspects: Final[dict[_Topic, tuple[Route, Route]]] = {}  # topic -> its export and import
        self._has_suspects: Final = asyncio.Event()

    def note(self, route: Route, event: Message, alias: str) -> None:
        """Note that a retained event crosses. `alias` is its topic at the receiving site."""
        topic = _Topic(event.uri, alias) if route.is_export else _Topic(alias, event.uri)
        former = self._latest.pop(topic, None)
        self._latest[topic] = _Value(route, event.id)
        if len(self._latest) > TOPICS_MAX:
            oldest = next(iter(self._latest))
            del self._latest[oldest]
            self._suspects.pop(oldest, None)
        if former is not None and former.route.is_export != route.is_export:
            self._suspects[topic] = (route, former.route) if route.is_export else (former.route, route)
            self._has_suspects.set()

    async def run(self) -> None:
        while True:
            await self._has_suspects.wait()
            await asyncio.sleep(_SETTLE_S)
            for topic, routes in list(self._suspects.items()):
                with suppress(WampError, Lost):  # the routes report a refusal, and the next round tries again
                    await self._compare(topic, *routes)
            if not self._suspects:
                self._has_suspects.clear()

    async def _compare(self, topic: _Topic, exporting: Route, importing: Route) -> None:
        """Read both values, and repair a swap. The topic stays a suspect if a further value crosses meanwhile."""
        there = await self._there.session()
        here = await self._here.session()
        latest = self._latest.get(topic)
        theirs = await _copied_value(there, topic.there, importing)
        ours = await _copied_value(here, topic.here, exporting)
        if self._latest.get(topic) is not latest:
            return
        if theirs and ours and normal_payload(theirs) != normal_payload(ours):
            self.note(importing, theirs, topic.here)
            latest = self._latest[topic]
            if publication := importing.returned(theirs):
                await publish(here, publication)
        if self._latest.get(topic) is latest:
            self._suspects.pop(topic, None)


async def _copied_value(session: RelaySession, topic: str, route: Route) -> Message | None:
    """Return the retained event of a route's source, if this uplink has put it there."""
    events = await read_retained(session, "exact", topic)
    return events[-1] if events and route.is_own(events[-1]) else None
