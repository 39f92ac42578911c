"""Track the callees whose connection is full of calls, on all nodes (protocol rule 246)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from wampha.routing.ports import Cancellable, Ports
from wampha.routing.rpc.away_callees import AwayCallees
from wampha.routing.rpc.invocation_policy import SPREADING
from wampha.routing.runtime.parts import Part
from wampha.routing.sessions.session import Session
from wampha.state.tables import Callee, Registration

FULL: Final = 1  # a callee's *level* is its queued calls in multiples of `client_queue_bytes_max`
OVERFULL: Final = 2  # the highest level
_CHECK_S: Final = 0.05


class FullConnections(Part):
    """The levels of the callees that get calls faster than they read them. `AwayCallees` informs the other nodes."""

    def __init__(self, ports: Ports, away: AwayCallees) -> None:
        self.levels: Final = away.full_levels  # session id -> level; only of full callees
        self._local: Final[dict[Session, None]] = {}
        self._away: Final = away
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._timer: Cancellable | None = None

    def measure(self, session: Session) -> None:
        """Update a local callee's level, and keep doing so until its connection has room."""
        level = min(session.client.call_bytes // self._limits.client_queue_bytes_max, OVERFULL)
        self._away.set_full_level(session, level)
        if not level:
            self._local.pop(session, None)
            return
        self._local[session] = None
        if self._timer is None:
            self._timer = self._clock.call_later(_CHECK_S, self._measure_all)

    def _measure_all(self) -> None:
        self._timer = None
        for session in list(self._local):
            self.measure(session)

    def level(self, callee: Callee) -> int:
        return self.levels.get(callee.session, 0)

    def emptiest(self, row: Registration, callees: Sequence[Callee]) -> Sequence[Callee]:
        """Return those of `callees` that have the lowest level. Return all if the policy names one callee."""
        if row.policy not in SPREADING or not callees:
            return callees
        lowest = min(map(self.level, callees))
        return [callee for callee in callees if self.level(callee) == lowest]

    def fullest_candidate(self, row: Registration) -> Callee:
        """Return the callee with the highest level among those that may get the next call."""
        callees = self._away.present(row) or row.callees
        if row.policy in SPREADING:
            return min(callees, key=self.level)
        return max(callees, key=self.level)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
