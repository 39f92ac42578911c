"""Stores the retained events of up to 500 topics that are next to each other by name."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from wampha.names.patterns import matcher
from wampha.names.uri import PREFIX, WILDCARD
from wampha.state.disposal import DISPOSAL, DeferredCleanup
from wampha.state.stored_event import EXPIRY_MARK, LARGE_BYTES, StoredEvent, expiry_ms, order_of, weight

Events = tuple[StoredEvent, ...]  # a topic's last unrestricted event, if any, then the later restricted ones

_PATTERNS_MAX: Final = 8  # cached per part; a full cache is cleared
_FEW_TOPICS: Final = 16  # the cache has the matching topics if there are at most so many, and else only their number


class _Matches(NamedTuple):
    number: int
    few: tuple[str, ...]  # empty above `_FEW_TOPICS`


_NO_MATCHES: Final = _Matches(0, ())


class RetainedRange:
    """A range of a realm's retained topics. Each method takes at most about a millisecond.

    The garbage collector does not track stored events, but would need 0.5 s for 500,000 tuples. So only a topic with
    several events has a tuple.
    """

    __slots__ = (
        "_matches",
        "_text",
        "bytes",
        "earlier",
        "expires_ms",
        "is_ordered",
        "large_bytes",
        "largest",
        "last",
        "latest_ms",
        "readers",
        "size",
    )

    def __init__(self) -> None:
        self.last: dict[str, StoredEvent] = {}  # topic -> its newest event; the newest of them comes last
        self.earlier: dict[str, Events] = {}  # topic -> its other events, if it has any
        self._matches: dict[tuple[str, str], _Matches] | None = None  # by (match, pattern), until the topics change
        self._text: str | None = None  # see `text`
        self.is_ordered = True  # False while `last` may have another order, as after restoring a snapshot
        self.readers = 0  # the views that have this part; while there is one, its events must stay as they are
        self.size = 0  # the number of events
        self.bytes = 0
        self.large_bytes = 0  # the part of `bytes` in events above `LARGE_BYTES`
        self.largest = 0  # no topic has more bytes
        self.latest_ms = 0  # no event has a later time
        self.expires_ms = math.inf  # no topic expires earlier

    def __del__(self, disposal: DeferredCleanup = DISPOSAL) -> None:  # at exit, the default outlives the module's names
        disposal.add(self.last)

    def get(self, topic: str) -> Events:
        last = self.last.get(topic)
        if last is None:
            return ()
        return (*self.earlier[topic], last) if topic in self.earlier else (last,)

    # ---- changing

    def put(self, topic: str, events: Events) -> None:
        """Replace a topic's events, or with none delete the topic. Its last event must be this part's newest."""
        former = self.get(topic)
        if former:
            del self.last[topic]
            self._count(former, -1)
            if len(former) > 1:
                del self.earlier[topic]
        if events:
            self.last[events[-1].event.topic] = events[-1]  # the key shares the event's string
            self._add(events)
            if len(events) > 1:
                self.earlier[topic] = events[:-1]
        if not (former and events):
            self._matches = self._text = None

    def _add(self, events: Events) -> None:
        before = self.bytes
        self._count(events, 1)
        self.largest = max(self.largest, self.bytes - before)
        self.latest_ms = max(self.latest_ms, events[-1].event.time_ms)
        if EXPIRY_MARK in events[-1].event.details:
            self.expires_ms = min(self.expires_ms, _expiry_ms(events))

    def _count(self, events: Events, sign: int) -> None:
        for stored in events:
            size = weight(stored.event)
            self.size += sign
            self.bytes += sign * size
            if size > LARGE_BYTES:
                self.large_bytes += sign * size

    def copy(self) -> RetainedRange:
        part = RetainedRange()
        part.absorb(self)
        part.is_ordered = self.is_ordered
        part._matches = self._matches
        part._text = self._text
        return part

    def absorb(self, other: RetainedRange) -> None:
        """Add the events of another part, which has other topics."""
        self.last.update(other.last)
        self.earlier.update(other.earlier)
        self.size += other.size
        self.bytes += other.bytes
        self.large_bytes += other.large_bytes
        self.largest, self.latest_ms = max(self.largest, other.largest), max(self.latest_ms, other.latest_ms)
        self.expires_ms = min(self.expires_ms, other.expires_ms)
        self.is_ordered = False
        self._matches = None
        self._text = None

    def split(self) -> tuple[str, RetainedRange]:
        """Move the second half of the topics to a new part. Return its first topic, and the new part."""
        self.put_in_order()
        first = sorted(self.last)[len(self.last) // 2]
        part = RetainedRange()
        part.last = {topic: stored for topic, stored in self.last.items() if topic >= first}
        self.last = {topic: stored for topic, stored in self.last.items() if topic < first}
        part.earlier = {topic: self.earlier.pop(topic) for topic in list(self.earlier) if topic >= first}
        for topic in part.last:
            part._add(part.get(topic))
        self.size -= part.size
        self.bytes -= part.bytes
        self.large_bytes -= part.large_bytes
        self._matches = self._text = None
        return first, part

    def put_in_order(self) -> None:
        if not self.is_ordered:
            self.last = {stored.event.topic: stored for stored in sorted(self.last.values(), key=order_of)}
            self.is_ordered = True

    # ---- searching

    def expired(self, now_ms: int) -> list[StoredEvent]:
        """Return the newest event of each topic whose events have all expired, and correct `expires_ms`."""
        times = {
            topic: _expiry_ms(self.get(topic)) for topic, last in self.last.items() if EXPIRY_MARK in last.event.details
        }
        self.expires_ms = min(times.values(), default=math.inf)
        return [self.last[topic] for topic, time_ms in times.items() if time_ms <= now_ms]

    @property
    def text(self) -> str:
        """All topics in one string, each between dots. Searching this is ten times faster than testing each topic."""
        if self._text is None:
            self._text = f".{'.'.join(self.last)}."
        return self._text

    def topics(self, match: str, pattern: str) -> Collection[str]:
        """Return the topics that match a prefix or wildcard pattern, in no defined order."""
        if match == PREFIX:
            return [topic for topic in self.last if topic.startswith(pattern)] if pattern else self.last.keys()
        if match != WILDCARD or not all(f".{each}." in self.text for each in pattern.split(".") if each):
            return ()
        return list(filter(matcher(match, pattern), self.last))

    def newest_first(self, match: str, pattern: str) -> tuple[int, Iterator[StoredEvent]]:
        """Return the number of matching topics, and a lazy iterator over their last events, starting with the newest.

        The part must not change or be freed while the iterator is in use.
        """
        found = self._cached(match, pattern) if pattern or match != PREFIX else _Matches(len(self.last), ())
        if found.few or not found.number:
            return found.number, iter(sorted(map(self.last.__getitem__, found.few), key=order_of, reverse=True))
        self.put_in_order()
        if found.number == len(self.last):
            return found.number, reversed(self.last.values())
        return found.number, map(self.last.__getitem__, filter(matcher(match, pattern), reversed(self.last)))

    def _cached(self, match: str, pattern: str) -> _Matches:
        """Return what matches a pattern. After a failover, many clients subscribe to the same one."""
        if self._matches is None:
            self._matches = {}
        found = self._matches.get((match, pattern))
        if found is None:
            topics = self.topics(match, pattern)
            found = (
                _Matches(len(topics), tuple(topics) if len(topics) <= _FEW_TOPICS else ()) if topics else _NO_MATCHES
            )
            if len(self._matches) >= _PATTERNS_MAX:
                self._matches.clear()
            self._matches[match, pattern] = found
        return found


def _expiry_ms(events: Events) -> float:
    return max(expiry_ms(stored.event) for stored in events)
