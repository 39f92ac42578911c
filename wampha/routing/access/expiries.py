"""End sessions when their logins expire (protocol rule 130).

An expiry is a wall-clock time, because it must mean the same on every node and after a restart.
"""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from typing import Final

import attrs

from wampha.base.clock import Clock
from wampha.base.metrics import Counters
from wampha.routing.ports import Time
from wampha.routing.runtime.work import Steps, Work
from wampha.routing.sessions.end_reasons import LOGIN_EXPIRED
from wampha.routing.sessions.kill import SessionKiller
from wampha.routing.sessions.session import Session

_OUTDATED_MAX: Final = 1000  # entries of ended or renewed sessions, beyond one for each open session


@attrs.define(eq=False, repr=False)
class LoginExpiries:
    """The expiry times of a node's sessions. The node's tick checks the earliest, so no session needs a timer."""

    _sessions: Mapping[int, Session]  # by id
    _session_killer: SessionKiller
    _clock: Clock
    _time: Time
    _work: Work
    _counters: Counters
    _heap: list[tuple[int, int]] = attrs.field(factory=list, init=False)  # (expiry, session id), earliest first

    def watch(self, session: Session) -> dict[str, int]:
        """End the session at its login's current expiry. Return the time left, in the form that the client gets."""
        expires_ms = session.grant.expires_ms
        heapq.heappush(self._heap, (expires_ms, session.id))
        if len(self._heap) > 2 * len(self._sessions) + _OUTDATED_MAX:
            self._heap = sorted(set(filter(self._is_current, self._heap)))
        left_s = max(0, expires_ms - self._clock.wall_ms()) // 1000
        cluster_left_s = (expires_ms - self._time.now_ms()) // 1000
        if 0 < cluster_left_s < left_s:  # this node's clock is behind, and its correction would precede the renewal
            left_s = cluster_left_s
        return {"expires_in_s": left_s}

    def ticked(self) -> None:
        if self._is_due() and self not in self._work:
            self._work.begin(self, self._expiring())

    def _expiring(self) -> Steps:
        while self._is_due():
            entry = heapq.heappop(self._heap)
            if self._is_current(entry):
                self._counters.add("logins_expired")
                self._session_killer.expel([(self._sessions[entry[1]], LOGIN_EXPIRED)])
            yield None

    def _is_due(self) -> bool:
        return bool(self._heap) and self._heap[0][0] <= self._clock.wall_ms()

    def _is_current(self, entry: tuple[int, int]) -> bool:
        session = self._sessions.get(entry[1])
        return session is not None and session.grant.expires_ms == entry[0]
