"""Track a queue's jobs that may be running without a call of this dispatcher (protocol rules 326, 327).

Starting such a job again would run it twice at the same time. There are two kinds:

* A *kept* job is followed by another node, after a change of the dispatcher (`adopted_jobs.py`). It stays untouched
  while that node reports it (rule 326).
* A *lost* job's worker has lost its session, but may still run the job. The job waits `_REJOIN_S` for a session that
  names its run, and then continues there without a new attempt (rule 327).

If a worker names a run whose job already runs at another worker, it is asked to stop that run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from wampha.extensions.jobs.attempts import Attempt
from wampha.extensions.jobs.backlog import Backlog
from wampha.extensions.jobs.endings import UNDELIVERED, Ending
from wampha.extensions.jobs.job import Job
from wampha.extensions.jobs.queue import Queue
from wampha.extensions.jobs.replaced_runs import StopRun, ask_to_stop
from wampha.extensions.jobs.survey import KeptRun, NamedRun, Survey
from wampha.state.apply_jobs import job_at
from wampha.state.history import History
from wampha.state.stored_event import Order

_REJOIN_S: Final = 10.0  # for a worker that has lost its session
_REVIEW_S: Final = 0.1
_BLIND_S: Final = 1.0  # a longer time without a review means that this node could not have seen a worker return


class KeptJob(NamedTuple):
    job: Job
    run: KeptRun


class DetachedJobs:
    """The jobs that another node *keeps* following, and the *lost* ones, whose worker may claim them."""

    def __init__(self, queue: Queue, backlog: Backlog, survey: Survey) -> None:
        self.kept: Final[dict[Order, KeptJob]] = {}
        self.lost: Final[dict[Order, Job]] = {}
        self.kept_at: Counter[int] = Counter()  # session id -> its kept jobs
        self.claimed_by: Counter[int] = Counter()  # session id -> its claimed jobs, which no call has joined yet
        self._named: dict[str, NamedRun] = {}  # by run, of the jobs that still run or are lost
        self._reported: Final[set[int]] = set()  # the ids of the sessions whose false claim is in the audit log
        self._queue: Final = queue
        self._clock: Final = queue.parts.host.clock
        self._backlog: Final = backlog
        self._survey: Final = survey
        self._round = 0
        self._reviewed_at = self._clock.now()
        self.ended_at = 0.0  # when a kept job last left its place

    def lose(self, job: Job, loss: Ending) -> None:
        """Let the job wait until its worker claims it. `loss` applies if that does not happen."""
        delay_s = self._queue.parts.host.ledger.grace_delay_s()
        job.lose(loss, self._clock.now() + delay_s + _REJOIN_S)
        self.lost[job.order] = job

    def miss_join(self, job: Job) -> None:
        job.miss_join()
        self.lost[job.order] = job

    def is_due(self) -> bool:
        """Return True if there is a new report, or it is time to look after the detached jobs again."""
        if self._round != self._survey.round:
            return True
        has_work = bool(self.kept or self.lost or self._named)
        if not has_work:
            self._reviewed_at = self._clock.now()
        return has_work and self._clock.now() >= self._reviewed_at + _REVIEW_S

    def read_reports(self, jobs: History, running: Mapping[Order, Attempt]) -> None:
        """Apply the nodes' newest reports. Call this before the backlog's scan, because a job's note may be older."""
        if self._round != self._survey.round:
            self._round = self._survey.round
            report = self._survey.take(self._queue.id)
            self._update_kept(jobs, report.runs)
            self._named = report.named
            self._take_claimed(jobs, running)

    def review(self, jobs: History, running: Mapping[Order, Attempt]) -> list[Job]:
        """Remove and return the lost jobs that nobody has claimed in time. Call this after the backlog's scan."""
        if self._named:
            self._stop_replaced(jobs, running)
        self._reserve_slots(running)
        expired = list(self._expire(jobs))
        if self.kept or self.lost or self._named:
            self._survey.follow(self._queue.id, {*self._named, *(job.run for job in self.lost.values())})
        return expired

    def _update_kept(self, jobs: History, runs: Mapping[Order, KeptRun]) -> None:
        for order in self.kept.keys() - runs.keys():
            self._release(jobs, self.kept.pop(order))
        for order, run in runs.items():
            stored = job_at(jobs, *order)
            if known := self.kept.get(order):
                self.kept[order] = KeptJob(known.job, run)
            elif stored and (job := self._backlog.take(stored)):
                job.leave_for_adoption()
                self.kept[order] = KeptJob(job, run)
        self.kept_at = Counter(each.run.worker for each in self.kept.values())

    def _release(self, jobs: History, kept: KeptJob) -> None:
        """Take back a job that no node reports any more. If it is still in its place, its node has died."""
        job, run = kept
        if job_at(jobs, *job.order) is None:
            self._backlog.forget(job.order)
            self.ended_at = self._clock.now()
            return
        job.attempts = max(job.attempts, run.attempts)
        job.run = run.run
        job.worker = run.worker
        if job.run:
            self.lose(job, UNDELIVERED)
        else:
            self._backlog.give_back(job)

    def _take_claimed(self, jobs: History, running: Mapping[Order, Attempt]) -> None:
        """Believe the workers that claim jobs which a dead dispatcher may have started. Only they know those runs.

        The newest claim of a job counts, because another worker may remember an earlier attempt.
        """
        now_ms = self._queue.parts.host.ledger.time.now_ms()
        for session, ticket in sorted(self._named.values(), key=lambda each: -each.ticket.called_ms):
            stored = job_at(jobs, *ticket.order)
            if stored is None or stored.event.publication != ticket.publication:
                continue
            _, due_ms = self._backlog.plan_of(stored, now_ms)
            may_have_run = stored.index <= self._survey.takeover_index and due_ms <= now_ms
            job = self._backlog.take(stored) if may_have_run else None
            if job is not None:
                job.run = ticket.run
                self.lose(job, UNDELIVERED)
            elif (attempt := running.get(ticket.order)) and _is_foreign(ticket.run, attempt.job):
                self._report_false_run(attempt.job, session)

    def _report_false_run(self, job: Job, session: int) -> None:
        if session not in self._reported:
            self._reported.intersection_update(self._survey.joining)
            self._reported.add(session)
            self._queue.audit("job_claim_ignored", job, session=session)

    def _stop_replaced(self, jobs: History, running: Mapping[Order, Attempt]) -> None:
        """Stop each named run whose job runs at another worker. If the job waits, its next call decides."""
        current = {each.job.event.publication: StopRun(each.worker, each.job.run) for each in running.values()}
        for job, run in self.kept.values():
            if run.worker:
                current[job.event.publication] = StopRun(run.worker, run.run)
        for session, ticket in self._named.values():
            named = StopRun(session, ticket.run)
            if other := current.get(ticket.publication):  # not by place, which a note changes
                if other.session != session and other.run != ticket.run:
                    ask_to_stop(self._queue.parts.host, named)
            else:
                self._backlog.name_run(jobs, ticket.order, named)

    def _reserve_slots(self, running: Mapping[Order, Attempt]) -> None:
        """Reserve a slot for each claimed job. A worker can be back before the cluster notices that it was gone."""
        if self._named and self._backlog.is_read:  # otherwise any run may be in a note that is still unread
            workers = {job.run: 0 for job in self.lost.values()}  # run -> the session that has its call
            workers.update((each.run.run, each.run.worker) for each in self.kept.values())
            workers.update((attempt.job.run, attempt.worker) for attempt in running.values())
            named = self._named.items()
            self._named = {run: each for run, each in named if workers.get(run, each.session) != each.session}
        self.claimed_by = Counter(each.session for each in self._named.values())

    def _expire(self, jobs: History) -> Iterator[Job]:
        now = self._clock.now()
        blind_s = now - self._reviewed_at
        self._reviewed_at = now
        for job in list(self.lost.values()):
            if blind_s > _BLIND_S:
                job.rejoin_until += blind_s
            if job.is_done or job_at(jobs, *job.order) is None:
                del self.lost[job.order]
                if not job.is_done:
                    self._backlog.forget(job.order)
            elif now >= job.rejoin_until and job.run not in self._named:
                yield self.lost.pop(job.order)

    def joinable(self) -> list[tuple[Job, int]]:
        """Return each lost job with the session that may run it. Only the link to its last worker may have failed.

        A worker that names one job of its former session gets the others too, because its list has a limited size.
        """
        named = self._named
        successors = self._survey.successors
        for job in self.lost.values():
            if job.worker and job.run in named:
                successors[job.worker] = named[job.run].session
        for job in self.lost.values():
            job.worker = named[job.run].session if job.run in named else successors.get(job.worker, job.worker)
        return [(job, job.worker) for job in self.lost.values()]


def _is_foreign(run: str, job: Job) -> bool:
    """Return True if a running job has never had this run. After an error, a worker may remember an earlier one."""
    return run != job.run and not job.error
