"""Reactor lag: how long each turn of the reactor lasts, during which nobody is served.

While a turn lasts nothing else happens: no heartbeat leaves, and no client is served. So none may last longer than
100 ms (docs/development/protocol.md, section 2), and each that does is counted.

Twisted tells nobody when it looks. Its reactors ask a poller, and `watch` stands in front of that one: two readings of
a clock per turn. A turn that lasts long because the machine gave the process no time counts too: nothing happened then
either. And where the process should have been run to begin a turn and was not, that is counted by itself.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from itertools import pairwise
from typing import Any, Final

from wampha.logger import Logger
from wampha.metrics import Counters, Distribution

LONG_S: Final = 0.1
ALARM_S: Final = 0.25  # from here on the log tells it,
_QUIET_S: Final = 10.0  # but at most once in this time
_NOTED_S: Final = 0.001  # shorter turns are only counted
_BOUNDS_S: Final = (0.001, 0.003, 0.01, 0.03, LONG_S, ALARM_S, 1.0)
# What clients send is read in turns of so many sockets; without it, a thousand that send at once make one turn of a
# thousand chunks. The system names them in rotation, so that each has its time.
_SOCKETS_MAX: Final = 8


class ReactorLag:
    """The turns of one reactor since `watch`, or since `forget`."""

    _log = Logger(namespace="wampha.observe")

    def __init__(self, counters: Counters) -> None:
        self.longest_s = 0.0
        self._counters: Final = counters
        self._now: Final = counters.seconds
        self._short = 0
        self._total_s = 0.0
        self._noted = [0] * (len(_BOUNDS_S) + 1)  # turns up to each of _BOUNDS_S, and longer ones
        self._began = math.inf  # before the first turn
        self._due = math.inf  # when the present wait should be over at the latest
        self._quiet_until = 0.0

    def watch(self, reactor: Any) -> bool:
        """Measure from now on; False if this kind of reactor has no poller, and nothing can be measured."""
        poller = getattr(reactor, "_poller", None)
        if not callable(getattr(poller, "poll", None)):
            return False
        reactor._poller = _Watched(poller, self)
        return True

    def status(self) -> dict[str, Any]:
        """How many there were, the longest, the sum, and how many lasted up to each of some times (not cumulative)."""
        names = ["0", *(f"{bound:g}" for bound in _BOUNDS_S)]
        lasting = [self._short + self._noted[0], *self._noted[1:]]
        ranges = [f"{low}-{high}" for low, high in pairwise(names)] + [f"{names[-1]}-"]
        return {
            "count": sum(lasting),
            "longest_s": round(self.longest_s, 6),
            "total_s": round(self._total_s, 3),
            "lasting_s": dict(zip(ranges, lasting, strict=True)),
        }

    def distribution(self) -> Distribution:
        """The same for `observe/prometheus.py`; without the time before the first turn."""
        distribution = Distribution(_BOUNDS_S)
        distribution.counts[:] = [self._short + self._noted[0], *self._noted[1:]]
        distribution.sum = self._total_s
        return distribution

    def forget(self) -> None:
        """Begin anew, for a measurement."""
        self.longest_s = 0.0
        self._short = 0
        self._total_s = 0.0
        self._noted = [0] * len(self._noted)

    # ---- what the poller tells

    def ended(self, wait_s: float = math.inf) -> None:
        """The reactor looks what there is to do, and waits for so long at most."""
        now = self._now()
        took = now - self._began
        self._due = now + wait_s
        if took < _NOTED_S:
            if took > 0:  # else this is the first look, and no turn came before it
                self._total_s += took
            self._short += 1
        else:
            self._total_s += took
            self._note(took)

    def began(self) -> None:
        """It has found something, or a timer is due."""
        self._began = self._counters.turn_began = now = self._now()
        if now - self._due > LONG_S:
            self._counters.add("standstills")
            self._warn("this process was not run for {took:.2f} s: its machine had no time for it", now - self._due)

    def _note(self, took: float) -> None:
        self._noted[bisect_left(_BOUNDS_S, took)] += 1
        self.longest_s = max(self.longest_s, took)
        if took > LONG_S:
            self._counters.add("turns_long")
        self._warn("nothing else was done for {took:.2f} s: so long lasted one turn of the reactor", took)

    def _warn(self, sentence: str, took: float) -> None:
        if took > ALARM_S and self._now() >= self._quiet_until:
            self._quiet_until = self._now() + _QUIET_S
            self._log.warn(sentence, took=took)


class _Watched:
    """A poller that tells when it is asked, and names few sockets at a time."""

    def __init__(self, poller: Any, reactor_lag: ReactorLag) -> None:
        self._poller: Final = poller
        self._reactor_lag: Final = reactor_lag

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def poll(self, timeout: float = -1, count: int | None = None) -> Any:
        """As the poller's: epoll also takes how many sockets to name at most."""
        self._reactor_lag.ended(math.inf if count is None or timeout < 0 else timeout)  # of poll: milliseconds
        try:
            if count is None:
                return self._poller.poll(timeout)
            return self._poller.poll(timeout, count if count < _SOCKETS_MAX else _SOCKETS_MAX)
        finally:
            self._reactor_lag.began()
