"""Limit the memory of all caches by URI together, however many realms, roles and listeners have one.

The budget counts the names that may never be used again, such as `order.ID.status`. Names that return after their cache
was evicted are in use, and don't count. Otherwise an application with many busy topics would always miss its caches.

Like the garbage collector, the budget serves the whole process. It never changes the result of a lookup.
"""

from __future__ import annotations

import weakref
from itertools import islice
from operator import attrgetter
from typing import Any, Final

_CACHED_MAX: Final = 50_000  # entries in one cache: a topic for each client of a full process
_BUDGET_MAX: Final = 300_000  # entries in all caches, about 30 MB
_SHORT: Final = 100  # characters
_LONG_WEIGHT: Final = 5  # an entry with a longer name counts as this many
_GRANTED: Final = 64  # entries that a cache takes from the budget at once; its first ones are free
_GRANTS_PER_CHECK: Final = 400  # a check visits all caches that have taken some
_SAMPLE_STEP: Final = 500  # an evicted cache remembers one of so many names


class UriCache[Name: (str, bytes), Value]:
    """A cache by URI or topic name. Its owner reads and deletes `entries` directly, but adds them only with `put`."""

    __slots__ = ("__weakref__", "_entries_max", "_in_use", "_room", "_samples", "_weight", "entries")

    def __init__(self, entries_max: int | None = None) -> None:
        self.entries: Final[dict[Name, Value]] = {}
        self._samples: dict[Name, int] = {}  # evicted name -> the number of names that it stands for; oldest first
        self._entries_max: Final = entries_max or _CACHED_MAX
        self._room = min(_GRANTED, self._entries_max)
        self._in_use = 0  # an estimate of the names that have returned since the last eviction
        self._weight = 1

    def put(self, name: Name, value: Value) -> None:
        if len(self.entries) >= self._room or len(name) > _SHORT:
            self._make_room(name)
        if name in self._samples:
            self._in_use += self._samples.pop(name, 0)
        self.entries[name] = value

    def _make_room(self, name: Name) -> None:
        entries_max = self._entries_max
        if len(name) > _SHORT:
            self._weight = _LONG_WEIGHT
            entries_max = min(entries_max, _CACHED_MAX // _LONG_WEIGHT)
        if len(self.entries) >= entries_max:
            self.entries.clear()
        elif len(self.entries) >= self._room:
            self._room = min(len(self.entries) + _GRANTED, entries_max)
            _BUDGET.note_grant(self)

    @property
    def cost(self) -> int:
        """The part of the budget that this cache takes."""
        return self._weight * max(0, self._room - _GRANTED - self._in_use)

    def evict(self) -> None:
        """Delete all entries. Keep a sample of their names, to notice if they return."""
        names = list(self.entries)
        for start in range(0, len(names), _SAMPLE_STEP):
            group = names[start : start + _SAMPLE_STEP]
            self._samples[group[-1]] = len(group)
        excess = max(0, len(self._samples) - _CACHED_MAX // _SAMPLE_STEP)
        self._samples = dict(islice(self._samples.items(), excess, None))
        self.entries.clear()
        self._room = min(_GRANTED, self._entries_max)
        self._in_use = 0
        self._weight = 1


class _Budget:
    """The caches that have grown. The most costly ones are evicted first, so a tenant's flood clears its own."""

    def __init__(self) -> None:
        # A WeakSet could not be read while a reload's thread fills a cache.
        self._caches: Final[set[weakref.ref[UriCache[Any, Any]]]] = set()
        self._grants = 0

    def note_grant(self, cache: UriCache[Any, Any]) -> None:
        self._caches.add(weakref.ref(cache, self._caches.discard))
        self._grants += 1
        if self._grants % _GRANTS_PER_CHECK == 0:
            self._check()

    def _check(self) -> None:
        caches = [cache for reference in self._caches.copy() if (cache := reference()) is not None]
        excess = sum(cache.cost for cache in caches) - _BUDGET_MAX
        for cache in sorted(caches, key=attrgetter("cost"), reverse=True):
            if excess <= 0:
                return
            excess -= cache.cost
            cache.evict()


_BUDGET: Final = _Budget()
