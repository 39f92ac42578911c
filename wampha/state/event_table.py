"""Stores the replicated events: the retained events of each topic, and the event histories.

Stored events are immutable, so readers may keep references. They are ordered by log index, then by their position in
the entry.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

import msgspec

from wampha.names.patterns import beginning, matcher
from wampha.names.sorted_uris import SortedUris
from wampha.names.uri import EXACT, MATCHES, PREFIX
from wampha.state.commands import OLDEST_LARGE, Owner
from wampha.state.history import History
from wampha.state.ordering import Ordering
from wampha.state.stored_event import LARGE_BYTES, StoredEvent, weight

RESTRICTED_MAX: Final = 10  # retained events with receiver lists per topic, besides the last unrestricted one
_DIRECT_SORT_TOPICS: Final = 5000  # a query sorts up to this many topics directly, in about 2 ms


class Handled(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A node's last applied batch of events to store (`Keep`): its number, its log index, and the refused events."""

    number: int
    index: int
    refused: tuple[int, ...]  # positions of the events that exceeded the realm's limits
    repeated: tuple[tuple[int, int], ...] = ()  # (position of an event with a known key, the first publication id)


NOTHING_HANDLED: Final = Handled(0, 0, ())


class Archive:
    """The retained events and event histories of one realm."""

    __slots__ = ("_is_sorted", "_topics", "histories", "large_bytes", "retained", "retained_bytes")

    def __init__(self) -> None:
        # Topic -> its last unrestricted event, if any, then the later restricted ones. The most recently updated topic
        # comes last.
        self.retained: Final[dict[str, tuple[StoredEvent, ...]]] = {}
        self._is_sorted = True  # False after a restore, because older releases order `retained` differently
        self._topics: Final = SortedUris()  # the keys of `retained`
        self.retained_bytes = 0
        self.large_bytes = 0  # the part of `retained_bytes` in events above `LARGE_BYTES`
        self.histories: Final[dict[tuple[str, str], History]] = {}  # by (match, topic) of the configured pattern

    def has_events(self) -> bool:
        return bool(self.retained) or any(history.events for history in self.histories.values())

    def retain(self, stored: StoredEvent, topics_max: int, bytes_max: int) -> bool:
        """Retain an event for its topic. Return False, and change nothing, if that would exceed a limit of the realm.

        It replaces the topic's retained events, unless it has `exclude` or `eligible` lists: then it is added to them.
        Above `RESTRICTED_MAX` events with such lists, the oldest of those is dropped.
        """
        topic = stored.event.topic
        former = self.retained.get(topic, ())
        is_new = not former
        events = (*former, stored) if stored.event.lists else (stored,)
        restricted = [each for each in events if each.event.lists]
        if len(restricted) > RESTRICTED_MAX:
            events = tuple(each for each in events if each is not restricted[0])
        growth = _weights(events) - _weights(former)
        too_many_topics = is_new and len(self.retained) >= topics_max
        if too_many_topics or (growth > 0 and self.retained_bytes + growth > bytes_max):
            return False
        if is_new:
            self._topics.add(topic)
        else:
            del self.retained[topic]  # moves the topic to the end
        self.retained[topic] = events
        self.retained_bytes += growth
        self.large_bytes += large_weights(events) - large_weights(former)
        return True

    def clear(self, match: str, pattern: str) -> None:
        """Delete the retained events of all matching topics. An unknown match policy matches nothing.

        With `OLDEST_LARGE` in front of the match policy, delete one event of a history instead.
        """
        if match.startswith(OLDEST_LARGE):
            if history := self.histories.get((match.removeprefix(OLDEST_LARGE), pattern)):
                history.drop_oldest_large()
            return
        for topic in self.topics(match, pattern):
            events = self.retained.pop(topic)
            self.retained_bytes -= _weights(events)
            self.large_bytes -= large_weights(events)
            self._topics.remove(topic)

    def topics(self, match: str, pattern: str) -> list[str]:
        """Return the matching topics that have a retained event, sorted by name."""
        if match == EXACT:
            return [pattern] if pattern in self.retained else []
        if match not in MATCHES:
            return []
        candidates = self._topics.beginning_with(beginning(match, pattern))
        return candidates if match == PREFIX else list(filter(matcher(match, pattern), candidates))

    def newest_first(self, match: str, pattern: str, topics: Collection[str]) -> Iterator[tuple[StoredEvent, ...]]:
        """Iterate over the retained events of each matching topic, starting with the most recently updated topic.

        `topics` must be the result of `topics(match, pattern)`. With many topics the iteration is lazy, so the caller
        can cheaply take only the first few.
        """
        if len(topics) <= _DIRECT_SORT_TOPICS:
            return iter(sorted(map(self.retained.__getitem__, topics), key=_last, reverse=True))
        if not self._is_sorted:
            rows = sorted(self.retained.items(), key=lambda row: _last(row[1]))
            self.retained.clear()
            self.retained.update(rows)
            self._is_sorted = True
        matches = matcher(match, pattern)
        return (events for topic, events in reversed(self.retained.items()) if matches(topic))

    def restore(self, stored: StoredEvent) -> None:
        """Append a retained event from a snapshot, without checking the limits."""
        topic = stored.event.topic
        former = self.retained.get(topic, ())
        if not former:
            self._topics.add(topic)
        self.retained[topic] = (*former, stored)
        self.retained_bytes += weight(stored.event)
        self.large_bytes += large_weights((stored,))
        self._is_sorted = False

    def history(self, match: str, topic: str) -> History:
        """Return the history for a configured pattern, creating it if needed."""
        history = self.histories.get((match, topic))
        if history is None:
            history = self.histories[match, topic] = History()
        return history


class EventTable:
    __slots__ = ("archives", "handled", "ordering")

    def __init__(self) -> None:
        self.archives: Final[dict[str, Archive]] = {}
        self.handled: Final[dict[Owner, Handled]] = {}
        self.ordering: Final = Ordering()

    def of(self, realm: str) -> Archive | None:
        return self.archives.get(realm)

    def realms(self) -> Iterator[str]:
        return (realm for realm, archive in self.archives.items() if archive.has_events())

    def handled_of(self, owner: Owner) -> Handled:
        """Return the result of the last applied batch of events to store from the node `owner`.

        If there was none, the result has the sequence number 0.
        """
        return self.handled.get(owner, NOTHING_HANDLED)

    def in_realm(self, realm: str) -> Archive:
        """Return the realm's retained events and event histories, creating an empty archive if needed."""
        archive = self.archives.get(realm)
        if archive is None:
            archive = self.archives[realm] = Archive()
        return archive


def large_weights(events: tuple[StoredEvent, ...]) -> int:
    """Return the total weight of the events above `LARGE_BYTES`."""
    return sum(size for stored in events if (size := weight(stored.event)) > LARGE_BYTES)


def _last(events: tuple[StoredEvent, ...]) -> tuple[int, int]:
    return events[-1].order


def _weights(events: tuple[StoredEvent, ...]) -> int:
    return sum(weight(stored.event) for stored in events)
