"""Limits a session's message rate, with a burst allowance.

When a message exceeds the limit, the router stops reading from the connection (`errors.RetryLater`). TCP backpressure
then slows the client down, and no message is lost or reordered.

Calls that keep a session alive, such as heartbeats, have an allowance of their own. Beyond that, they count as usual.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final, NoReturn

from wampha.base.clock import Cancellable, Clock
from wampha.base.metrics import Counters
from wampha.errors import TooFast
from wampha.routing.ports import Outbox
from wampha.routing.rules.client_features import LIFE_SIGN_S

_BATCH_S: Final = 0.05  # a paused session waits for this much allowance, so that not every message needs a timer
_UPKEEP_PER_S: Final = 5.0  # the client libraries make one call per heartbeat, and a few after a login
_UPKEEP_BURST: Final = 20
_SHOWN_S: Final = 5.0  # the list of sessions shows one as throttled for this long after its last wait
_ROUNDING: Final = 1e-6  # in intervals; keeps floating-point error from delaying a message


class RateLimiter:
    """A session's rate limiter. It has a timer only while a message waits.

    Each message is due one interval after the previous one, or now if that is later. It may arrive up to `burst - 1`
    intervals early.
    """

    __slots__ = (
        "_batch",
        "_clock",
        "_counters",
        "_due",
        "_early_max",
        "_interval",
        "_outbox",
        "_show_life",
        "_showed_life_at",
        "_throttled_since",
        "_timer",
        "_upkeep_due",
        "_waited_at",
    )

    def __init__(
        self,
        *,
        per_s: float,
        burst: int,
        clock: Clock,
        outbox: Outbox,
        counters: Counters,
        show_life: Callable[[], None],
    ) -> None:
        """`per_s` is the sustained rate and must be positive. `burst` is the number of messages allowed at once."""
        self._clock: Final = clock
        self._outbox: Final = outbox
        self._counters: Final = counters
        self._show_life: Final = show_life
        self._interval: Final = 1.0 / per_s
        self._early_max: Final = (burst - 1 + _ROUNDING) * self._interval
        self._batch: Final = min(burst, max(1.0, per_s * _BATCH_S))
        self._due = clock.now()  # when the next message is due
        self._upkeep_due = self._due
        self._timer: Cancellable | None = None
        self._waited_at = -math.inf
        self._throttled_since = self._due
        self._showed_life_at = self._due

    @property
    def per_s(self) -> float:
        return 1.0 / self._interval

    def is_throttling(self) -> bool:
        """Return True if a message waits for this limit, or has done so lately."""
        return self._timer is not None or self._clock.now() < self._waited_at + _SHOWN_S

    def throttled_s(self) -> float:
        """Return the time for which `is_throttling` has been True. Call this only while a message waits."""
        return self._clock.now() - self._throttled_since

    def take(self) -> None:
        """Count one message from the client. Above the rate, raise TooFast instead, so that the message waits."""
        now = self._clock.now()
        early = self._due - now
        if early > self._early_max:
            self._wait(early - self._early_max)
        self._due = max(self._due, now) + self._interval

    def take_upkeep(self) -> bool:
        """Count a call that keeps the session alive, and return True. Return False if that allowance is used up."""
        now = self._clock.now()
        if (self._upkeep_due - now) * _UPKEEP_PER_S > _UPKEEP_BURST - 1 + _ROUNDING:
            return False
        self._upkeep_due = max(self._upkeep_due, now) + 1 / _UPKEEP_PER_S
        return True

    def give_back(self) -> None:
        """Undo `take` for a message that must wait for another reason. Its retry counts again."""
        self._due -= self._interval

    def release(self) -> None:
        """Continue reading from the client if this limiter paused it. Called when the limiter is discarded."""
        if self._timer is not None:
            self._timer.cancel()
            self._unblock()

    def _wait(self, seconds: float) -> NoReturn:
        now = self._clock.now()
        if not self.is_throttling():
            self._throttled_since = now
        if now >= max(self._throttled_since, self._showed_life_at) + LIFE_SIGN_S:
            self._showed_life_at = now
            self._show_life()
        if self._timer is None:
            self._counters.add("sessions_throttled")
            self._timer = self._clock.call_later(seconds + (self._batch - 1.0) * self._interval, self._unblock)
        raise TooFast(self)

    def _unblock(self) -> None:
        self._timer = None
        self._waited_at = self._clock.now()
        self._outbox.unblock(self)
