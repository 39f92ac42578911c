"""A timeout for waiting on other nodes that does not count the time in which this process was paused."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from wampha.base.clock import Cancellable, Clock

_STEPS: Final = 8
_STEP_MIN_S: Final = 0.25
_ROUNDING_S: Final = 1e-9  # a virtual clock cannot advance by less, so the steps would never end
_LATE_S: Final = 0.25  # if a step fires later than this, the process was paused and could not receive anything


class StallTolerantTimer:
    """Calls `on_timeout(*args)` after `seconds`, unless it is cancelled.

    It runs in steps, so a pause of this process counts as one step at most. A step with a pause is never the last one,
    so the process first reads what other nodes sent meanwhile.
    """

    __slots__ = ("_args", "_clock", "_left_s", "_on_timeout", "_since", "_step_s", "_timer")

    def __init__(self, clock: Clock, seconds: float, on_timeout: Callable[..., None], *args: Any) -> None:
        self._clock: Final = clock
        self._on_timeout = on_timeout
        self._args = args
        self._left_s = seconds
        self._step_s: Final = max(_STEP_MIN_S, seconds / _STEPS)
        self._timer: Cancellable | None = None  # None once fired or cancelled
        self._step()

    def cancel(self) -> None:
        """Cancel the timer. Does nothing if it already fired."""
        if self._timer is not None:
            self._timer.cancel()
        # The callback's owner often references this timer. Break that cycle, or both would wait for the garbage
        # collector.
        self._timer = None
        self._on_timeout = _do_nothing
        self._args = ()

    def _step(self) -> None:
        self._since = self._clock.now()
        self._timer = self._clock.call_later(min(self._step_s, self._left_s), self._stepped)

    def _stepped(self) -> None:
        passed_s = self._clock.now() - self._since
        max_s = min(self._step_s, self._left_s) + _LATE_S
        self._left_s -= min(passed_s, max_s)
        if self._left_s > _ROUNDING_S:
            self._step()
        elif passed_s > max_s:
            self._timer = self._clock.call_later(_LATE_S, self._end)
        else:
            self._end()

    def _end(self) -> None:
        on_timeout = self._on_timeout
        args = self._args
        self.cancel()
        on_timeout(*args)


def _do_nothing() -> None:
    pass
