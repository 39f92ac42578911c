"""Remember the queued messages that a durable session has skipped, but must keep (protocol rule 177)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from wampha.routing.inboxes.owned_inbox import OwnedInbox
from wampha.state.commands import KeptEvent

LISTED_MAX: Final = 1000  # serials in a session's state, which must fit into a log entry


class Range(NamedTuple):
    """The events of an inbox whose serials are above `after`, up to `last`."""

    after: int
    last: int


class Withheld:
    """The undelivered events that lie before a session's reading position. Each new session examines them again.

    The session saves an earlier position if it can, and lists only the withheld events up to that one.
    """

    def __init__(self, owned: OwnedInbox, position: int = 0, serials: Iterable[int] = ()) -> None:
        self._owned: Final = owned
        self._position = position  # a later session must not begin to read before it
        self._kept: list[Range] = []  # in order, and before the unexamined ones
        self._unexamined = [Range(serial - 1, serial) for serial in sorted(serials)]

    def __bool__(self) -> bool:
        return bool(self._kept or self._unexamined)

    def ranges(self) -> list[Range]:
        return [*self._kept, *self._unexamined]

    def keep(self, serial: int) -> None:
        """Add an event that follows all kept ones."""
        self._append(Range(serial - 1, serial))

    def overtake(self, serial: int) -> bool:
        """Move the saved position to an event that must not be read again. Return False if too many precede it.

        The state then lists one event too many, so that the next session can refuse its client before CONNACK.
        """
        if self._kept and self._kept[-1].last > self._position:
            listed = self.serials(serial)
            if len(listed) > LISTED_MAX:
                self._position = max(self._position, listed[LISTED_MAX])
                return False
        self._position = max(self._position, serial)
        return True

    def saved_position(self, last_read: int) -> int:
        """Return the serial after which a later session must begin to read."""
        ranges = self.ranges()
        return max(self._position, ranges[0].after) if ranges else last_read

    def serials(self, last: int) -> list[int]:
        """Return the serials of the withheld events up to `last`."""
        return [serial for each in self.ranges() for serial in self._owned.serials(each.after, min(each.last, last))]

    def next_unexamined(self) -> tuple[int, KeptEvent] | None:
        """Return the oldest event that needs a new decision, with its serial."""
        while self._unexamined and self._owned.is_held:  # discarded tables don't show which events are gone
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
