"""Recognize a refused message when its client repeats it.

Libraries repeat an unacknowledged message on each new connection. So a refusal that closes the connection can recur
without end, and the client's later messages never arrive.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, NamedTuple

from wampha.base.clock import Clock

_REFUSED_MESSAGES_MAX: Final = 50_000  # about 10 MB; beyond this, the one with the oldest repetition is forgotten
_FORGET_S: Final = 3600.0  # after this long, the same topic and packet identifier belong to a new message
_TRIES: Final = 3  # a device that restarts uses the same identifiers again, so two refusals may be unrelated
_PAUSE_MAX_S: Final = 60.0  # a longer pause counts as this, since the message may have got through meanwhile


class _Refusals(NamedTuple):
    times: int
    repeated_s: float
    last_at: float


class Repeats:
    """The messages that have ended connections of one listener. A key names a client and its message."""

    def __init__(self, clock: Clock, repeat_max_s: float | None) -> None:
        self._refused: Final[dict[int, _Refusals]] = {}  # hash of a key -> its refusals; the latest one is last
        self._clock: Final = clock
        self._repeat_max_s: Final = repeat_max_s

    def count(self, key: Hashable) -> int:
        """Count a connection that a message has ended. Return the number of those so far."""
        return self._add(hash(key)).times

    def is_repeat(self, key: Hashable) -> bool:
        """Count a refusal with a lasting cause. Return True unless it is the message's first."""
        return self.count(key) > 1

    def is_overdue(self, key: Hashable) -> bool:
        """Count a refusal with a temporary cause. Return True if the message was repeated for `repeat_max_s`."""
        if self._repeat_max_s is None:
            return False
        refusals = self._add(hash(key))
        if refusals.times < _TRIES or refusals.repeated_s < self._repeat_max_s:
            return False
        del self._refused[hash(key)]
        return True

    def _add(self, key: int) -> _Refusals:
        now = self._clock.now()
        known = self._refused.pop(key, None)
        if known is None or now - known.last_at > _FORGET_S:
            known = _Refusals(0, 0.0, now)
        repeated_s = known.repeated_s + min(now - known.last_at, _PAUSE_MAX_S)
        self._refused[key] = refusals = _Refusals(known.times + 1, repeated_s, now)
        if len(self._refused) > _REFUSED_MESSAGES_MAX:
            del self._refused[next(iter(self._refused))]
        return refusals
