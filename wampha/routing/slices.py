"""Run long local work in short slices, so that it blocks no event-loop iteration (protocol section 2).

A job is an iterator that yields after each small step. All jobs of a node share one budget, so a thousand cheap
requests at once are sliced like one expensive request.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable, Iterator
from typing import Final, NamedTuple

from wampha.routing.ports import Ports
from wampha.state.disposal import DISPOSAL

_SLICE_S: Final = 0.01  # of work; the step that exceeds it is the last one before a pause
_PAUSE_MAX_S: Final = 0.02
_SWEEP_JOBS: Final = 1000  # a lane drops its unwanted jobs each time its length reaches a multiple of this


class Job(NamedTuple):
    steps: Iterator[None]
    wanted: Callable[[], bool] = lambda: True  # the job is dropped once this returns False
    failed: Callable[[], None] | None = None  # called instead of raising an exception of `steps`


class Slices:
    """A node's jobs. Those of one *lane* run one after the other, and the lanes take turns.

    Jobs run only while the node has its lease, because they answer clients (protocol rule 1).
    """

    def __init__(self, ports: Ports) -> None:
        self._lanes: Final[dict[Hashable, deque[Job]]] = {}  # name -> its jobs; the next lane to run comes first
        self._clock: Final = ports.clock
        self._ledger: Final = ports.ledger
        self._spent_s = 0.0  # since the last pause
        self._is_pausing = False
        self._is_running = False
        self._is_freeing = False

    def __repr__(self) -> str:
        return f"<Slices jobs={sum(map(len, self._lanes.values()))}>"

    def run(self, lane: Hashable, job: Job) -> None:
        """Add a job to a lane. A short job usually ends before this returns."""
        jobs = self._lanes.setdefault(lane, deque())
        jobs.append(job)
        if not len(jobs) % _SWEEP_JOBS and not self._is_running:
            self._lanes[lane] = deque((*(each for each in jobs if each is not job and each.wanted()), job))
        self.resume()

    def resume(self) -> None:
        """Run jobs until the slice is used up, unless a pause is in progress. Call this when the lease returns."""
        if self._is_pausing or self._is_running or not self._lanes or not self._ledger.serving():
            return
        began, self._is_running = self._clock.now(), True
        try:
            while self._lanes and self._advance(began + _SLICE_S - self._spent_s):
                pass
        finally:  # a bug in one job must not stop the others
            self._is_running = False
            self._spent_s += self._clock.now() - began
            if self._lanes or self._spent_s >= _SLICE_S:
                # A node reads only a few sockets per iteration. So it needs many iterations between two slices.
                self._is_pausing = True
                self._clock.call_later(min(self._spent_s / 2, _PAUSE_MAX_S), self._end_pause)

    def _end_pause(self) -> None:
        self._is_pausing, self._spent_s = False, 0.0
        self.resume()

    def _advance(self, until: float) -> bool:
        """Run the next lane's first job until it ends or the time is `until`. Return True if time is left."""
        lane = next(iter(self._lanes))
        jobs = self._lanes[lane] = self._lanes.pop(lane)
        job, has_ended = jobs[0], True
        try:
            for _ in job.steps if job.wanted() else ():
                if self._clock.now() >= until:
                    has_ended = False
                    break
        except Exception:
            if job.failed is None:
                raise
            job.failed()
        finally:
            if has_ended:
                jobs.popleft()
                if not jobs:
                    self._lanes.pop(lane, None)
        return has_ended and self._clock.now() < until

    def ticked(self) -> None:
        """Continue the jobs, and start to free the tables that were dropped. The latter needs no lease."""
        self.resume()
        if DISPOSAL and not self._is_freeing:
            self._is_freeing = True
            self._clock.call_later(0, self._free)

    def _free(self) -> None:
        until = self._clock.now() + _SLICE_S / 2
        while DISPOSAL and self._clock.now() < until:
            DISPOSAL.free_some()
        self._is_freeing = bool(DISPOSAL)
        if self._is_freeing:
            self._clock.call_later(_SLICE_S / 2, self._free)

    def reset(self) -> None:
        """Drop all jobs. Called when the cluster has declared this node dead, and at shutdown."""
        self._lanes.clear()
