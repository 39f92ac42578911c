"""Let coroutines wait for the router's callbacks, and for time."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final, TypeVar

from twisted.internet import defer

from wampha.errors import RetryLater
from wampha.routing.ports import Clock
from wampha.system.logger import Logger

POLL_S: Final = 0.02
_Result = TypeVar("_Result")
_log = Logger(namespace="wampha.mqtt")


def run(coroutine: Coroutine[Any, Any, None]) -> None:
    """Start a coroutine, and log it if it fails."""
    defer.Deferred.fromCoroutine(coroutine).addErrback(partial(_log.failure, "internal error in an MQTT session"))


class Waiting:
    """Awaitables that continue after the current input, never inside a call from the router."""

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock

    def callback(self, start: Callable[[Callable[..., None]], object]) -> defer.Deferred[Any]:
        """Call `start` with a callback, and wait for the first call of that. The result is its argument, if any."""
        result: defer.Deferred[Any] = defer.Deferred()

        def finish(value: Any) -> None:
            if not result.called:
                result.callback(value)

        start(lambda value=None: self._clock.call_soon(partial(finish, value)))
        return result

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
