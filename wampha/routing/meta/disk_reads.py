"""The pause of a search while some disk reads the next of a history's segments (protocol rule 665)."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Final

from wampha.state.segments import Segment, SegmentEvents, SegmentQuery
from wampha.state.stored_event import FIRST, LAST, Order, StoredEvent


def just_before(order: Order) -> Order:
    return order[0], order[1] - 1


def just_after(order: Order) -> Order:
    return order[0], order[1] + 1


class DiskRead:
    """An item among a search's events. The search must pass it on as a step, and continues once `found` is set."""

    def __init__(self, rows: list[Segment], query: SegmentQuery) -> None:
        self.rows: Final = rows
        self.query: Final = query
        self.found: SegmentEvents | None = None  # it stays None if the first segment was dropped meanwhile
        # The read precedes all events in the search's direction, so a merge of several histories yields it at once.
        self.index, self.place = LAST if query.backwards else FIRST

    @property
    def reached(self) -> list[Segment]:
        """The segments that the disk has opened, or has failed to open."""
        return self.rows[: 1 + (self.found.finished if self.found else 0)]

    def remaining(self, found: SegmentEvents) -> tuple[Order, Order]:
        """Return the two places between which the search continues after these events."""
        query = self.query
        last = [stored.order for stored in found.events[-1:]]
        finished = self.rows[: found.finished][-1:]
        if query.backwards:
            return query.after, min(last + [row.first for row in finished])
        return max(last + [row.last for row in finished]), query.before


Candidates = Iterator[StoredEvent | DiskRead]
type Searching[Result] = Generator[DiskRead | None, None, Result]  # it yields None after each small step


def first_of(candidates: Candidates) -> Searching[StoredEvent | None]:
    for candidate in candidates:
        if isinstance(candidate, StoredEvent):
            return candidate
        yield candidate
    return None


def distinct(candidates: Candidates) -> Candidates:
    """Yield an event only once, although several histories have it."""
    last = None
    for candidate in candidates:
        if isinstance(candidate, DiskRead):
            yield candidate
        elif (order := candidate.order) != last:
            last = order
            yield candidate
