"""Find the stored events that a realm's histories no longer keep (protocol rule 355).

The tables store each history under its pattern. After a change of that pattern or a removal, the earlier events remain
as a *former history*. Each of them follows the longest age of the histories that match its topic now.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import islice, takewhile
from typing import Final

from wampha.names.patterns import matcher
from wampha.routing.ports import Time
from wampha.state.commands import ExtendedRing, Ring
from wampha.state.event_table import Archive
from wampha.state.history import DROPS_MAX, History
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight

NEVER: Final = -1  # the cutoff of events without an age limit
_SAMPLED_TOPICS: Final = 100  # `is_blocked` assumes that one of more topics has an overdue event


def cutoff_ms(ring: Ring, time: Time) -> int:
    """Return the time before which a history's events have expired, or `NEVER`."""
    if isinstance(ring, ExtendedRing) and ring.age_ms:
        return time.now_ms(ring.age_ms / 1000) - ring.age_ms
    return NEVER


class Ages:
    """The age limits that a realm's histories set, at one moment, for the events of former histories."""

    def __init__(self, rings: Sequence[Ring], time: Time) -> None:
        self._cutoffs: Final[dict[str, int]] = {}  # topic -> its cached cutoff
        self._rings: Final = [(ring, matcher(ring.match, ring.topic), cutoff_ms(ring, time)) for ring in rings]

    def is_overdue(self, stored: StoredEvent) -> bool:
        """Return True if some history matches the event's topic, and it is too old for all that do."""
        return stored.event.time_ms < self._cutoff_of(stored.event.topic)

    def deletion_cutoff_ms(self, former: History) -> int:
        """Return a time before which `Expire` finds only overdue events in a former history, or `NEVER`.

        A count alone would be unsafe, because another deletion may reach the log first.
        """
        cutoff = NEVER
        for number, stored in enumerate(islice(former.events, 2 * DROPS_MAX)):
            if not self.is_overdue(stored):
                return min(cutoff, stored.event.time_ms)
            if number < DROPS_MAX:
                cutoff = max(cutoff, stored.event.time_ms + 1)
        return cutoff

    def is_blocked(self, former: History) -> bool:
        """Return True if a former history has overdue events. Call this only if `Expire` can delete none of them."""
        for ring, _, cutoff in self._rings:
            if former.events[0].event.time_ms >= cutoff:
                continue
            topics = former.matching_topics(ring.match, ring.topic, _SAMPLED_TOPICS)
            if topics is None or any(self.is_overdue(former.topics[topic][0]) for topic in topics):
                return True
        return False

    def _cutoff_of(self, topic: str) -> int:
        if topic not in self._cutoffs:
            cutoffs = (cutoff for _, matches, cutoff in self._rings if matches(topic))
            self._cutoffs[topic] = min(cutoffs, default=NEVER)
        return self._cutoffs[topic]


def count_deletions(archive: Archive, rings: Sequence[Ring], time: Time) -> Iterator[int]:
    """Count the events that these histories would delete from the archive. Yield a partial count after each step.

    The archive may change between two steps. An event counts once for each history that loses it.
    """
    by_pattern = {(ring.match, ring.topic): ring for ring in rings}
    for pattern, history in archive.event_histories().items():
        if pattern in by_pattern:
            verdicts = _exceeding(history, ExtendedRing.of(by_pattern[pattern]), time)
        else:
            verdicts = takewhile(bool, map(Ages(rings, time).is_overdue, history.copy_events()))
        while step := list(islice(verdicts, DROPS_MAX)):
            yield sum(step)


def _exceeding(history: History, ring: ExtendedRing, time: Time) -> Iterator[bool]:
    """Yield True for each event beyond the limits, newest first, and False for the others. Skip a history that fits."""
    cutoff = cutoff_ms(ring, time)
    fits = len(history.events) <= ring.events_max and history.bytes <= ring.bytes_max
    if fits and not ring.topic_events_max and not history.expired(cutoff, 1):
        return
    count = 0
    topic_counts = Counter[str]()
    sizes = Counter[bool]()  # large events have their own budget
    for stored in reversed(history.copy_events()):
        event = stored.event
        topic_counts[event.topic] += 1
        if 0 < ring.topic_events_max < topic_counts[event.topic]:
            yield True
            continue
        count += 1
        size = weight(event)
        is_large = size > LARGE_BYTES
        sizes[is_large] += size
        yield count > ring.events_max or sizes[is_large] > ring.bytes_max or event.time_ms < cutoff
