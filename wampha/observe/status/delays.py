"""Measures the recent delays of this process: on its link to the leader, for the CPU, and for the disk.

The round trips and syncs come from histograms that the ledger fills anyway. The wait for the CPU is the lateness of
this module's own timer. The ledger's timers cannot show it, because an idle follower only wakes up for heartbeats.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import cycle
from typing import Final

from wampha.base.clock import Cancellable, Clock
from wampha.base.metrics import Counters, Distribution
from wampha.base.status import DelaysStatus
from wampha.observe.status.status import StatusSource

_SAMPLES: Final = 20
# A constant interval could always end between the pauses of a process that is throttled periodically.
_INTERVALS_S: Final = (0.62, 1.24, 0.85, 1.47, 1.09, 0.71, 1.33, 0.56, 1.18)


class _RecentValues:
    """The values that a histogram has got lately, as one average for each interval between two samples."""

    def __init__(self, histogram: Distribution) -> None:
        self.averages_s: Final = deque[float | None](maxlen=_SAMPLES)  # None for an interval without values
        self._histogram: Final = histogram
        self._count = 0
        self._sum_s = 0.0

    def sample(self) -> None:
        counts, sum_s = self._histogram.reading()
        added = sum(counts) - self._count
        self.averages_s.append((sum_s - self._sum_s) / added if added else None)
        self._count += added
        self._sum_s = sum_s


class Delays:
    """The delays of one process within about the last 20 s."""

    def __init__(self, *, counters: Counters, clock: Clock) -> None:
        self._clock: Final = clock
        self._round_trips: Final = _RecentValues(counters.distributions["lease_round_trip_seconds"])
        self._syncs: Final = _RecentValues(counters.distributions["journal_sync_seconds"])
        self._cpu_waits_s: Final = deque([0.0] * _SAMPLES, maxlen=_SAMPLES)  # a busy start alone stays a small part
        self._rewrite_lags: Final = deque[bool](maxlen=_SAMPLES)
        self._leader: str | None = None  # the other end of the round trips
        self._intervals_s: Final = cycle(_INTERVALS_S)
        self._timer: Cancellable | None = None

    def watch(self, ledger: StatusSource) -> None:
        """Take a sample about once a second, until `stop` is called."""
        interval_s = next(self._intervals_s)
        self._timer = self._clock.call_later(interval_s, self._sample, ledger, self._clock.now() + interval_s)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def status(self) -> DelaysStatus:
        return {
            "leader": self._leader,
            "round_trip_s": _usual_s(self._round_trips.averages_s),
            "cpu_s": _usual_s(self._cpu_waits_s),
            "pause_s": round(max(self._cpu_waits_s), 4),
            "sync_s": _usual_s(self._syncs.averages_s),
            "rewrite_lags": self._rewrite_lags.count(True) > 1,
        }

    def _sample(self, ledger: StatusSource, due_at: float) -> None:
        self._cpu_waits_s.append(max(0.0, self._clock.now() - due_at))
        self.watch(ledger)
        self._round_trips.sample()
        self._syncs.sample()
        status = ledger.status()
        storage = status.get("storage") or {}
        self._rewrite_lags.append(storage.get("lags", False))
        if status["leader"] not in (None, self._leader):  # the former leader may have been the slow end
            self._leader = status["leader"]
            self._round_trips.averages_s.clear()


def _usual_s(samples_s: Iterable[float | None]) -> float | None:
    """Return the average without the largest sample, because one pause makes no node slow. None means too few."""
    kept_s = sorted(each for each in samples_s if each is not None)[:-1]
    if not kept_s:
        return None
    return round(sum(kept_s) / len(kept_s), 4)
