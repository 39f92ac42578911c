"""Run the disk access of a web path in threads, so that a slow disk delays only that path."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from twisted.python.failure import Failure

from wampha.config.paths import PathSettings
from wampha.extensions.web.context import WebContext
from wampha.system.logger import Logger
from wampha.system.threads import THREADS_MAX

_DISK_TASKS_MAX: Final = 32  # in the thread pool, which cannot cancel them; further tasks wait in the queue
_HANGING_S: Final = 10.0  # without progress in any thread

_log: Final = Logger(namespace="wampha.web")


class DiskQueue:
    """A path's thread pool for disk access, and the tasks that wait for it.

    The queue needs no limit of its own: each request has one task at a time, and connections are limited.
    """

    def __init__(self, context: WebContext[PathSettings]) -> None:
        self._queued: Final[OrderedDict[Any, tuple[Callable[[], Any], Callable[[Any], None]]]] = OrderedDict()
        self._workers: Final = context.shared.new_thread_pool()
        self._reactor: Final = context.service.reactor
        self._running = 0
        self._progress_at = 0.0

    @property
    def is_hanging(self) -> bool:
        """Return True if all of this path's threads are busy, and none has finished a task for 10 s."""
        return self._running >= THREADS_MAX and self._reactor.seconds() - self._progress_at > _HANGING_S

    def run(self, request: Any, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Run `work` in a thread, and pass its result to `done`. Pass None if `work` failed or never ran."""
        self._queued[request] = work, done
        self._start_tasks()

    def cancel(self, request: Any) -> None:
        """Remove the request's queued task, and call its `done` with None. A task in the thread pool continues."""
        if request in self._queued:
            _, done = self._queued.pop(request)
            done(None)

    def _start_tasks(self) -> None:
        while self._queued and self._running < _DISK_TASKS_MAX:
            request, (work, done) = self._queued.popitem(last=False)
            if self._running < THREADS_MAX:
                self._progress_at = self._reactor.seconds()
            self._running += 1
            if not self._workers.run(partial(_attempt, work), partial(self._on_done, request, done)):
                self._running -= 1
                done(None)

    def _on_done(self, request: Any, done: Callable[[Any], None], result: Any) -> None:
        self._running -= 1
        self._progress_at = self._reactor.seconds()
        self._start_tasks()
        if isinstance(result, Failure):
            _log.failure("cannot serve a file", result)
            result = None
        try:
            done(result)
        except Exception:  # Twisted handles an error in `render` in the same way
            request.processingFailed(Failure())


def _attempt(work: Callable[[], Any]) -> Any:
    try:
        return work()
    except Exception:  # the event loop logs it
        return Failure()
