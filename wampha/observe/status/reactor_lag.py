"""Measures how long each event-loop iteration takes.

During an iteration, the node sends no heartbeat and serves no other client. So an iteration must not exceed 100 ms
(protocol section 2), and longer ones are counted.

Twisted has no hook for iterations, so `watch` wraps the reactor's poller. This costs two clock reads per iteration.
An iteration also counts as long if the process got no CPU time during it. If the process wakes up late from a poll,
the separate counter `standstills` records that.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from itertools import pairwise
from typing import Any, Final

from wampha.base.metrics import Counters, Distribution
from wampha.base.status import TurnsStatus
from wampha.system.logger import Logger
from wampha.system.twisted_internals import watch_select

LONG_S: Final = 0.1
WARN_S: Final = 0.25  # longer delays are logged
_QUIET_S: Final = 10.0  # minimum time between two warnings
_SHORT_S: Final = 0.001  # shorter iterations skip the bucket search
_BOUNDS_S: Final = (0.001, 0.003, 0.01, 0.03, LONG_S, WARN_S, 1.0)
# Sockets handled per iteration. Without a limit, a thousand clients that send at once cause one very long iteration.
# epoll returns ready sockets in rotation, so none starves.
_SOCKETS_MAX: Final = 8


class ReactorLag:
    """Statistics of a reactor's event-loop iterations since `watch` was called."""

    _log = Logger(namespace="wampha.observe")

    def __init__(self, counters: Counters) -> None:
        self.longest_s = 0.0
        self._counters: Final = counters
        self._now: Final = counters.seconds
        self._short = 0
        self._total_s = 0.0
        self._buckets = [0] * (len(_BOUNDS_S) + 1)  # iterations per bucket; the last has no upper limit
        self._began = math.inf  # infinite until the first iteration
        self._due = math.inf  # when the current poll times out
        self._quiet_until = 0.0

    def watch(self, reactor: Any) -> bool:
        """Start measuring. Return False if this type of reactor cannot be measured."""
        poller = getattr(reactor, "_poller", None)
        if not callable(getattr(poller, "poll", None)):
            return watch_select(reactor, self.end_iteration, self.start_iteration)
        reactor._poller = _TimedPoller(poller, self)
        return True

    def status(self) -> TurnsStatus:
        """Return the iterations' count, longest and total duration, and a histogram that is not cumulative."""
        names = ["0", *(f"{bound:g}" for bound in _BOUNDS_S)]
        counts = [self._short + self._buckets[0], *self._buckets[1:]]
        ranges = [f"{low}-{high}" for low, high in pairwise(names)] + [f"{names[-1]}-"]
        return {
            "count": sum(counts),
            "longest_s": round(self.longest_s, 6),
            "total_s": round(self._total_s, 3),
            "lasting_s": dict(zip(ranges, counts, strict=True)),
        }

    def distribution(self) -> Distribution:
        """Return the histogram of iteration durations, for `prometheus.py`."""
        distribution = Distribution(_BOUNDS_S)
        distribution.counts[:] = [self._short + self._buckets[0], *self._buckets[1:]]
        distribution.sum = self._total_s
        return distribution

    def end_iteration(self, wait_s: float = math.inf) -> None:
        """Record the duration of the event-loop iteration that just ended. Called before each poll.

        `wait_s` is that poll's timeout.
        """
        now = self._now()
        took = now - self._began
        self._due = now + wait_s
        if took < _SHORT_S:
            if took > 0:  # negative at the first poll, which follows no iteration
                self._total_s += took
            self._short += 1
        else:
            self._total_s += took
            self._record(took)

    def start_iteration(self) -> None:
        """Record that an event-loop iteration starts. Called when the reactor's poll returns.

        If the poll returned over 100 ms after its timeout, increment the counter `standstills`. Above 250 ms, also log
        a warning, at most every 10 s.
        """
        self._began = self._counters.turn_began = now = self._now()
        if now - self._due > LONG_S:
            self._counters.add("standstills")
            self._warn(
                "this process got no CPU time for {took:.2f} s; the machine may be overloaded, "
                "or the process was paused",
                now - self._due,
            )

    def _record(self, took: float) -> None:
        self._buckets[bisect_left(_BOUNDS_S, took)] += 1
        self.longest_s = max(self.longest_s, took)
        if took > LONG_S:
            self._counters.add("turns_long")
        self._warn("the event loop was blocked for {took:.2f} s", took)

    def _warn(self, message: str, took: float) -> None:
        if took > WARN_S and self._now() >= self._quiet_until:
            self._quiet_until = self._now() + _QUIET_S
            self._log.warn(message, took=took)


class _TimedPoller:
    """A poller wrapper that times the iterations and limits the sockets returned per poll."""

    def __init__(self, poller: Any, reactor_lag: ReactorLag) -> None:
        self._poller: Final = poller
        self._reactor_lag: Final = reactor_lag

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def poll(self, timeout: float = -1, count: int | None = None) -> Any:
        """Call the wrapped poller. Only epoll takes `count`, the maximum number of sockets to return."""
        # Only epoll passes seconds; the poll reactor passes milliseconds.
        self._reactor_lag.end_iteration(math.inf if count is None or timeout < 0 else timeout)
        try:
            if count is None:
                return self._poller.poll(timeout)
            return self._poller.poll(timeout, count if count < _SOCKETS_MAX else _SOCKETS_MAX)
        finally:
            self._reactor_lag.start_iteration()
