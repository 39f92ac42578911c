"""Wait until a growing number, such as a log index, has reached a value."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from itertools import count
from typing import Final

Callback = Callable[[], None]


class Watermark:
    """Callbacks that wait for an index. They run by index, and those of one index in the order of their arrival.

    The owner keeps the number. It calls `advance` whenever the result of `has_reached` may have changed.
    """

    def __init__(self, has_reached: Callable[[int], bool]) -> None:
        self.waits: Final[list[tuple[int, int, Callback]]] = []  # a heap of (index, arrival, callback); only read it
        self._arrivals: Final = count()
        self._has_reached: Final = has_reached

    def when(self, index: int, callback: Callback) -> None:
        """Call `callback` once `index` is reached. If it is reached now, do so at once, even before queued ones."""
        if self._has_reached(index):
            callback()
        else:
            self.add(index, callback)

    def add(self, index: int, callback: Callback) -> None:
        """Queue `callback` for `advance`, even if `index` is reached."""
        heapq.heappush(self.waits, (index, next(self._arrivals), callback))

    def advance(self) -> None:
        """Run the callbacks that are due. A callback may call any method of this object."""
        waits = self.waits
        while waits and self._has_reached(waits[0][0]):
            heapq.heappop(waits)[2]()

    def clear(self) -> None:
        self.waits.clear()
