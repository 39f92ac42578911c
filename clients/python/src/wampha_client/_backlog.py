"""Handlers that run one at a time, in limited numbers, or until they succeed."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from wampha_client._losses import lost_callees
from wampha_client._scope import Outcome, Scope, run

_BACKLOG_MAX: Final = 10_000
_FULL_PAGES_MAX: Final = 64  # the limit for large events; a node cuts a page at 1 MiB by default
_RETRY_MIN_S: Final = 0.5
_RETRY_MAX_S: Final = 10.0
# The pauses of a handler whose calls lose their callees. The first is short, because another call may be the cause.
_AFTER_LOSSES_S: Final = (5.0, 60.0, 300.0)
_CHECK_S: Final = 0.125  # between two counts of the unfinished handlers
_STALL_CHECKS: Final = 80
_STALL_FINISHED_MIN: Final = 10  # handlers in that many checks, so one per second

Step = Callable[[], object]
Attempt = Callable[[], Outcome[Any]]  # runs a handler once, and reports its exception


async def persist(scope: Scope, handler: Attempt, is_needed: Callable[[], bool] = lambda: True) -> None:
    """Run a handler with backoff until it succeeds, or is no longer needed. Raises the scope's error at its end."""
    pause_s = _RETRY_MIN_S
    long_pauses_s = iter(_AFTER_LOSSES_S)
    while is_needed():
        try:
            await scope.guard(handler())
            return
        except Exception as error:
            if lost_callees(error):
                pause_s = next(long_pauses_s, _AFTER_LOSSES_S[-1])
            await scope.sleep(pause_s * (0.5 + random.random()))
            pause_s = min(2 * pause_s, _RETRY_MAX_S)


class Backlog:
    """The queued handlers of a `sequential` subscription. Each starts after the one before it has succeeded."""

    def __init__(self, scope: Scope, on_idle: Step) -> None:
        self._steps: Final[deque[tuple[Attempt, Step]]] = deque()  # (handler, action after it); the first runs
        self._scope: Final = scope
        self._on_idle: Final = on_idle
        self._full_pages = 0  # since it was last empty

    @property
    def is_full(self) -> bool:
        return len(self._steps) >= _BACKLOG_MAX or self._full_pages >= _FULL_PAGES_MAX

    def note_full_page(self) -> None:
        """Count a page of the history that the node has cut. The client does not know the sizes of single events."""
        if self._steps:
            self._full_pages += 1

    def add(self, handler: Attempt, then: Step = lambda: None) -> None:
        if len(self._steps) > 1 and self._steps[-1][0] is handler:  # one reload covers both losses
            return
        self._steps.append((handler, then))
        if len(self._steps) == 1:
            run(self._work()).when_failed(lambda _: self._steps.clear())

    async def _work(self) -> None:
        while self._steps:
            handler, then = self._steps[0]
            await persist(self._scope, handler)
            then()
            self._steps.popleft()
        self._full_pages = 0
        self._on_idle()


class Unfinished:
    """The running handlers of a catch-up without `sequential`. Too many of them pause the catch-up."""

    def __init__(self, scope: Scope, on_room: Step) -> None:
        self._handlers: Final[set[Outcome[Any]]] = set()
        self._scope: Final = scope
        self._on_room: Final = on_room
        self._is_waiting = False

    def add(self, handler: Outcome[Any]) -> None:
        self._handlers.add(handler)
        handler.when_done(lambda: self._handlers.discard(handler))

    def must_pause(self) -> bool:
        """Return True if too many handlers are running. In that case, call `on_room` later."""
        if len(self._handlers) > _BACKLOG_MAX and not self._is_waiting:
            self._is_waiting = True
            run(self._wait())
        return self._is_waiting

    async def _wait(self) -> None:
        """Wait until half are left. Stop counting handlers that hardly finish, since they may wait for later events."""
        count_before = len(self._handlers)
        checks = 0
        while len(self._handlers) > _BACKLOG_MAX // 2:
            await self._scope.sleep(_CHECK_S)
            checks += 1
            if checks % _STALL_CHECKS:
                continue
            if count_before - len(self._handlers) < _STALL_FINISHED_MIN:
                self._handlers.clear()
            count_before = len(self._handlers)
        self._is_waiting = False
        self._on_room()
