"""Lists the ids of a history's events by topic. It has no object for each event, and snapshots omit it."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from operator import itemgetter, length_hint
from typing import Final

import msgspec

from wampha.names.sorted_uris import SortedUris
from wampha.state.block_list import places_between

ARRAY_IDS_MAX = 2000  # per array, which limits how many ids a removal moves
FEW_TOPICS = 16  # a query sorts this many itself, which saves a small history 200 bytes
_first: Final = itemgetter(0)


class _ManyIds:
    """The rising ids of a large topic, in several non-empty arrays."""

    __slots__ = ("parts", "size")

    def __init__(self, ids: array[int]) -> None:
        self.parts: Final = [ids[start : start + ARRAY_IDS_MAX] for start in range(0, len(ids), ARRAY_IDS_MAX)]
        self.size = len(ids)

    def __len__(self) -> int:
        return self.size

    def append(self, event_id: int) -> None:
        self.size += 1
        if len(self.parts[-1]) >= ARRAY_IDS_MAX:
            self.parts.append(array("q"))
        self.parts[-1].append(event_id)

    def remove(self, event_id: int, count: int) -> None:
        self.size -= count
        number = _part_with(self.parts, event_id)
        while count:
            part = self.parts[number]
            place = bisect_left(part, event_id)
            taken = min(count, len(part) - place)
            part = self.parts[number] = _without(part, place, taken)
            count -= taken
            if part:
                number += 1
            else:
                del self.parts[number]


class TopicIndex(msgspec.Struct, eq=False, gc=False):
    """The topics that have events."""

    # Topic -> the rising ids of its events, at least one. A long array is divided when it first loses an id.
    # A first id has no array, which saves memory. The garbage collector would also need 0.1 s to visit a million.
    ids: dict[str, int | array[int] | _ManyIds] = {}
    _names: SortedUris | None = None  # the keys of `ids`; None until they first exceed `FEW_TOPICS`

    def add(self, topic: str, event_id: int) -> None:
        own = self.ids.get(topic)
        if isinstance(own, int):
            self.ids[topic] = array("q", (own, event_id))
        elif own is not None:
            own.append(event_id)
        else:
            self.ids[topic] = event_id
            if self._names is not None:
                self._names.add(topic)
            elif len(self.ids) > FEW_TOPICS:
                self._sort_names()

    def _sort_names(self) -> None:
        self._names = SortedUris()
        for topic in self.ids:
            self._names.add(topic)

    def add_all(self, topics: list[str], ids: list[int]) -> None:
        """Call `add` for each topic and id. There must be at least one."""
        known = self.ids.get
        if isinstance(own := known(topics[0]), array) and topics.count(topics[0]) == len(topics):
            own.fromlist(ids)
            return
        for topic, event_id in zip(topics, ids, strict=True):
            own = known(topic)
            if isinstance(own, array):
                own.append(event_id)
            else:
                self.add(topic, event_id)

    def remove(self, topic: str, event_id: int, count: int = 1) -> None:
        """Remove `count` consecutive ids of a topic, beginning with this one."""
        own = self.ids[topic]
        if isinstance(own, int) or len(own) == count:
            del self.ids[topic]
            if self._names is not None:
                self._names.remove(topic)
        elif isinstance(own, _ManyIds):
            own.remove(event_id, count)
        elif len(own) > ARRAY_IDS_MAX:
            divided = self.ids[topic] = _ManyIds(own)
            divided.remove(event_id, count)
        else:
            place = 0 if own[0] == event_id else bisect_left(own, event_id)
            self.ids[topic] = _without(own, place, count)

    def remove_all(self, topics: list[str], ids: list[int]) -> None:
        """Call `remove` for each topic and id."""
        leaving: dict[str, list[int]] = defaultdict(list)
        for topic, event_id in zip(topics, ids, strict=True):
            leaving[topic].append(event_id)
        for topic, gone in leaving.items():
            own = self.ids[topic]
            count = len(gone)
            first = own.parts[0] if isinstance(own, _ManyIds) else own
            if not isinstance(first, int) and count <= len(first) and first[count - 1] == max(gone):  # the oldest
                self.remove(topic, first[0], count)
            else:
                for event_id in gone:
                    self.remove(topic, event_id)

    def count(self, topic: str) -> int:
        """Return the number of a topic's events."""
        return length_hint(self.ids.get(topic, ()), 1)  # a single id has no length

    def highest_count(self, topics: Iterable[str] | None = None) -> int:
        """Return the highest `count` among some topics, or else among all."""
        owns = self.ids.values() if topics is None else map(self.ids.get, topics, repeat(()))
        return max(map(length_hint, owns, repeat(1)), default=0)

    def beginning_with(self, prefix: str, enough: int) -> list[str]:
        """Return the topics that start with a string, in sorted order. Stop early with more than `enough`."""
        if self._names is None:
            return sorted([topic for topic in self.ids if topic.startswith(prefix)])
        return self._names.beginning_with(prefix, enough)

    def oldest(self, topic: str) -> int:
        own = self.ids[topic]
        if isinstance(own, int):
            return own
        return own.parts[0][0] if isinstance(own, _ManyIds) else own[0]

    def between(self, topic: str, low: int, high: int, *, backwards: bool = False) -> Iterator[int]:
        """Iterate over a topic's ids that are above `low` and below `high`."""
        own = self.ids.get(topic)
        if own is None:
            return
        if isinstance(own, int):
            own = array("q", [own])
        parts = own.parts if isinstance(own, _ManyIds) else [own]
        parts = parts[_part_with(parts, low) : _part_with(parts, high) + 1]
        in_order = reversed(parts) if backwards else parts
        for part in in_order:
            yield from map(part.__getitem__, places_between(part, low, high, backwards=backwards))


def _without(ids: array[int], place: int, count: int) -> array[int]:
    """Delete some ids, and return the array. If its length falls below a power of two, return a copy instead.

    An array that loses single items frees no memory.
    """
    former_bits = len(ids).bit_length()
    del ids[place : place + count]
    return ids[:] if len(ids).bit_length() < former_bits else ids


def _part_with(parts: Sequence[Sequence[int]], event_id: int) -> int:
    """Return the number of the array that has an id, or would have it."""
    return bisect_right(parts, event_id, 1, key=_first) - 1
