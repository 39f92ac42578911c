"""Loggers whose lines name the part of the router that wrote them, whatever the module and class are called."""

from __future__ import annotations

from typing import Final, Self

from twisted.python.failure import Failure

from twisted import logger
from wampha.routing.ports import Clock


class Logger(logger.Logger):
    """Twisted's, but as an attribute of a class it keeps its own namespace."""

    def __get__(self, instance: object, owner: type | None = None) -> Self:
        return self


def reason_of(failure: Failure) -> str:
    """Why something has failed. Twisted's web client has a list of reasons within the one that it gives."""
    reasons = getattr(failure.value, "reasons", None)
    return reason_of(reasons[-1]) if reasons else failure.getErrorMessage() or type(failure.value).__name__


class LogRateLimit:
    """Bounds a line that anybody could bring about as often as he likes: one in ten seconds stands for all."""

    EVERY_S: Final = 10.0

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._silent_until = 0.0
        self._untold = 0

    def due(self) -> int:
        """It has happened once more. How often since the last line, if there may be one now; else 0."""
        self._untold += 1
        now = self._clock.now()
        if now < self._silent_until:
            return 0
        count, self._untold = self._untold, 0
        self._silent_until = now + self.EVERY_S
        return count
