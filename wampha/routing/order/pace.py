"""Slow down the publishers of stored events while some node cannot keep up (protocol rules 107, 251, 252, 266).

These events don't use the data links, so the links' backpressure does not cover them.
"""

from __future__ import annotations

import math
from collections import deque
from contextlib import suppress
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.routing.runtime.life_cycle import Part

_PAUSE_S: Final = 0.3  # a node that asks again every `_REPEAT_S` extends it without a break
_REPEAT_S: Final = 0.1
_THROTTLED_BYTES_PER_S: Final = 1 << 19  # for all nodes together, but each gets at least an eighth
_AHEAD_BYTES_MAX: Final = 1 << 18  # of batches that some serving node has yet to apply, unless all apply them quickly
_WINDOW_BYTES_MAX: Final = 1 << 19  # of a publisher: a batch that waits, one in flight, and two that are not safe yet


class SlowDown(Question, frozen=True, tag="SlowDown"):
    """Asks a node to propose no stored events for a moment."""


class Throttle(Question, frozen=True, tag="Throttle"):
    """Asks a node to propose only few stored events for a moment."""


class StoreThrottling(Part):
    """Sends and obeys these requests. Each ends by itself, so a node that dies or loses its link delays no other."""

    def __init__(self, ports: Ports, *, cluster_queries: ClusterQueries) -> None:
        self._asked_at: Final[dict[type[Question], float]] = {}  # request -> when this node last sent it
        self._until: Final = {SlowDown: -math.inf, Throttle: -math.inf}  # request -> until when this node obeys it
        self.ahead: Final[deque[tuple[int, int]]] = deque()  # (log index, size) of own batches that were not `safe`
        self._ahead_bytes = 0  # their size
        self._recent_bytes = 0.0  # of the batches that became safe in about the last eighth of `order_wait_s`
        self._sustained_bytes = 0.0  # the same for the whole of that time
        self._ports: Final = ports
        self._clock: Final = ports.clock
        self._cluster_queries: Final = cluster_queries
        self._checked_at = -math.inf
        cluster_queries.answer(SlowDown, self._obey, answers=bool)
        cluster_queries.answer(Throttle, self._obey, answers=bool)

    def pause_s(self) -> float:
        """Return how long this node must still wait before it proposes stored events."""
        return max(0.0, self._until[SlowDown] - self._clock.now())

    def on_committed(self, index: int, size: int) -> None:
        self.ahead.append((index, size))
        self._ahead_bytes += size
        if (now := self._clock.now()) < self._until[Throttle]:
            rate = _THROTTLED_BYTES_PER_S / min(8, len(self._ports.ledger.tables.up) or 1)
            self._until[SlowDown] = max(self._until[SlowDown], now + size / rate)

    def is_too_far_ahead(self) -> bool:
        """Return True if the next batch must wait until `safe` rises. The limit grows with the slowest node's speed."""
        self._count_safe_batches()
        return self._ahead_bytes > _AHEAD_BYTES_MAX + self._recent_bytes

    def window_bytes(self) -> float:
        """Return the bytes that the slowest node has proved to apply in a quarter of `order_wait_s`, up to a limit."""
        self._count_safe_batches()
        return min(_WINDOW_BYTES_MAX, self._sustained_bytes / 4)

    def _count_safe_batches(self) -> None:
        now = self._clock.now()
        elapsed = (now - self._checked_at) / self._ports.limits.order_wait_s
        self._checked_at = now
        self._recent_bytes *= math.exp(-8 * elapsed)
        self._sustained_bytes *= math.exp(-elapsed)
        while self.ahead and self.ahead[0][0] <= self._ports.ledger.safe:
            _, size = self.ahead.popleft()
            self._ahead_bytes -= size
            self._recent_bytes += size
            self._sustained_bytes += size

    def ticked(self) -> None:
        if self._ports.ledger.throttles:
            self.slow_down(Throttle)

    def reset(self) -> None:
        self.ahead.clear()
        self._ahead_bytes = 0

    def slow_down(self, request: type[Question] = SlowDown) -> None:
        """Ask all nodes, including this one, to pause. Call this repeatedly while stored events wait for too long."""
        now = self._clock.now()
        if now >= self._asked_at.get(request, -math.inf) + _REPEAT_S:
            self._asked_at[request] = now
            self._ports.counters.add("stored_events_slowed")
            with suppress(Unavailable):
                self._cluster_queries.ask(request(), lambda _: None)

    def _obey(self, request: Question) -> bool:
        self._until[type(request)] = self._clock.now() + _PAUSE_S
        return True
