"""Check each log entry, call and start of a handler against the promises for jobs (G20).

The oracle knows nothing of the dispatcher. It reads the tables, and hears from the publishers, the workers and the
operator. In a `Scope` with fewer faults, it excuses fewer repetitions.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from enum import Enum

from tests.simulation.jobs.cluster import ATTEMPTS, REPORTS, JobCluster, Queue
from tests.simulation.nodes.client import REALM
from wampha.ledger.timing import Timing
from wampha.routing.storage.retention import payload_of
from wampha.state.commands import FAILED_JOBS, JOBS
from wampha.state.stored_event import StoredEvent
from wampha.state.tables import Tables

SUCCESS, ERROR, NEVER, LATER = "success", "error", "never", "later"  # the answers of a handler
CANCELED = "canceled"
LATER_S = 1.5
_CLOCK_ERROR_S = 0.1  # between the cluster's time and the simulated time
_IN_FLIGHT_S = 0.15  # without faults, a log entry reaches the dispatcher, and its last call a worker, within this time
_RELINK_S = 3.0  # after a fault, a link may need this long to deliver what it holds
_UNSTORED_S = 1.0  # a crash may repeat a job that ended this shortly before (G20a)
_SILENCE_S = Timing.of().silence_s
_DELAYING = ("isolate", "cut", "stop", "slow", "reset")  # the kinds of faults that can hold up a call


class Scope(Enum):
    """The faults of a run."""

    PLANNED = "planned stops and reloads"
    CRASHES = "also kills of one node at a time, and reconnects of workers"
    EVERYTHING = "all faults"


@dataclass(eq=False)
class Run:
    """One run of a handler."""

    worker: str
    can_join: bool
    began: float
    answer: str  # that it gives at its end
    deadline: float  # when its attempt times out
    ended: float = math.inf
    # The time and node of each session that its worker lost before the router can have had its answer.
    lost_sessions: list[tuple[float, str]] = field(default_factory=list)
    returned: float = math.inf  # when its worker had a session again, after the last of those

    def __str__(self) -> str:
        return f"run at {self.worker} from {self.began:.3f} to {self.ended:.3f} ({self.answer})"


@dataclass(eq=False)
class Job:
    """A job's plan, and what has happened to it."""

    number: int
    queue: Queue
    sent_at: float
    delay_s: float | None  # the publisher's own
    seconds: float  # of each run
    answers: tuple[str, ...]  # of its runs at healthy workers; the last one repeats
    reports_progress: bool
    runs: list[Run] = field(default_factory=list)
    healthy_runs: int = 0
    unstarted_timeouts: int = 0  # calls that timed out while their handler waited for a slot
    attempt: int = 0  # the number in its last call
    is_acknowledged: bool = False
    may_be_deleted: bool = False  # the operator has asked for it
    was_repeated: bool = False  # the operator has put it back after its failure
    is_reported: bool = False  # the event about its failure is stored
    left_at: float | None = None  # when the log took it out of the waiting jobs, unless it is there now

    def __str__(self) -> str:
        return f"job {self.number} of {self.queue.name}"

    @property
    def due_at(self) -> float:
        return self.sent_at + (self.queue.delay_s if self.delay_s is None else self.delay_s)

    def has_answered(self, answer: str) -> bool:
        return any(run.answer == answer and run.ended < math.inf for run in self.runs)


class Oracle:
    def __init__(self, world: JobCluster, scope: Scope) -> None:
        self._by_id: dict[int, Job] = {}  # publication id of a job or of its report -> the job
        self._indexes: dict[int | None, int] = {}  # cluster -> its last checked entry
        self.waiting: dict[Job, StoredEvent] = {}  # or running, at the last checked entry
        self.failed: dict[Job, StoredEvent] = {}
        self.jobs: list[Job] = []  # by number
        self._world = world
        self._scope = scope
        self._cluster: int | None = None
        world.watch.on_applied = self._on_applied

    @property
    def _now(self) -> float:
        return self._world.timeline.time

    # ---- the log

    def _on_applied(self, cluster: int | None, index: int, _data: bytes, tables: Tables) -> None:
        """Check an entry when the first node has applied it."""
        is_founding = cluster not in self._indexes
        if not is_founding and (cluster != self._cluster or index <= self._indexes[cluster]):
            return
        self._cluster = cluster
        self._indexes[cluster] = index
        were_waiting = self.waiting
        had_failed = self.failed
        self._read(tables)
        for job in self.waiting:
            job.left_at = None
            job.was_repeated |= job in had_failed
        for job in were_waiting:
            if job not in self.waiting:
                job.left_at = self._now
                self._check_end(job)
        for job in dict.fromkeys([*were_waiting, *had_failed]):
            may_be_unsaved = is_founding and not job.is_acknowledged
            if not may_be_unsaved:
                self._check_kept(job, f"entry {index}")

    def _read(self, tables: Tables) -> None:
        self.waiting = {}
        self.failed = {}
        archive = tables.kept.of(REALM)
        for (kind, queue), history in archive.histories.items() if archive else ():
            if kind not in (JOBS, FAILED_JOBS):
                continue
            for stored in history.events:
                job = self._job_of(stored)
                if queue == REPORTS:
                    job.is_reported = True
                elif job in self.waiting or job in self.failed:
                    self._world.violated("doubled", f"{job} is stored twice")
                else:
                    (self.waiting if kind == JOBS else self.failed)[job] = stored

    def _job_of(self, stored: StoredEvent) -> Job:
        event = stored.event
        if event.publication not in self._by_id:
            self._by_id[event.publication] = self.jobs[payload_of(event).args()[-1]]
        return self._by_id[event.publication]

    def _check_kept(self, job: Job, when: str) -> None:
        """Check that a job is stored, unless it is finished, deleted, or failed and not to be kept."""
        is_stored = job in self.waiting or job in self.failed
        is_handed_on = job.is_reported and not job.queue.keeps_failed
        if not (is_stored or is_handed_on or job.may_be_deleted or job.has_answered(SUCCESS)):
            self._world.violated("lost", f"{job} is missing at {when}")

    def _check_end(self, job: Job) -> None:
        """Count a job that has left the waiting ones. If it has failed, check its report and its attempts."""
        has_failed = job in self.failed or (job.is_reported and not job.queue.keeps_failed)
        self._world.counts["failed" if has_failed else "finished" if job.has_answered(SUCCESS) else "deleted"] += 1
        if not has_failed:
            return
        if job.queue.is_reported and not job.is_reported:
            self._world.violated("unreported", f"{job} has failed without an event")
        used = [run for run in job.runs if run.answer not in (LATER, SUCCESS) or self._was_interrupted(run)]
        has_overrun = any(run.ended > run.deadline for run in job.runs)  # several attempts can join one run
        has_attempts_left = len(used) + job.unstarted_timeouts < ATTEMPTS
        if self._scope is Scope.PLANNED and has_attempts_left and not (has_overrun or job.has_answered(NEVER)):
            self._world.violated("failed early", f"{job} has failed after {', '.join(map(str, job.runs))}")

    def check_acknowledged(self) -> None:
        """Check that no acknowledged job is missing, even if it never reached the log."""
        for job in self.jobs:
            if job.is_acknowledged:
                self._check_kept(job, "the end")

    # ---- the workers

    def on_called(self, job: Job, attempt: int, worker: str) -> None:
        """Check a call when it reaches a worker."""
        world = self._world
        world.note(f"{worker} gets {job}, attempt {attempt}")
        if self._now < job.due_at - _CLOCK_ERROR_S and not job.was_repeated:
            world.violated("early", f"{job} is due at {job.due_at:.3f}")
        if job.left_at is not None and not self._may_be_in_flight(job.left_at):
            world.violated("removed", f"{job} is called, although it left the queue at {job.left_at:.3f}")
        if self._scope is Scope.PLANNED and attempt < job.attempt and not job.was_repeated:
            world.violated("attempts", f"{job} has attempt {attempt} after attempt {job.attempt}")
        job.attempt = attempt

    def _may_be_in_flight(self, since: float) -> bool:
        """Return True if faults can have held up a call from that time until now."""
        until = since + _IN_FLIGHT_S
        for fault in self._world.history.faults:  # by their beginning
            if fault.kind in _DELAYING and fault.begin <= until:
                until = max(until, fault.end + _RELINK_S)
        return self._now <= until

    def on_started(self, job: Job, run: Run) -> None:
        """Check that a handler starts again only for a reason."""
        former = job.runs[-1] if job.runs else None
        job.runs.append(run)
        self._world.counts["runs"] += 1
        if former is None or self._scope is Scope.EVERYTHING or job.was_repeated or self._was_interrupted(former):
            return
        if self._scope is Scope.CRASHES and (self._has_crash_hit(former) or self._has_missed_takeover(former)):
            return
        if former.ended > self._now or former.answer in (SUCCESS, NEVER):
            self._world.violated("repeated", f"{job} starts at {run.worker}, after its {former}")
        is_postponed = former.answer == LATER and self._now < former.ended + LATER_S - _CLOCK_ERROR_S
        if is_postponed and self._scope is Scope.PLANNED:
            self._world.violated("early", f"{job} starts at {run.worker}, too soon after its {former}")

    def _was_interrupted(self, run: Run) -> bool:
        """Return True if the run has timed out, or has lost its call for good."""
        has_timed_out = min(run.ended, self._now) > run.deadline - _CLOCK_ERROR_S
        return has_timed_out or (bool(run.lost_sessions) and not run.can_join)

    def _has_crash_hit(self, run: Run) -> bool:
        """Return True if a node has died at a time at which the run cannot be joined."""
        kills = [fault.begin for fault in self._world.history.faults if fault.kind == "kill" and fault.nodes]
        since = run.ended - _IN_FLIGHT_S if run.can_join else run.began - _IN_FLIGHT_S
        if any(since <= at <= run.ended + _UNSTORED_S for at in kills):
            return True
        # A node keeps only the successes that it has sent to a dead dispatcher (G20a).
        if run.answer != SUCCESS and any(run.ended - _SILENCE_S <= at <= run.ended for at in kills):
            return True
        # The timeout also runs until the cluster notices the death of the worker's node.
        has_timed_out = bool(run.lost_sessions) and self._now > run.deadline - _CLOCK_ERROR_S
        return has_timed_out and any(run.deadline - _SILENCE_S <= at <= run.deadline for at in kills)

    def _has_missed_takeover(self, run: Run) -> bool:
        """Return True if the worker is still away, after it lost a session at another node soon after a kill.

        A new dispatcher learns of a run only from a worker that is connected when it starts (G20a).
        """
        is_away = self._now <= run.returned + _IN_FLIGHT_S
        return is_away and any(
            run.began - _IN_FLIGHT_S <= fault.begin <= at <= fault.begin + _SILENCE_S and node not in fault.nodes
            for fault in self._world.history.faults
            if fault.kind == "kill" and fault.nodes
            for at, node in run.lost_sessions
        )
