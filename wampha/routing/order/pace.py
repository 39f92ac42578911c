"""Slow down the publishers of stored events while some node cannot deliver them fast enough (protocol rule 107).

These events don't use the data links, so the links' backpressure does not cover them.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, Question
from wampha.routing.ports import Ports

_PAUSE_S: Final = 0.3  # a node that asks again every `_REPEAT_S` extends it without a break
_REPEAT_S: Final = 0.1


class SlowDown(Question, frozen=True, tag="SlowDown"):
    """Asks a node to propose no stored events for a moment."""


class Pace:
    """Sends and obeys `SlowDown`. A pause ends by itself, so a node that dies or loses its link delays no other."""

    def __init__(self, ports: Ports, *, cluster_queries: ClusterQueries) -> None:
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._cluster_queries: Final = cluster_queries
        self._asked_at = -math.inf
        self._paused_until = -math.inf
        cluster_queries.answer(SlowDown, self._pause, answers=bool)

    def pause_s(self) -> float:
        """Return how long this node must still wait before it proposes stored events."""
        return max(0.0, self._paused_until - self._clock.now())

    def slow_down(self) -> None:
        """Ask all nodes, including this one, to pause. Call this repeatedly while stored events wait for too long."""
        now = self._clock.now()
        if now >= self._asked_at + _REPEAT_S:
            self._asked_at = now
            self._counters.add("stored_events_slowed")
            with suppress(Unavailable):
                self._cluster_queries.ask(SlowDown(), lambda _: None)

    def _pause(self, _: SlowDown) -> bool:
        self._paused_until = self._clock.now() + _PAUSE_S
        return True
