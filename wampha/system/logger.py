"""Provide loggers with a fixed namespace, and a rate limit for log lines."""

from __future__ import annotations

from typing import Final, Self

from twisted.internet.error import ConnectError
from twisted.python.failure import Failure

from twisted import logger
from wampha.base.clock import Clock


class Logger(logger.Logger):
    """Twisted's logger, except that as a class attribute it does not replace its namespace with the class's name."""

    def __get__(self, instance: object, owner: type | None = None) -> Self:
        return self


def reason_of(failure: Failure) -> str:
    """Return a failure's message. For an error of Twisted's web client, return that of its last nested reason."""
    if isinstance(failure.value, ConnectError) and isinstance(failure.value.args[0], Failure):
        # The socket failed before Twisted read its error number. The message would have a traceback and a clean close.
        return "the connection attempt failed"
    reasons = getattr(failure.value, "reasons", None)
    return reason_of(reasons[-1]) if reasons else failure.getErrorMessage() or type(failure.value).__name__


class LogRateLimit:
    """A rate limit for a log line that clients can trigger at will: one line in ten seconds."""

    EVERY_S: Final = 10.0

    def __init__(self, clock: Clock) -> None:
        self._clock: Final = clock
        self._silent_until = 0.0
        self._unlogged = 0

    def due(self) -> int:
        """Count one occurrence. Return 0 if it is too soon to log, or else the occurrences since the last line."""
        self._unlogged += 1
        now = self._clock.now()
        if now < self._silent_until:
            return 0
        count = self._unlogged
        self._unlogged = 0
        self._silent_until = now + self.EVERY_S
        return count
