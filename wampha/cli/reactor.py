"""Run a command's coroutine in the reactor, and turn signals and errors into exit statuses without a traceback."""

from __future__ import annotations

import signal
from collections.abc import Callable, Coroutine
from types import FrameType
from typing import Any, Final

from twisted.internet import defer
from twisted.internet.error import ConnectingCancelledError
from twisted.logger import globalLogBeginner
from twisted.python.failure import Failure

from wampha.cli.exit_status import CommandFailed, Exit

Work = Callable[[Any], Coroutine[Any, Any, None]]


def run(work: Work, interrupted: Exit = Exit.INTERRUPTED) -> None:
    """Run `work(reactor)` until it finishes. Raises CommandFailed.

    The first SIGINT or SIGTERM cancels the work, which may still send GOODBYE. The exit status is then `interrupted`.
    A second signal ends the process at once.
    """
    from twisted.internet import reactor  # noqa: PLC0415 - the import installs a reactor

    # Discard library logs. Everything that the user needs is raised or printed.
    observers: list[Any] = [lambda event: None]
    globalLogBeginner.beginLoggingTo(observers, redirectStandardIO=False, discardBuffer=True)
    task = _Task(reactor)
    task.run(work)
    if isinstance(task.error, defer.CancelledError | ConnectingCancelledError):
        raise CommandFailed(interrupted)
    if isinstance(task.error, CommandFailed):
        raise task.error
    if task.error is not None:
        raise CommandFailed(Exit.FAILED, f"{type(task.error).__name__}: {task.error}")


class _Task:
    def __init__(self, reactor: Any) -> None:
        self.error: BaseException | None = None
        self._reactor: Final = reactor
        self._working: defer.Deferred[None] | None = None

    def run(self, work: Work) -> None:
        self._reactor.callWhenRunning(self._start, work)
        self._reactor.run()

    def _start(self, work: Work) -> None:
        # Replace the handlers that Twisted has just installed: they would stop the reactor at once.
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._interrupt)
        self._working = defer.Deferred.fromCoroutine(work(self._reactor))
        self._working.addErrback(self._failed)
        self._working.addBoth(lambda _: self._reactor.stop())

    def _failed(self, failure: Failure) -> None:
        self.error = failure.value

    def _interrupt(self, number: int, frame: FrameType | None) -> None:
        for each in (signal.SIGINT, signal.SIGTERM):
            signal.signal(each, signal.SIG_DFL)
        self._reactor.callFromThread(self._cancel)

    def _cancel(self) -> None:
        if self._working is not None:
            self._working.cancel()
