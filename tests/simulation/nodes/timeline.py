"""Virtual time for a simulated world, and processes that can pause, run slowly and die."""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable
from typing import Any

CREEP_S = 1e-7  # each reading advances the clock a little, so that a busy loop cannot wait forever

Due = list[Any]  # [time, sequence, call or None, arguments]


class Timeline:
    """Runs scheduled calls in time order. Calls with equal times run in the order in which they were scheduled."""

    def __init__(self) -> None:
        self.time = 1000.0
        self.steps = 0
        self.current: Process | None = None  # the process that is running
        self._heap: list[Due] = []
        self._sequence = 0

    def now(self) -> float:
        self.time += CREEP_S
        return self.time

    def after(self, delay_s: float, call: Callable[..., Any], *args: Any) -> Due:
        """Schedule a call. To cancel it, set the call in the returned list to None."""
        self._sequence += 1
        due: Due = [self.time + delay_s if delay_s > 0 else self.time, self._sequence, call, args]
        heapq.heappush(self._heap, due)
        return due

    def pending(self) -> int:
        return sum(due[2] is not None for due in self._heap)

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """Advance the time. Stop and return True as soon as `until()` is true after a step."""
        heap, end, pop = self._heap, self.time + seconds, heapq.heappop
        while heap and heap[0][0] <= end:
            at, _, call, args = pop(heap)
            if call is None:
                continue
            if at > self.time:  # noqa: PLR1730 - `max` is slow, and this runs for every step
                self.time = at
            self.steps += 1
            call(*args)
            if until is not None and until():
                return True
        self.time = max(self.time, end)
        return until is not None and until()


class Process:
    """A process that handles one event at a time, unless it is paused, busy or dead.

    `failed` gets any exception that an event raises. The sockets in `dirty` are flushed after each event.
    """

    def __init__(self, timeline: Timeline, chance: random.Random, name: str) -> None:
        self.timeline, self.name = timeline, name
        self.alive, self.stopped = True, False
        self.cost_s = 0.0  # processing time per event
        self.failed: Callable[[Exception], None] = _raise
        self.dirty: list[Any] = []
        self._chance = chance
        self._busy_until = 0.0
        self._waiting: deque[tuple[bool, Callable[..., Any], tuple[Any, ...]]] = deque()
        self._draining = False

    def enter(self, call: Callable[..., Any], *args: Any, timer: bool = False) -> None:
        """Run `call` in this process now, or as soon as the process can run."""
        if not self.alive:
            return
        if self.timeline.current is self:  # one turn at a time
            self.timeline.after(0.0, lambda: self.enter(call, *args, timer=timer))
        elif self.stopped or self._waiting or self.timeline.time < self._busy_until:
            self._waiting.append((timer, call, args))
            self._drain_later()
        else:
            self._turn(call, args)

    def enter_timer(self, call: Callable[[], None]) -> None:
        """Run a timer's `call` as `enter` does, with a shortcut for an idle process."""
        timeline = self.timeline
        if self.stopped or self._waiting or timeline.time < self._busy_until or timeline.current is self:
            self.enter(call, timer=True)
        elif self.alive:
            self._turn(call, ())

    def stop(self) -> None:
        """Pause the process, as SIGSTOP does. Its machine keeps running."""
        self.stopped = True

    def wake(self) -> None:
        """Resume the process. Due timers keep their order, and socket events are mixed in at random."""
        self.stopped = False
        timers = deque(entry for entry in self._waiting if entry[0])
        others = [entry for entry in self._waiting if not entry[0]]
        self._chance.shuffle(others)
        timers_first = self._chance.random() < 0.3
        merged: deque[Any] = deque()
        while timers or others:
            take_timer = timers and (not others or timers_first or self._chance.random() < 0.5)
            merged.append(timers.popleft() if take_timer else others.pop())
        self._waiting = merged
        self._drain_later()

    def end(self) -> None:
        self.alive = False
        self._waiting.clear()

    def _turn(self, call: Callable[..., Any], args: tuple[Any, ...]) -> None:
        self.timeline.current = self
        try:
            call(*args)
        except Exception as exception:
            self.failed(exception)
        dirty = self.dirty
        while dirty:
            dirty.pop(0).flush()
        self.timeline.current = None
        if self.cost_s:
            self._busy_until = self.timeline.time + self.cost_s * self._chance.uniform(0.5, 1.5)

    def _drain_later(self) -> None:
        if not self._draining and self._waiting and not self.stopped:
            self._draining = True
            self.timeline.after(max(0.0, self._busy_until - self.timeline.time), self._drain)

    def _drain(self) -> None:
        self._draining = False
        while self._waiting and self.alive and not self.stopped and self.timeline.time >= self._busy_until:
            _, call, args = self._waiting.popleft()
            self._turn(call, args)
        self._drain_later()


def _raise(exception: Exception) -> None:
    raise exception
