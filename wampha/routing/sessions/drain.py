"""Drain the sessions of a stopping node at a steady rate.

A session is served as usual until it is next. Its registrations are then removed, so that the client can register them
on another node. Its pending calls get a short time to finish, and then its connection is closed.

A session that can migrate keeps its state and only loses its connection. The node waits a while for another node to
take it over.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

import attrs

from wampha.routing.ports import Cancellable, Clock
from wampha.routing.resume.resume import ResumeCoordinator
from wampha.routing.sessions.end_reasons import STOPPING
from wampha.routing.sessions.session import Connection

BEAT_S: Final = 0.05
# Minimum sessions per second. Each costs the node that it reconnects to about 2 ms (HELLO, subscriptions,
# registrations), so this rate takes a fifth of one core and needs no spreading.
RATE_MIN: Final = 100
LINGER_S: Final = 5.0  # time for resumable sessions to migrate; libraries reconnect after a second or two
_DRAINED_MAX: Final = 500  # sessions per event-loop iteration, about 15 ms; overrides a shorter drain period


@attrs.define(eq=False, repr=False, kw_only=True)
class SessionDrain:
    """Closes a stopping node's connections at a steady rate, then calls `done` once, unless `stop` came first."""

    _clock: Clock
    _answer_s: float  # time for each session's pending calls to finish
    _resumes: ResumeCoordinator
    _done: Callable[[], None]
    _waiting: deque[Connection] = attrs.Factory(deque)
    _leaving: dict[Connection, float] = attrs.Factory(dict)  # being drained -> deadline for their calls
    _per_step: int = 0
    _linger_until: float = 0.0
    _timer: Cancellable | None = None

    def start(self, connections: Iterable[Connection], spread_s: float) -> None:
        """Spread the drain over `spread_s`, but at `RATE_MIN` connections per second or more. Start at once."""
        self._waiting.extend(connections)
        rate = max(RATE_MIN, len(self._waiting) / max(spread_s, BEAT_S))
        self._per_step = min(_DRAINED_MAX, math.ceil(rate * BEAT_S))
        self._linger_until = self._clock.now() + LINGER_S
        self._step()

    def _step(self) -> None:
        now = self._clock.now()
        for _ in range(min(self._per_step, len(self._waiting))):
            self._leaving[self._waiting.popleft()] = now + self._answer_s
        for connection, deadline in list(self._leaving.items()):
            if connection.settled() or now >= deadline:
                del self._leaving[connection]
                connection.send_away(STOPPING)
        if self._waiting or self._leaving:
            self._linger_until = now + LINGER_S
        if self._waiting or self._leaving or (now < self._linger_until and self._resumes.awaits_migrations()):
            self._timer = self._clock.call_later(BEAT_S, self._step)
        else:
            self._done()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
