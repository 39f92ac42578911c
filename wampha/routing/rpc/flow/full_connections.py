"""Track the callees whose connection is full of calls, on all nodes, and know the budget (protocol rule 246).

A callee that reads slowly must not be disconnected because of its callers' uploads. So its node buffers the calls, and
gives the connection a *level*. The higher the level, the more callers on all nodes must wait (`caller_pacing.py`).

The full connections of a process share one budget. The levels stay below the limits at which the node would end a
session, because several uploads at once could otherwise reach those.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from wampha.base.clock import Cancellable
from wampha.limits import MIB
from wampha.routing.ports import Ports
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session
from wampha.state.tables import Callee, Registration

# The *levels* of a callee's connection. Other nodes get these numbers.
FULL: Final = 1  # its unread calls have reached `client_queue_bytes_max`
OVERFULL: Final = 2  # also, the full connections of its process together hold the budget, and twice that limit
FLOODED: Final = 3  # they have kept growing, although the large senders are held back
CLOSED: Final = 4  # they have kept growing, although the large calls of all sessions that can wait are held back
_DEFAULT_BUDGET_BYTES: Final = 256 * MIB
_MEMORY_SHARE: Final = 1 / 8  # a buffered call takes its size twice: as a payload, and as a frame
_CHECK_S: Final = 0.05
STALLED_AFTER_S: Final = 3.0  # without reading from a full connection


class _Reading(NamedTuple):
    """The progress of a full callee."""

    read_bytes: int
    read_at: float  # when `read_bytes` last grew, or the connection became full


class FullConnections(Part):
    """The levels of the callees that get calls faster than they read them. `AwayCallees` informs the other nodes."""

    def __init__(self, ports: Ports, away: AwayCallees) -> None:
        self.levels: Final = away.full_levels  # session id -> level; only of full callees
        self._local: Final[dict[Session, int]] = {}  # full callee -> bytes of its unread calls
        self._readings: Final[dict[Session, _Reading]] = {}  # the same callees -> their progress
        self._local_bytes = 0  # the sum of the unread calls
        self.memory_bytes = math.inf  # this process's part of the node's memory
        self._away: Final = away
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._timer: Cancellable | None = None

    def budget(self) -> int:
        """Return the bytes of calls that this process buffers before it holds any sender back."""
        return self._limits.calls_bytes_max or int(min(_DEFAULT_BUDGET_BYTES, _MEMORY_SHARE * self.memory_bytes))

    def one_holds_budget(self) -> bool:
        """Return True if a single full connection holds the budget. OVERFULL then depends on its own calls."""
        return self.budget() <= self._limits.client_queue_bytes_max

    def measure(self, session: Session) -> None:
        """Update a local callee's level, and keep doing so until its connection has room."""
        unread_bytes = session.client.call_bytes
        self._local_bytes -= self._local.pop(session, 0)
        if unread_bytes < self._limits.client_queue_bytes_max:
            self._readings.pop(session, None)
            self._away.set_stalled(session, is_stalled=False)
            self._away.set_full_level(session, 0)
            return
        self._local[session] = unread_bytes
        self._local_bytes += unread_bytes
        self._away.set_full_level(session, self._level_of_full(session))
        self._measure_reading(session)
        if self._timer is None:
            self._timer = self._clock.call_later(_CHECK_S, self._measure_all)

    def _measure_reading(self, session: Session) -> None:
        """Decide if a full callee has stopped reading."""
        now = self._clock.now()
        read_bytes = session.client.read_bytes
        former = self._readings.get(session)
        read_at = now if former is None or read_bytes > former.read_bytes else former.read_at
        self._readings[session] = _Reading(read_bytes, read_at)
        self._away.set_stalled(session, is_stalled=now >= read_at + STALLED_AFTER_S)

    def _level_of_full(self, session: Session) -> int:
        """Return the level of a full connection. It depends on all full connections of this process."""
        queue_bytes = self._limits.client_queue_bytes_max
        fatal_bytes = self._limits.clients_queue_bytes_max  # the node would end a callee's session
        if session.connection is None:
            fatal_bytes = min(fatal_bytes, self._limits.detached_bytes_max)
        safe_bytes = fatal_bytes // 2
        excess_bytes = self._local_bytes - queue_bytes * len(self._local)
        if excess_bytes >= min(self.budget() + 2 * queue_bytes, safe_bytes):
            return CLOSED
        if excess_bytes >= self.budget() + queue_bytes:
            return FLOODED
        if self._local_bytes >= safe_bytes:
            return OVERFULL
        counted_bytes = self._local[session] if self.one_holds_budget() else self._local_bytes
        return OVERFULL if counted_bytes >= max(self.budget(), 2 * queue_bytes) else FULL

    def _measure_all(self) -> None:
        self._timer = None
        for session in list(self._local):
            self.measure(session)

    def level(self, callee: Callee) -> int:
        return self.levels.get(callee.session, 0)

    def reads_backlog(self, callee: Callee) -> bool:
        """Return True if the callee's connection is full, and the callee still reads it."""
        return self.level(callee) >= FULL and not self._away.is_stalled(callee)

    def emptiest(self, row: Registration, callees: Sequence[Callee]) -> Sequence[Callee]:
        """Return those of `callees` that have the lowest level. Return all if the policy names one callee."""
        if row.policy not in SPREADING or not callees:
            return callees
        lowest = min(map(self.level, callees))
        return [callee for callee in callees if self.level(callee) == lowest]

    def level_for_call(self, row: Registration) -> int:
        """Return the highest level among the callees that may get the next call."""
        if not self.levels:
            return 0
        levels = map(self.level, self._away.present(row) or row.callees)
        return min(levels) if row.policy in SPREADING else max(levels)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
