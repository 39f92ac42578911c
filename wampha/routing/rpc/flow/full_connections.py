"""Track the callees whose connection is full of calls, on all nodes, and know the budget (protocol rule 246).

A callee that reads slowly must not be disconnected because of its callers' uploads. So its node buffers the calls, and
gives the connection a *level*. The higher the level, the more callers on all nodes must wait (`caller_pacing.py`).

The full connections of a process share one budget. The levels stay below the limits at which the node would end a
session, because several uploads at once could otherwise reach those.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from wampha.base.clock import Cancellable
from wampha.limits import MIB
from wampha.routing.ports import Ports
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.rules.reading_credit import Reader
from wampha.routing.rules.slow_policy import QUEUE_STEPS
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
FIRST_CREDIT_S: Final = 3.0  # more than a subscriber's, because a callee may be at work on its first large call


class FullConnections(Part):
    """The levels of the callees that get calls faster than they read them. `AwayCallees` informs the other nodes."""

    def __init__(self, ports: Ports, away: AwayCallees) -> None:
        self.levels: Final = away.full_levels  # session id -> level; only of full callees
        self._local: Final[dict[Session, int]] = {}  # full callee -> bytes of its unread calls
        self._readers: Final[dict[Session, Reader]] = {}  # the callees that were full, until they have caught up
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
            self._forget_if_caught_up(session)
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
        """Decide if a full callee reads too slowly for its callers to wait."""
        now = self._clock.now()
        read_bytes = session.client.read_bytes
        reader = self._readers.setdefault(session, Reader(read_bytes, now, FIRST_CREDIT_S))
        reader.update(read_bytes, now)
        self._away.set_stalled(session, is_stalled=not reader.is_fast(now))

    def _forget_if_caught_up(self, session: Session) -> None:
        """Keep a callee's credit while it is behind. Otherwise a slow one would get a new credit after each call."""
        if session.client.call_bytes < self._limits.client_queue_bytes_max // QUEUE_STEPS:
            self._readers.pop(session, None)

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
        """Return True if the callee's connection is full, and the callee reads it fast."""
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

    def ticked(self) -> None:
        for session in list(self._readers):
            self._forget_if_caught_up(session)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
