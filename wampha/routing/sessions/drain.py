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

from wampha.routing.ports import Cancellable, Clock
from wampha.routing.resume.resume import ResumeCoordinator
from wampha.routing.sessions.end_reasons import STOPPING
from wampha.routing.sessions.session import Connection

BEAT_S: Final = 0.05
# Minimum sessions per second. Each costs the node that it reconnects to about 2 ms (HELLO, subscriptions,
# registrations), so this rate takes a fifth of one core and needs no spreading.
RATE_MIN: Final = 100
LINGER_S: Final = 5.0  # time for resumable sessions to migrate; libraries reconnect after a second or two
_TURN_MAX: Final = 500  # sessions per event-loop iteration, about 15 ms; overrides a shorter drain period


class SessionDrain:
    """Closes the given connections in batches, then calls `done` once unless it was stopped."""

    def __init__(
        self,
        *,
        connections: Iterable[Connection],
        clock: Clock,
        spread_s: float,
        answer_s: float,
        resumes: ResumeCoordinator,
        done: Callable[[], None],
    ) -> None:
        """Spread the sessions over `spread_s`, or less if they are few. Each gets `answer_s` to finish its calls."""
        self._clock: Final = clock
        self._answer_s: Final = answer_s
        self._resumes: Final = resumes
        self._linger_until = 0.0
        self._done: Final = done
        self._waiting: Final = deque(connections)
        self._leaving: dict[Connection, float] = {}  # connections being drained -> deadline for their calls
        rate = max(RATE_MIN, len(self._waiting) / max(spread_s, BEAT_S))
        self._per_step: Final = min(_TURN_MAX, math.ceil(rate * BEAT_S))
        self._timer: Cancellable | None = None

    def start(self) -> None:
        """Start draining. The first batch begins before this returns."""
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
