"""A sorted set of URIs with fast lookup by prefix."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right, insort
from itertools import islice
from operator import itemgetter
from typing import Final

_PART_MAX: Final = 2000  # URIs per list, which limits how many an insertion moves
_first: Final = itemgetter(0)


class SortedUris:
    """A sorted set, stored as several non-empty sorted lists."""

    __slots__ = ("_parts",)

    def __init__(self) -> None:
        self._parts: Final[list[list[str]]] = []

    def add(self, uri: str) -> None:
        """Add a URI, which must not be in the set yet."""
        if not self._parts:
            self._parts.append([uri])
            return
        at = self._part_index(uri)
        part = self._parts[at]
        insort(part, uri)
        if len(part) > _PART_MAX:
            half = len(part) // 2
            self._parts[at : at + 1] = [part[:half], part[half:]]

    def remove(self, uri: str) -> None:
        """Remove a URI, which must be in the set."""
        at = self._part_index(uri)
        part = self._parts[at]
        del part[bisect_left(part, uri)]
        if not part:
            del self._parts[at]

    def beginning_with(self, prefix: str, enough: float = math.inf) -> list[str]:
        """Return the URIs that start with the given string, in sorted order. Stop early with more than `enough`."""
        found: list[str] = []
        for part in islice(self._parts, self._part_index(prefix), None):
            end = bisect_right(part, prefix, key=itemgetter(slice(len(prefix))))
            found += part[bisect_left(part, prefix) : end]
            if end < len(part) or len(found) > enough:
                break
        return found

    def _part_index(self, uri: str) -> int:
        """Return the index of the list that contains the URI, or would contain it."""
        return max(0, bisect_right(self._parts, uri, key=_first) - 1)
