"""Let coroutines wait for the router's callbacks, and for time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, TypeVar

from twisted.internet import defer

from wampha.errors import RetryLater
from wampha.routing.ports import Clock
from wampha.system.logger import Logger

POLL_S: Final = 0.02
_PORTION_S: Final = 0.005  # per event-loop iteration; a node's death or one log entry can wake thousands of coroutines
_Result = TypeVar("_Result")
_log = Logger(namespace="wampha.mqtt")


def run(coroutine: Coroutine[Any, Any, None]) -> None:
    """Start a coroutine, and log it if it fails."""
    defer.Deferred.fromCoroutine(coroutine).addErrback(partial(_log.failure, "internal error in an MQTT session"))


class Waiting:
    """Awaitables that continue after the current input, never inside a call from the router."""

    def __init__(self, clock: Clock) -> None:
        self._due: Final[deque[tuple[defer.Deferred[Any], Any]]] = deque()  # with their results
        self._clock: Final = clock
        self._is_scheduled = False

    def callback(self, start: Callable[[Callable[..., None]], object]) -> defer.Deferred[Any]:
        """Call `start` with a callback, and wait for the first call of that. The result is its argument, if any."""
        result: defer.Deferred[Any] = defer.Deferred()
        start(partial(self._wake, result))
        return result

    def _wake(self, result: defer.Deferred[Any], value: Any = None) -> None:
        self._due.append((result, value))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._clock.call_soon(self._continue)

    def _continue(self) -> None:
        due, until = self._due, self._clock.now() + _PORTION_S
        while due and self._clock.now() < until:
            result, value = due.popleft()
            if not result.called:
                result.callback(value)
        self._is_scheduled = bool(due)
        if due:
            self._clock.call_later(0, self._continue)

    def sleep(self, delay_s: float = POLL_S) -> defer.Deferred[None]:
        return self.callback(partial(self._clock.call_later, delay_s))

    async def until(self, is_met: Callable[[], object], timeout_s: float) -> bool:
        """Wait until `is_met` returns a true value. Return False if the time is up first."""
        deadline = self._clock.now() + timeout_s
        while not is_met():
            if self._clock.now() >= deadline:
                return False
            await self.sleep()
        return True

    async def retrying(self, attempt: Callable[[], _Result]) -> _Result:
        """Call `attempt` again while it raises RetryLater."""
        while True:
            try:
                return attempt()
            except RetryLater:
                await self.sleep()


class Slots:
    """Limits the coroutines in a `with await slots.take()` block. Twisted's semaphore would recurse."""

    def __init__(self, waiting: Waiting, count: int) -> None:
        self._queue: Final[deque[Callable[[], None]]] = deque()
        self._waiting: Final = waiting
        self._count: Final = count
        self._free = count
        self._resets = 0

    async def take(self) -> ExitStack:
        slot, resets = ExitStack(), self._resets
        if self._free:
            self._free -= 1
        else:
            await self._waiting.callback(self._queue.append)
        slot.callback(self._release, resets)
        return slot

    def _release(self, resets: int) -> None:
        if resets != self._resets:
            return
        if self._queue:
            self._queue.popleft()()
        else:
            self._free += 1

    def reset(self) -> None:
        """Free all slots, and never continue the coroutines that wait now."""
        self._queue.clear()
        self._free, self._resets = self._count, self._resets + 1
