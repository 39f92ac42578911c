"""Handlers that run one at a time, or until they succeed."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from wampha_client._losses import lost_callees
from wampha_client._scope import Outcome, Scope, run

_BACKLOG_MAX: Final = 10_000
_RETRY_MIN_S: Final = 0.5
_RETRY_MAX_S: Final = 10.0
# The pauses of a handler whose calls lose their callees. The first is short, because another call may be the cause.
_AFTER_LOSSES_S: Final = (5.0, 60.0, 300.0)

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

    @property
    def is_full(self) -> bool:
        return len(self._steps) >= _BACKLOG_MAX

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
        self._on_idle()
