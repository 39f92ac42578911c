"""Remember which topics of an ordered history have lost events, and up to which position (protocol rule 113).

A subscriber that resumes must learn if the history has dropped an event that it has not seen. A record for each topic
keeps the losses of a busy topic from affecting the subscribers of a quiet one.

The records have a limit, above which the oldest merge into one position for all topics. So a query may report a loss
that has not happened, but never hides one.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

import msgspec

from wampha.names.patterns import beginning, matcher
from wampha.names.sorted_uris import SortedUris
from wampha.names.uri import EXACT
from wampha.state.disposal import DISPOSAL, DeferredCleanup

TOPICS_MAX: Final = 200_000  # per history
_TOPIC_BYTES: Final = 300  # the approximate size of a topic's record without its name
_MERGED_RECORDS: Final = 64  # at once
_LOOKUPS_MAX: Final = 1000  # a query looks up this many topics of a pattern by name
_EXAMINED_MAX: Final = 20_000  # or else it examines this many records, in about 10 ms


class Loss(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The position of the newest event that a topic has lost."""

    topic: str
    position: int
    newest: int  # `Losses.newest` at that time; unlike `position`, it never falls from one record to the next


class Losses:
    """A record for each topic that has lost an event. The oldest records are merged into `floor`."""

    __slots__ = ("_bytes", "_topics", "by_topic", "bytes_max", "floor", "newest", "recent")

    def __init__(self, bytes_max: int, floor: int = 0, newest: int = 0) -> None:
        self.by_topic: Final[dict[str, Loss]] = {}  # the latest record comes last
        self._topics: Final = SortedUris()  # the keys of `by_topic`
        self._bytes = 0
        self.bytes_max = bytes_max
        self.floor = floor  # any topic may have lost events up to this position
        self.newest = newest  # no topic has lost an event after this position
        # A node may set a list, which then gets each dropped event's topic and position. No command reads it.
        self.recent: list[tuple[str, int]] | None = None

    def __del__(self, disposal: DeferredCleanup = DISPOSAL) -> None:  # at exit, the default outlives the module's names
        disposal.add(self.by_topic)

    def add(self, topic: str, position: int) -> None:
        """Record that the history has dropped the event at `position`."""
        if self.recent is not None:
            self.recent.append((topic, position))
        if position > self.newest:  # noqa: PLR1730 - faster than max()
            self.newest = position
        by_topic = self.by_topic
        former = by_topic.pop(topic, None)
        if former is not None:
            latest = position if position > former.position else former.position
            by_topic[former.topic] = Loss(former.topic, latest, self.newest)
            return
        self.restore(Loss(topic, position, self.newest))
        if self._bytes > self.bytes_max or len(by_topic) > TOPICS_MAX:
            self._merge_oldest()

    def add_possible(self, topic: str, position: int) -> None:
        """Record that a topic may have lost events up to `position`. `recent` lists only certain losses."""
        recent = self.recent
        self.recent = None
        self.add(topic, position)
        self.recent = recent

    def raise_floor(self, position: int) -> None:
        """Record that any topic may have lost events up to `position`."""
        self.floor = max(self.floor, position)
        self.newest = max(self.newest, position)

    def _merge_oldest(self) -> None:
        """Merge several records into `floor`, because finding the first item of a large dictionary can be slow.

        A lowered limit takes effect gradually.
        """
        for oldest in list(islice(self.by_topic.values(), 1 + min(len(self.by_topic) // 16, _MERGED_RECORDS))):
            del self.by_topic[oldest.topic]
            self._topics.remove(oldest.topic)
            self._bytes -= _TOPIC_BYTES + len(oldest.topic)
            self.floor = max(self.floor, oldest.position)

    def restore(self, loss: Loss) -> None:
        """Append the record of a topic that has none, without checking the limits."""
        assert loss.topic not in self.by_topic, "a topic has two records of lost events"
        self.by_topic[loss.topic] = loss
        self._topics.add(loss.topic)
        self._bytes += _TOPIC_BYTES + len(loss.topic)

    def version(self, match: str, pattern: str) -> int:
        """Return a number that changes when a matching topic loses a further event."""
        if match == EXACT:
            topics = [pattern] if pattern in self.by_topic else []
        else:
            topics = self._topics.beginning_with(beginning(match, pattern), _LOOKUPS_MAX)
        if len(topics) > _LOOKUPS_MAX:
            return self.newest + next(reversed(self.by_topic.values())).position
        return self.floor + sum(self.by_topic[topic].position for topic in filter(matcher(match, pattern), topics))

    def any_after(self, position: int, match: str, pattern: str) -> bool:
        """Return True if a matching topic may have lost an event that follows `position`."""
        if position >= self.newest:
            return False
        if position < self.floor:
            return True
        matches = matcher(match, pattern)
        by_topic = self.by_topic
        if match == EXACT:
            return pattern in by_topic and by_topic[pattern].position > position
        topics = self._topics.beginning_with(beginning(match, pattern), _LOOKUPS_MAX)
        if len(topics) <= _LOOKUPS_MAX:
            return any(by_topic[topic].position > position for topic in filter(matches, topics))
        for examined, loss in enumerate(reversed(by_topic.values())):
            if loss.newest <= position:
                break
            if examined == _EXAMINED_MAX or (loss.position > position and matches(loss.topic)):
                return True
        return False
