"""The patterns that an operator has edited, moved or removed (protocol rule 652)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from wampha.extensions.uplinks.child import gaps
from wampha.extensions.uplinks.child.backlog import count_waiting
from wampha.extensions.uplinks.child.end import End, pauses
from wampha.extensions.uplinks.child.history import History
from wampha.extensions.uplinks.child.marks import Marks, Place, Receipt, Receipts, publish
from wampha.extensions.uplinks.child.route import Route
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.way import race
from wampha.names.patterns import overlap
from wampha_client import WampError
from wampha_client.relay import Lost, Message, RelaySession

_MOVED: Final = "t"  # follows the key of a receipt that stands for a pattern under `topics`


class Former(NamedTuple):
    """A former pattern, and the place up to which it has passed its events."""

    matches: Callable[[str], bool]
    place: Place
    since: int = 0  # the events before this position may not have crossed
    covers_route: bool = False  # it has all topics of the present pattern

    def has_passed(self, event: Message) -> bool:
        return event.id <= self.place.position and self.matches(event.uri)

    def has_sent(self, event: Message) -> bool:
        return event.id >= self.since and self.has_passed(event)


async def adopt_plain_places(route: Route, history: History, source: RelaySession, home: RelaySession) -> None:
    """Turn the record of each overlapping pattern under `topics` into a receipt. Raises WampError or Lost.

    The sending site has that receipt, so a restore cannot make it name the positions of later events.
    """
    marks = Marks(route)
    for key, record in (await marks.read_plain_places(home)).items():
        if not overlap(record.match, record.uri, route.match, route.uri):
            continue
        place = Place("", record.epoch, record.position, record.position)
        if not await history.knows_epoch_of(place):
            place = await history.after_reset(place)
        receipt = Receipt(record.match, record.uri, place, 0, holds=False, since=record.since)
        await publish(source, marks.receipts.retaining(key + _MOVED, receipt))
        await publish(home, marks.without_plain_place(key))


class FormerReceipts:
    """Lets the sending sites drop the events that only a former pattern's receipt holds."""

    def __init__(self, here: End, there: End, status: Status, *, prefix: str, routes: Sequence[Route]) -> None:
        """`routes` are the present ones under `stored`."""
        self._here: Final = here
        self._there: Final = there
        self._status: Final = status
        self._prefix: Final = prefix
        self._routes: Final = routes

    async def run(self) -> None:
        """Do that in each new session, since a restore may have brought such a receipt back."""
        while True:
            here = await self._here.session()
            there = await self._there.session()
            with suppress(Lost):
                await race(self._release_all(here, there), here.ended(), there.ended())

    async def _release_all(self, here: RelaySession, there: RelaySession) -> None:
        for pause_s in pauses():
            with suppress(WampError):
                has_exports = await self._release("export", here, there)
                has_imports = await self._release("import", there, here)
                if not (has_exports or has_imports):
                    break
            await asyncio.sleep(pause_s)
        await asyncio.Event().wait()

    async def _release(self, direction: str, source: RelaySession, target: RelaySession) -> bool:
        """Return True if a receipt must still hold its events, because a present route has none yet."""
        receipts = Receipts(self._prefix, direction)
        found = await receipts.read(source)
        routes = {each.key: each for each in self._routes if each.direction == direction}
        has_more = False
        for key, receipt in found.items():
            if key in routes or not receipt.holds:
                continue
            heirs = [each for each in routes.values() if overlap(each.match, each.uri, receipt.match, receipt.uri)]
            if any(each.key not in found or not found[each.key].holds for each in heirs):
                has_more = True
                continue
            kept = [receipts.topic(each.key) for each in heirs]
            if count := (await count_waiting(source, receipts.topic(key), without=kept)).events:
                gap = gaps.abandoned(count)
                await gap.report(self._status, (source, target), self._prefix, f"{direction} {_spelled(receipt)}")
            await publish(source, receipts.retaining(key, replace(receipt, holds=False)))
        return has_more


def _spelled(receipt: Receipt) -> str:
    """Return a pattern as the file had it."""
    if receipt.match == "wildcard":
        return ".".join(component or "*" for component in receipt.uri.split("."))
    return f"{receipt.uri}*" if receipt.match == "prefix" else receipt.uri
