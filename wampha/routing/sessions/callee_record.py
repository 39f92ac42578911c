"""Record how one callee has handled this node's calls, for `balance: least_busy` (protocol rule 242)."""

from __future__ import annotations

from typing import Final

import attrs

CRASH: Final = "wamp.error.runtime_error"  # client libraries send this for an uncaught exception
_CRASHES: Final = 5  # in a row
_USERS: Final = 3  # fewer users may have sent bad arguments, so their crashes affect only their own calls
_OUT_S: Final = (10.0, 160.0)  # the first and the longest time for which a callee is taken out; it doubles
_HALF_LIFE_S: Final = 5.0  # of a duration, so that a callee that was slow gets another call
_WEIGHT: Final = 0.3  # of the last call in the average duration


@attrs.define(eq=False, repr=False)
class CalleeRecord:
    """The running calls, recent durations and crashes of one callee."""

    running: int = 0
    crashes: int = 0  # since its last other answer
    users: set[str] = attrs.Factory(set)  # the first authids whose calls were among those
    out_until: float = 0.0
    is_reported: bool = True  # the operator knows that it was taken out
    ended_at: float = 0.0  # of its last call
    _out_s: float = 0.0
    _duration_s: float = 0.0

    @property
    def crashes_for_all(self) -> bool:
        return len(self.users) >= _USERS

    def duration_s(self, now: float) -> float:
        return float(self._duration_s * 0.5 ** ((now - self.ended_at) / _HALF_LIFE_S))

    def end(self, answer: str | None, authid: str, sent_at: float, now: float) -> None:
        """Record a call's end. `answer` is the callee's error URI, empty for a result, and None if it gave none."""
        self.running -= 1
        before, took_s = self.duration_s(now), now - sent_at
        if took_s > before or answer == "":  # quick failures must not make a callee look fast
            self._duration_s, self.ended_at = max(took_s, before + _WEIGHT * (took_s - before)), now
        if answer == CRASH:
            self._add_crash(authid, now)
        elif answer is not None and self.crashes:
            self.crashes, self.users, self.out_until, self._out_s = 0, set(), 0.0, 0.0

    def _add_crash(self, authid: str, now: float) -> None:
        self.crashes += 1
        if not self.crashes_for_all:
            self.users.add(authid)
        if self.crashes >= _CRASHES and now >= self.out_until:
            self._out_s = min(max(2 * self._out_s, _OUT_S[0]), _OUT_S[1])
            self.out_until, self.is_reported = now + self._out_s, False
