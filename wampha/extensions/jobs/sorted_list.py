"""Keep many items in order. Unlike a heap, this list can remove any item, so it collects no outdated ones."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable
from typing import Any, Final

from wampha.state.disposal import DISPOSAL, DeferredCleanup

_PART_ITEMS: Final = 1000  # a longer part is split, because each change moves the items of one part


class SortedList[Item]:
    """A list that is sorted by a key. Each item's key must be unique, and must not change."""

    def __init__(self, key: Callable[[Item], Any]) -> None:
        self._parts: Final[list[list[Item]]] = []  # none is empty
        self._starts: Final[list[Any]] = []  # the lowest key that each part may have, without the first part
        self._key: Final = key

    def __del__(self, disposal: DeferredCleanup = DISPOSAL) -> None:  # at exit, the default outlives the module's names
        for part in self._parts:
            disposal.add(part)

    def first(self) -> Item | None:
        return self._parts[0][0] if self._parts else None

    def after(self, key: Any) -> Item | None:
        """Return the first item with a higher key."""
        at = bisect_right(self._starts, key)
        for part in self._parts[at : at + 2]:
            place = bisect_right(part, key, key=self._key)
            if place < len(part):
                return part[place]
        return None

    def add(self, item: Item) -> None:
        if not self._parts:
            self._parts.append([])
        at = bisect_right(self._starts, self._key(item))
        part = self._parts[at]
        insort(part, item, key=self._key)
        if len(part) > _PART_ITEMS:
            half = len(part) // 2
            self._parts[at : at + 1] = [part[:half], part[half:]]
            self._starts.insert(at, self._key(part[half]))

    def remove(self, item: Item) -> None:
        """Remove an item, which must be in the list."""
        key = self._key(item)
        at = bisect_right(self._starts, key)
        part = self._parts[at]
        removed = part.pop(bisect_left(part, key, key=self._key))
        assert removed is item
        if not part:
            del self._parts[at]
            if self._starts:
                del self._starts[max(0, at - 1)]
