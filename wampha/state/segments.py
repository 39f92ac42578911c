"""Lists a history's older events, which lie in immutable files called *segments* (protocol rules 660-662).

The tables have one row for each segment, and none for its events. So applying the log never reads a disk.

* A segment's name is a hash of its history and its events, so every node computes the same one.
* Limits drop whole segments.
* A deletion hides events from all readers at once. Each voter later removes them from its own files.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import takewhile
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from wampha.state.stored_event import FIRST, Order, StoredEvent, order_at

SEGMENT_EVENTS_MAX: Final = 4096  # one log entry moves these in about 20 ms
NAME_BYTES: Final = 16
_WHOLE_TOPIC: Final = -1
_first_of: Final = attrgetter("first")
_last_of: Final = attrgetter("last")

HistoryName = tuple[str, str, str]  # realm, match policy, pattern

decode_events: Final = msgspec.msgpack.Decoder(list[StoredEvent]).decode


class Segment(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A segment as it was written. Later deletions don't change this row."""

    name: bytes
    first: Order
    last: Order
    count: int
    size: int  # in bytes, before compression
    first_ms: int  # the earliest time of its events
    last_ms: int
    is_numbered: bool  # each event's publication id is its position

    @staticmethod
    def of(events: list[StoredEvent], salt: object) -> tuple[Segment, bytes]:
        """Return the row for these events, and their encoded form. The name also depends on `salt`."""
        body = msgspec.msgpack.encode(events)
        digest = hashlib.sha256(msgspec.msgpack.encode(salt))
        digest.update(body)
        times_ms = [stored.event.time_ms for stored in events]
        segment = Segment(
            name=digest.digest()[:NAME_BYTES],
            first=events[0].order,
            last=events[-1].order,
            count=len(events),
            size=len(body),
            first_ms=min(times_ms),
            last_ms=max(times_ms),
            is_numbered=all(stored.is_numbered for stored in events),
        )
        return segment, body

    def may_have(self, publication: int) -> bool:
        return not self.is_numbered or self.first <= order_at(publication) <= self.last


class Deleted(NamedTuple):
    """The events that a deletion has named. A topic may be personal, so this has only a digest."""

    length: int  # of a prefix, or `_WHOLE_TOPIC`
    digest: bytes
    publication: int  # 0 for all events

    @staticmethod
    def of(topic: str, publication: int, *, is_prefix: bool) -> Deleted:
        return Deleted(len(topic) if is_prefix and not publication else _WHOLE_TOPIC, _digest(topic), publication)


def _digest(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()[:NAME_BYTES]


class Expired(NamedTuple):
    """The events before a time, up to a place in the log."""

    before_ms: int = 0
    until: Order = FIRST


class Hidden:
    """The events that segments may still have, although they were deleted or have expired.

    Threads read it, so only a snapshot's decoder may call `add`. All others replace the object.
    """

    __slots__ = ("_lengths", "deleted", "expired")

    def __init__(self, deleted: Iterable[tuple[Deleted, int]] = (), expired: Expired = Expired()) -> None:  # noqa: B008 - immutable
        self.deleted: Final = dict(deleted)  # -> the log index up to which its events are deleted
        self.expired: Final = expired
        self._lengths: Final = {each.length for each in self.deleted}

    def add(self, deleted: Deleted, index: int) -> None:
        self.deleted[deleted] = index
        self._lengths.add(deleted.length)

    def with_deletion(self, deleted: Deleted, index: int) -> Hidden:
        """Return a copy with a further deletion. It hashes no key again, since there may be 100,000."""
        copy = Hidden((), self.expired)
        copy.deleted.update(self.deleted)
        copy._lengths.update(self._lengths)
        copy.add(deleted, index)
        return copy

    def visible(self, events: list[StoredEvent]) -> list[StoredEvent]:
        before_ms, until = self.expired
        if events and min(events[0].order, events[-1].order) <= until:
            events = [each for each in events if each.event.time_ms >= before_ms or each.order > until]
        if not self.deleted:
            return events
        names = {topic: self._names_of(topic) for topic in {each.event.topic for each in events}}
        return [each for each in events if not self._is_deleted(each, names[each.event.topic])]

    def _names_of(self, topic: str) -> list[tuple[int, bytes]]:
        """Return each `length` and `digest` with which a deletion could name this topic."""
        return [(length, _digest(topic if length == _WHOLE_TOPIC else topic[:length])) for length in self._lengths]

    def _is_deleted(self, stored: StoredEvent, names: list[tuple[int, bytes]]) -> bool:
        keys = (Deleted(*name, publication) for name in names for publication in (0, stored.event.publication))
        return any(stored.index <= self.deleted.get(key, -1) for key in keys)

    def within(self, segment: Segment) -> Hidden | None:
        """Return the part that can concern a segment, or None if there is none."""
        deleted = [
            (each, index)
            for each, index in self.deleted.items()
            if index >= segment.first[0] and (not each.publication or segment.may_have(each.publication))
        ]
        if segment.first <= self.expired.until:
            return Hidden(deleted, self.expired)
        return Hidden(deleted) if deleted else None

    def concerns(self, topics: Iterable[str]) -> bool:
        """Return False if no event of these topics is hidden."""
        named = {(each.length, each.digest) for each in self.deleted}
        return bool(self.expired.before_ms) or any(not named.isdisjoint(self._names_of(topic)) for topic in topics)


class Terms(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The settings under which a history last wrote a segment. They show if a later deletion is due to a change."""

    disk_bytes_max: int = 0  # 0 if the events only wait for an uplink
    age_ms: int = 0  # 0 for no limit


class Segments:
    """The segments of one history. It has at least one, and they precede its events in memory."""

    __slots__ = ("bytes", "count", "hidden", "rows", "terms", "unwritten")

    def __init__(self) -> None:
        self.rows: Final[list[Segment]] = []  # oldest first
        self.unwritten: Final[dict[bytes, bytes]] = {}  # name -> events, until this node has the file; not replicated
        self.bytes = 0
        self.count = 0  # of events, including hidden ones
        self.hidden = Hidden()
        self.terms = Terms()

    def __repr__(self) -> str:
        return f"<Segments rows={len(self.rows)} events={self.count} bytes={self.bytes}>"

    # ---- changing

    def append(self, segment: Segment) -> None:
        self.rows.append(segment)
        self.bytes += segment.size
        self.count += segment.count

    def remove(self, start: int, end: int) -> list[Segment]:
        """Remove and return a slice of the rows. Forget the deletions that concerned only those."""
        removed = self.rows[start:end]
        del self.rows[start:end]
        for segment in removed:
            self.bytes -= segment.size
            self.count -= segment.count
            self.unwritten.pop(segment.name, None)
        if self.rows and self.hidden.deleted:
            first_index = self.rows[0].first[0]
            remaining = (item for item in self.hidden.deleted.items() if item[1] >= first_index)
            self.hidden = Hidden(remaining, self.hidden.expired)
        return removed

    def hide(self, deleted: Deleted, index: int) -> None:
        self.hidden = self.hidden.with_deletion(deleted, index)

    def hide_expired(self, expired: Expired) -> None:
        self.hidden = Hidden(self.hidden.deleted.items(), expired)

    # ---- reading

    @property
    def last(self) -> Order:
        return self.rows[-1].last

    @property
    def unwritten_bytes(self) -> int:
        return sum(map(len, self.unwritten.values()))

    @property
    def expired_before_ms(self) -> int:
        """The time before which the oldest segment has no visible event."""
        oldest = self.rows[0]
        before_ms, until = self.hidden.expired
        return max(before_ms, oldest.first_ms) if oldest.first <= until else oldest.first_ms

    def ending_before(self, time_ms: int) -> list[Segment]:
        """Return the oldest segments, up to the first one that has an event of this time or later."""
        return list(takewhile(lambda segment: segment.last_ms < time_ms, self.rows))

    def has(self, segment: Segment) -> bool:
        number = bisect_left(self.rows, segment.first, key=_first_of)
        return self.rows[number : number + 1] == [segment]

    def number_of(self, name: bytes) -> int | None:
        return next((number for number, segment in enumerate(self.rows) if segment.name == name), None)

    def between(self, after: Order, before: Order, *, backwards: bool = False) -> Iterator[Segment]:
        """Iterate over the segments that may have events between two places in the log."""
        numbers = range(bisect_right(self.rows, after, key=_last_of), bisect_left(self.rows, before, key=_first_of))
        return map(self.rows.__getitem__, reversed(numbers) if backwards else numbers)


class SegmentQuery(msgspec.Struct, frozen=True, array_like=True):
    """A request for the matching events in some of a history's segments."""

    history: HistoryName
    names: tuple[bytes, ...]  # in the order of reading
    after: Order
    before: Order
    backwards: bool
    match: str
    pattern: str
    count_max: int
    publication: int = 0  # the only wanted one


class SegmentEvents(msgspec.Struct, frozen=True, array_like=True):
    """The first events that a `SegmentQuery` asks for. Hidden ones may be among them."""

    events: list[StoredEvent]
    finished: int  # so many of the query's segments have no further event
