"""The node's clock: monotonic, the same for all timers, and steady while a machine is suspended."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from wampha.routing.ports import Cancellable, Clock

# protocol.md, section 1: a lease must have run out when a suspended machine wakes. Linux only; elsewhere (development)
# the monotonic clock is the best there is.
_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

_NOW_S: Final = 0.001  # a timer may end so early
_SOON: Final = 0.6  # of its time: what is postponed twice in that never wakes the process in vain


boottime: Final[Callable[[], float]] = partial(time.clock_gettime, _CLOCK)
"""Seconds since the machine was started, those in which it was suspended included."""


class MonotonicClock:
    """Real time for measuring durations, also in a simulation. It has no timers."""

    now: Final = staticmethod(time.monotonic)


def steady(reactor: Any) -> None:
    """Let all timers of a Twisted reactor run by this clock, before any is set.

    Twisted's own is the wall clock: set back by an hour, it would stand still for an hour, heartbeats included (P11).
    """
    reactor.seconds = boottime


class _Timer:
    """A delayed call that may be cancelled at any time, also after it ran."""

    __slots__ = ("_call",)

    def __init__(self, call: Any) -> None:
        self._call = call  # None: it was cancelled

    def cancel(self) -> None:
        # A call that ran still knows its function, and so whoever keeps this.
        call, self._call = self._call, None
        if call is not None and call.active():
            call.cancel()


class ReactorClock:
    """`routing.ports.Clock` on a reactor that provides Twisted's IReactorTime; a real one has been made `steady`."""

    def __init__(self, reactor: Any) -> None:
        self._reactor: Final = reactor
        self.now: Final[Callable[[], float]] = reactor.seconds
        """Seconds; only differences mean something."""

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def call_later(self, delay_s: float, call: Callable[..., None], *args: Any) -> _Timer:
        """Run `call(*args)` in the reactor after `delay_s` seconds (0: in the next turn)."""
        return _Timer(self._reactor.callLater(delay_s, call, *args))


class PostponedTimer:
    """Calls once, unless it is postponed again and again.

    To set another timer of the reactor each time costs something, and to wake in vain for the old one costs more. So
    another one is set only when the old one is soon over.
    """

    def __init__(self, clock: Clock, call: Callable[[], None]) -> None:
        self._clock: Final = clock
        self._call: Final = call
        self._due = 0.0
        self._wakes = 0.0  # when `_timer` ends
        self._timer: Cancellable | None = None

    def set(self, wait_s: float) -> None:
        """Call after so many seconds, whatever was set before."""
        now = self._clock.now()
        self._due = now + wait_s
        if self._timer is None or not now + _SOON * wait_s < self._wakes <= self._due:
            self.cancel()
            self._wait(wait_s)

    def cancel(self) -> None:
        """Call no more."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _wait(self, wait_s: float) -> None:
        self._wakes = self._due
        self._timer = self._clock.call_later(wait_s, self._wake)

    def _wake(self) -> None:
        self._timer = None
        left_s = self._due - self._clock.now()
        if left_s > _NOW_S:
            self._wait(left_s)
        else:
            self._call()
