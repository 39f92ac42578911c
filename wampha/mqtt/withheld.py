"""Remember the queued messages that a durable session has skipped, but must keep (protocol rule 177)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from wampha.routing.inboxes.owned import OwnedInbox
from wampha.state.commands import KeptEvent

WITHHELD_RANGES_MAX: Final = 1000  # they are a part of the session's state, which must fit into a log entry


class Range(NamedTuple):
    """The events of an inbox whose serials are above `after`, up to `last`."""

    after: int
    last: int


class Withheld:
    """The undelivered events that lie before a session's reading position. Each new session examines them again."""

    def __init__(self, owned: OwnedInbox, ranges: Iterable[Range] = ()) -> None:
        self._owned: Final = owned
        self._kept: list[Range] = []  # in order, and before the unexamined ones
        self._unexamined = sorted(ranges)

    def __bool__(self) -> bool:
        return bool(self._kept or self._unexamined)

    def ranges(self) -> list[Range]:
        return [*self._kept, *self._unexamined]

    def keep(self, serial: int) -> bool:
        """Add an event that follows all kept ones. Return False if there is no room."""
        is_full = len(self._kept) >= WITHHELD_RANGES_MAX
        if is_full and self._serial_after(self._kept[-1].last) != serial:
            return False
        self._append(Range(serial - 1, serial))
        return True

    def next_unexamined(self) -> tuple[int, KeptEvent] | None:
        """Return the oldest event that needs a new decision, with its serial."""
        while self._unexamined:
            first = self._unexamined[0]
            for serial, event in self._owned.read(first.after, 1):
                if serial <= first.last:
                    return serial, event
            del self._unexamined[0]
        return None

    def mark_examined(self, serial: int) -> None:
        """Move past the event that `next_unexamined` has returned."""
        self._unexamined[0] = self._unexamined[0]._replace(after=serial)

    def rewind(self) -> None:
        """Have all events examined again."""
        self._unexamined = self.ranges()
        self._kept = []

    def compact(self) -> None:
        """Forget the ranges whose events the inbox has dropped, and join those that no event separates anymore."""
        former = self._kept
        self._kept = []
        for each in former:
            serial = self._serial_after(each.after)
            if serial is not None and serial <= each.last:
                self._append(each)

    def _append(self, added: Range) -> None:
        following = self._serial_after(self._kept[-1].last) if self._kept else None
        if following is not None and following > added.after:
            self._kept[-1] = self._kept[-1]._replace(last=added.last)
        else:
            self._kept.append(added)

    def _serial_after(self, serial: int) -> int | None:
        return next((found for found, _ in self._owned.read(serial, 1)), None)


def gaps(whole: Range, parts: Iterable[Range]) -> Iterator[Range]:
    """Yield the ranges that remain of `whole` without these ordered parts."""
    after = whole.after
    for part in parts:
        yield Range(after, part.after)
        after = part.last
    yield Range(after, whole.last)
