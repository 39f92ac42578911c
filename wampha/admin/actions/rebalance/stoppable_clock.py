"""Cancel all timers of the runs and counts together, because a stopped node must leave none behind."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from wampha.base.clock import Cancellable, Clock


class _Timer(NamedTuple):
    due_at: float
    handle: Cancellable


class StoppableClock:
    """A `Clock` that remembers its timers until they are due."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._timers: Final = deque[_Timer]()

    def now(self) -> float:
        return self._clock.now()

    def wall_ms(self) -> int:
        return self._clock.wall_ms()

    def call_later(self, delay_s: float, call: Callable[..., None], *args: Any) -> Cancellable:
        while self._timers and self._timers[0].due_at < self.now():
            self._timers.popleft()
        handle = self._clock.call_later(delay_s, call, *args)
        self._timers.append(_Timer(self.now() + delay_s, handle))
        return handle

    def call_soon(self, call: Callable[[], None]) -> None:
        self._clock.call_soon(call)

    def call_from_thread(self, call: Callable[[], None]) -> None:
        self._clock.call_from_thread(call)

    def stop(self) -> None:
        while self._timers:
            self._timers.pop().handle.cancel()
