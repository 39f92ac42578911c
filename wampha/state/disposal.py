"""Frees large tables in small steps. Freeing 500,000 stored events at once would block the event loop for 0.2 s.

Like the garbage collector, this serves the whole process. So it covers each place that drops a table, such as the
installation of a snapshot or the end of an abandoned transfer. It never changes what the tables contain.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final

_STEP_ITEMS: Final = 1000  # freed per step, in about 0.5 ms
_TRIMMED_BYTES: Final = 8 << 20  # of freed blocks, after which the heap is trimmed

Container = dict[Any, Any] | deque[Any] | list[Any]


class DeferredCleanup:
    """The containers that are no longer used, and whose items wait to be freed."""

    def __init__(self) -> None:
        self._containers: Final[deque[Container]] = deque()
        self._sweeps: Final[deque[Iterator[None]]] = deque()
        self.is_enabled = False  # only a running node frees in steps; other programs free at once
        self.is_in_main_thread: Callable[[], bool] = lambda: True  # a node also has a thread that loads its journal
        self.trim_heap: Callable[[], object] = int  # returns free pages to the operating system, if a node can
        self._freed_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._containers or self._sweeps)

    def add(self, container: Container) -> None:
        """Free a container's items later. Nothing else may use the container any more."""
        if self.is_enabled and container:
            self._containers.append(container)

    def count_freed(self, size: int) -> None:
        """Note that objects have replaced `size` bytes of packed events. Small objects cannot reuse that memory."""
        self._freed_bytes += size
        if self._freed_bytes > _TRIMMED_BYTES:
            self._freed_bytes = 0
            self.trim_heap()

    def run(self, sweep: Iterator[None]) -> None:
        """Run steps that free rows which no reader can see any more. A thread that loads a journal runs its own."""
        if self.is_enabled and self.is_in_main_thread():
            self._sweeps.append(sweep)
        else:
            deque(sweep, maxlen=0)

    def steps(self) -> Iterator[None]:
        """Free all waiting items, and yield after each small portion."""
        while self:
            if self._containers:
                self.free_some()
            elif next(self._sweeps[0], True):
                self._sweeps.popleft()
            yield

    def free_some(self) -> None:
        """Free a small portion of the waiting items, of which there must be some."""
        container = self._containers[0]
        if len(container) <= _STEP_ITEMS:
            self._containers.popleft()
            return
        pop = container.popitem if isinstance(container, dict) else container.pop
        for _ in range(_STEP_ITEMS):
            pop()


DISPOSAL: Final = DeferredCleanup()
