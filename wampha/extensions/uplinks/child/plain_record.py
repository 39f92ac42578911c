"""Record how far a pattern under `topics` has passed an ordered history's events (protocol rule 652).

If an operator moves the pattern to `stored`, it continues there. The record is a retained event at the uplink's own
site, so it costs the line nothing. It is a stored format, with the number of the marks.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from wampha.extensions.uplinks.child.marks import Marks, PlainPlace, publish
from wampha.extensions.uplinks.child.route import Route
from wampha.names.uri import HISTORY_POSITION
from wampha_client import WampError
from wampha_client.relay import Lost, RelaySession

_SAVE_S: Final = 1.0  # after a change; a crash loses the progress of that time


class PlainRecord:
    """The positions of the events that one route has sent."""

    def __init__(self, route: Route) -> None:
        self._route: Final = route
        self._marks: Final = Marks(route)
        self._position = 0  # of the last one; 0 before the first
        self._since = 0  # all events from this position up to `_position` have crossed
        self._has_missed = True  # the next event may not follow the last one
        self._epoch = ""  # of the sending site's present session; empty until that site has named it
        self._changed: Final = asyncio.Event()

    def on_sent(self, position: int) -> None:
        if self._has_missed:
            self._since = position
            self._has_missed = False
        self._position = position
        self._changed.set()

    def on_missed(self) -> None:
        """Note that an event was not sent."""
        self._has_missed = True

    def on_failed(self) -> None:
        """Note that an event was sent, but may not have arrived."""
        if self._position:
            self._since = self._position + 1
            self._changed.set()

    async def keep_saved(self, source: RelaySession, home: RelaySession) -> None:
        """Run while the route has these sessions. `home` is the one at the uplink's own site. Raises Lost."""
        self._epoch = ""
        with suppress(WampError):
            await self._begin(source, home)
        while True:
            await self._changed.wait()
            await asyncio.sleep(_SAVE_S)
            await self.save(source, home)

    async def _begin(self, source: RelaySession, home: RelaySession) -> None:
        """Give a route without a record its present position, because earlier events may have crossed."""
        position = await self._ask_position(source)
        if not position or self._route.key in await self._marks.read_plain_places(home) or self._position:
            return
        self._position = position
        self._since = position + 1
        self._changed.set()

    async def _ask_position(self, source: RelaySession) -> int:
        """Learn the epoch, and return the present position. Return 0 if the route has no ordered history."""
        answer = await source.ask(HISTORY_POSITION, self._route.uri, {"match": self._route.match})
        self._epoch = answer.get("epoch", "")
        position: int = answer.get("position", 0)
        return position

    async def save(self, source: RelaySession | None, home: RelaySession) -> None:
        """Write the record if it has changed. After a failure, it still counts as changed."""
        if not self._changed.is_set():
            return
        self._changed.clear()
        is_saved = False
        try:
            with suppress(WampError, Lost):
                await self._write(source, home)
                is_saved = True
        finally:
            if not is_saved:
                self._changed.set()

    async def _write(self, source: RelaySession | None, home: RelaySession) -> None:
        if not self._epoch and source is not None:
            await self._ask_position(source)
        if self._epoch:
            route = self._route
            place = PlainPlace(route.match, route.uri, self._epoch, self._position, self._since)
            await publish(home, self._marks.plain_place(place))
