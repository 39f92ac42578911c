"""Choose the worker for each job, so that a bad worker harms only itself (protocol rule 328).

* A worker that fails quickly is always free, and would use up the attempts of most jobs. Beside a healthy worker, it
  gets only one job at a time. That job is a *probe*, whose error counts as no attempt.
* A job that has lost its worker twice is a *suspect*, because it may kill each worker. A worker runs only one suspect
  at a time, so that one bad job does not use up the attempts of the others.
* A worker gets a limited number of bytes in each event-loop iteration, so that it is not disconnected as a slow client.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from operator import attrgetter
from typing import Final

import attrs

from wampha.extensions.jobs.attempts import Attempt
from wampha.extensions.jobs.endings import FINISHED, End, Ending
from wampha.extensions.jobs.job import Job
from wampha.extensions.jobs.queue import Queue
from wampha.extensions.jobs.survey import Survey
from wampha.limits import KIB
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.rpc.dealer import Dealer
from wampha.state.apply_registrations import LAST
from wampha.state.stored_event import Order
from wampha.state.tables import Callee, Registration

_SLOTS: Final = 16  # of a worker without `concurrency`
_SENT_BYTES_MAX: Final = 256 * KIB  # per worker and event-loop iteration; only then a full connection shows
_REFUSED_S: Final = 0.1  # a worker that has not taken a job gets none for this long, or until its next result
_PROBE_S: Final = 1.0  # between the end of a failing worker's job and its next one
_PREFERENCE_S: Final = 10.0  # a healthy worker leaves its own failed jobs to a better one for this long


@attrs.define(eq=False, repr=False)
class Worker:
    """A callee of a queue's procedure."""

    callee: Callee
    running: int = 0  # attempts within their timeout
    timeouts: int = 0  # attempts that have timed out since its last timely result
    first_overdue: set[Order] = attrs.Factory(set)  # the first `concurrency` jobs of those; more mean a stall
    late_s: float = 0.0  # the time by which its last result has missed its timeout
    suspect: Job | None = None  # the running job that may kill its workers
    probe: Job | None = None  # the running job that it got although it is failing
    rests_until: float = 0.0
    probe_at: float = 0.0  # the earliest time for the next `probe`
    # `Workers.look` sets the rest anew:
    free: int = 0  # slots
    promised: int = 0  # free slots that are reserved for the jobs that it has claimed
    sent_bytes: int = 0
    sent_at: float = 0.0  # of its last call; the dealer remembers it while the queue is empty
    failures: float = 0.0  # see `CalleeChoice.failures`
    is_failing: bool = False  # while another worker is healthy

    @property
    def is_healthy(self) -> bool:
        hangs = not self.running and 0 < self.callee.concurrency <= self.timeouts
        return self.failures < 1 and not hangs


class Workers:
    """The workers of one queue. `look` finds those with room, and then they get jobs in turn."""

    def __init__(self, queue: Queue, survey: Survey) -> None:
        self.by_session: dict[int, Worker] = {}  # also those that can get no job now
        self._usable: dict[int, Worker] = {}  # by session id
        self._turns: deque[Worker] = deque()  # the usable ones with room, the next first
        self._queue: Final = queue
        self._host: Final = queue.parts.host
        self._survey: Final = survey
        self._takes_turns = True  # False with the policies `first` and `last`
        self._now = 0.0

    def look(self, dealer: Dealer, row: Registration, kept: Mapping[int, int], claimed: Mapping[int, int]) -> bool:
        """Find the workers that have room now. Return False if the queue has no worker at all.

        `kept` and `claimed` count by session id the jobs that a worker runs without a call of this node.
        """
        self._now = self._host.clock.now()
        self._takes_turns = row.policy in SPREADING
        known = self.by_session
        self.by_session = {each.session: known.get(each.session) or Worker(each) for each in row.callees}
        callees = self._callees(dealer, row)
        self._usable = {}
        for callee in callees:
            if not self._survey.covers(callee):  # it may have come back with running jobs
                continue
            worker = self._usable[callee.session] = self.by_session[callee.session]
            worker.callee = callee
            worker.free = self._free_slots(dealer, row, worker) - self._unseen_runs(callee, kept)
            worker.promised = claimed.get(callee.session, 0)
            worker.sent_bytes = 0
            if self._takes_turns:
                worker.failures = dealer.choice.failures(row, callee)
                worker.sent_at = dealer.choice.sent_at(row, callee)
        self._line_up(callees if self._takes_turns else _without_spares(callees))
        return bool(callees)

    def _callees(self, dealer: Dealer, row: Registration) -> Sequence[Callee]:
        """Return the callees that may get jobs. Jobs can wait for the successor of a draining one."""
        callees = [each for each in dealer.failovers.reachable(dealer.choice.usable(row)) if not self._drains(each)]
        if row.policy == LAST:
            callees.reverse()
        return callees

    def _drains(self, callee: Callee) -> bool:
        local = self._host.router.session_manager.sessions.get(callee.session)
        if local is not None and local.departure is not None:
            return True  # a node that is alone does not announce its drain
        return callee.session in self._host.ledger.tables.vacancies.drained

    @staticmethod
    def _free_slots(dealer: Dealer, row: Registration, worker: Worker) -> int:
        if worker.callee.concurrency:
            return dealer.unused_slots(row, worker.callee)  # other queues and callers count too
        return _SLOTS - worker.running

    def _unseen_runs(self, callee: Callee, kept: Mapping[int, int]) -> int:
        is_counted = callee.concurrency and callee.owner == self._host.ledger.incarnation
        return 0 if is_counted else kept.get(callee.session, 0)

    def _line_up(self, callees: Sequence[Callee]) -> None:
        workers = [self._usable[each.session] for each in callees if each.session in self._usable]
        has_healthy = self._takes_turns and any(each.is_healthy for each in workers)
        for worker in workers:
            worker.is_failing = has_healthy and worker.failures >= 1
        if self._takes_turns:
            workers.sort(key=attrgetter("running", "sent_at"))
        self._turns = deque(filter(self._has_room, workers))

    def _has_room(self, worker: Worker) -> bool:
        if worker.is_failing and (worker.probe is not None or self._now < worker.probe_at):
            return False
        return worker.free > worker.promised and self._may_send(worker)

    def _may_send(self, worker: Worker) -> bool:
        if worker.sent_bytes >= _SENT_BYTES_MAX:
            self._queue.wake()
            return False
        return self._now >= worker.rests_until

    # ---- the choice

    def next_in_turn(self) -> Worker | None:
        """Return the worker for a new job, or None if none has room."""
        turns = self._turns
        while turns and not self._has_room(turns[0]):
            turns.popleft()
        return turns[0] if turns else None

    def for_repetition(self, job: Job) -> Worker | None:
        """Return the best worker with room for a job that has had one before, or None if the job should wait."""
        free = [each for each in self._turns if self._suits(each, job) and self._has_room(each)]
        if not free or not self._takes_turns:
            return next(iter(free), None)
        best = min(free, key=lambda each: (each.is_failing, each.callee.session == job.worker, each.failures))
        is_last = best.callee.session == job.worker
        if is_last and not best.is_failing and self._now < job.next_at + _PREFERENCE_S:
            others = (each for each in self._usable.values() if each is not best)
            return None if any(each.is_healthy and each.failures < best.failures for each in others) else best
        return best

    def _suits(self, worker: Worker, job: Job) -> bool:
        """Return True unless the job may be no probe now, or two suspects would meet, which could fail together."""
        if worker.is_failing and self._now < job.probe_at:
            return False
        return not (job.is_suspect and worker.suspect is not None)

    def for_join(self, session: int) -> Worker | None:
        """Return the worker with this session id, if it can take the call for a job that it already runs."""
        worker = self._usable.get(session)
        return worker if worker is not None and worker.free > 0 and self._may_send(worker) else None

    # ---- attempts

    def begin(self, worker: Worker, job: Job, size: int) -> None:
        worker.running += 1
        worker.free -= 1
        worker.sent_bytes += size
        if job.loss is not None:
            worker.promised = max(0, worker.promised - 1)
        elif worker.is_failing:
            worker.probe = job
        if job.is_suspect:
            worker.suspect = job
        if self._takes_turns and self._turns and self._turns[0] is worker:
            self._turns.rotate(-1)

    def end(self, worker: Worker, attempt: Attempt, ending: Ending) -> bool:
        """Free a worker's slot. Return True if the job was a probe, whose failure says nothing about the job."""
        worker.running -= 1
        if ending is FINISHED:
            worker.rests_until = 0.0
            worker.timeouts = 0
            worker.first_overdue.clear()
            worker.late_s = 0.0
        elif ending.kind is End.UNDELIVERED:
            worker.rests_until = self._host.clock.now() + _REFUSED_S
        elif attempt.is_overdue:
            worker.timeouts += 1
            if len(worker.first_overdue) < worker.callee.concurrency:
                worker.first_overdue.add(attempt.job.order)
        if worker.suspect is attempt.job:
            worker.suspect = None
        if worker.probe is not attempt.job:
            return False
        worker.probe = None
        worker.probe_at = self._host.clock.now() + _PROBE_S
        return True


def _without_spares(callees: Sequence[Callee]) -> Sequence[Callee]:
    """Omit the standbys behind a callee without `concurrency`. They may only join the runs that they already have."""
    first_unlimited = next((at for at, each in enumerate(callees) if not each.concurrency), len(callees))
    return callees[: first_unlimited + 1]
