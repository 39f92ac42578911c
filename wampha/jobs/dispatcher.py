"""Call a queue's procedure for each job, and record the outcome in the log (protocol rules 323, 324)."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import Any, Final

import attrs

from wampha.config.jobs import QueueSettings
from wampha.errors import Canceled, ConcurrencyReached, NoSuchProcedure, RetryLater, Unavailable
from wampha.extension import Host
from wampha.messages.model import Error
from wampha.messages.payload import Payload, Untranscodable
from wampha.routing.access.internal_session import InternalSession, error_text
from wampha.routing.pubsub.retention import details_of, payload_of
from wampha.routing.replies import BY_ROUTER
from wampha.state.apply_jobs import ERROR, job_at
from wampha.state.commands import FAILED_JOBS, JOB_KEYS, JOBS, JobRow, KeptEvent, MoveJobs, Outcome
from wampha.state.history import History
from wampha.state.stored_event import FIRST, LAST, Order

_SLOTS: Final = 16  # of a worker without `concurrency`
_STARTS_MAX: Final = 200  # per event-loop iteration
_RUNNING_MAX: Final = 1000
_MOVED_MAX: Final = 500  # per log entry
_GATHER_S: Final = 0.02  # outcomes wait this long, so that they share a log entry
_ERROR_BYTES_MAX: Final = 300
_UNDELIVERED_S: Final = 0.1  # the queue pauses after a call that reached no worker, or until the next result
_PAUSE_MAX_S: Final = 3600.0
_UNDELIVERED: Final = (NoSuchProcedure.uri, Unavailable.uri, ConcurrencyReached.uri)


@attrs.define(order=True)
class _Job:
    """A job that this node has started. It sorts by the time of its next attempt."""

    due_at: float
    order: Order
    event: KeptEvent = attrs.field(order=False)
    attempts: int = 0  # that have failed
    losses: int = 0  # attempts that ended with the worker's session

    @property
    def is_suspect(self) -> bool:
        """True if the job may be what kills its workers."""
        return self.losses > 1

    def describe(self, attempt: int) -> dict[str, Any]:
        """Return the first argument of the job's call, or of the event that reports its failure."""
        details = details_of(self.event)
        details.pop(ERROR, None)
        return {"id": self.event.publication, "topic": self.event.topic, "attempt": attempt, "details": details}


class Dispatcher:
    """Runs one queue of one realm. Only a node with a cluster-wide lock has dispatchers."""

    def __init__(self, host: Host, realm: str, settings: QueueSettings, wake: Callable[[], None]) -> None:
        """`wake` must lead to a call of `advance` soon."""
        self._ended: Final[dict[str, list[JobRow]]] = {JOB_KEYS: [], FAILED_JOBS: []}  # target -> jobs to move there
        self._repeats: Final[list[_Job]] = []  # a heap, like the next
        self._suspects: Final[list[_Job]] = []  # they run one at a time, so that no other job fails with them for good
        self._failed: Final[list[tuple[_Job, str]]] = []  # with their errors, until they are published
        self._host: Final = host
        self._realm: Final = realm
        self._wake: Final = wake
        self.settings = settings
        self._newest = FIRST  # of the jobs that have started
        self._suspect: _Job | None = None  # the running one
        self._running = 0  # calls and publications
        self._is_moving = False
        self._resume_at = 0.0
        self.served_at = host.clock.now()  # when the queue last had a worker

    @property
    def is_idle(self) -> bool:
        """True if no job runs, and the log has all outcomes."""
        return not (self._running or self._failed or self._is_moving or any(self._ended.values()))

    def advance(self, jobs: History | None) -> None:
        """Write the outcomes. Also start those of `jobs` that are due. The node must have a lease."""
        if self._failed:
            self._publish_failed()
        if not self._is_moving and any(self._ended.values()):
            self._is_moving = True
            self._host.clock.call_later(_GATHER_S, self._move)
        has_callees = self._realm in self._host.ledger.tables.registrations  # a session would open the realm here
        if jobs is None or not has_callees or self._host.clock.now() < self._resume_at:
            return
        session = self._host.router.internal_sessions.of(self._realm, self.settings.name)
        callees = session.callees(self.settings.call) if session else ()
        callees = [each for each in callees if not self._is_draining(each.session)]  # jobs can wait for the next worker
        if session is None or not callees:
            return
        self.served_at = self._host.clock.now()
        # The jobs of a worker that hangs or drains take no slot from the others.
        usable = {each.index for each in callees}
        taken = sum(call.target is None or call.target.index in usable for call in session.session.calls.values())
        free = min(sum(each.concurrency or _SLOTS for each in callees) - taken, _RUNNING_MAX - self._running)
        self._resume_at = 0.0
        for count, job in enumerate(islice(self._due(jobs), max(0, min(free, _STARTS_MAX))), 1):
            self._call(session, job)
            if self._resume_at:
                break
            if count == _STARTS_MAX:
                self._wake()

    def _is_draining(self, session_id: int) -> bool:
        local = self._host.router.session_manager.sessions.get(session_id)
        if local is not None and local.departure is not None:
            return True  # a node that is alone does not announce its drain
        return session_id in self._host.ledger.tables.vacancies.drained

    def _due(self, jobs: History) -> Iterator[_Job]:
        """Remove and yield the jobs that may start: first the repeated ones, and then the oldest new ones."""
        now = self._host.clock.now()
        for heap in (self._suspects, self._repeats):
            while heap and heap[0].due_at <= now and not (heap is self._suspects and self._suspect):
                if job_at(jobs, *(job := heapq.heappop(heap)).order):  # an operator may have deleted it
                    yield job
        for stored in jobs.events.between(self._newest, LAST):
            self._newest = stored.order
            yield _Job(now, self._newest, stored.event)

    def _call(self, session: InternalSession, job: _Job) -> None:
        try:
            payload = payload_of(job.event).preceded_by(job.describe(job.attempts + 1))
        except Untranscodable as error:
            self._fail(job, f"wamp.error.invalid_argument: {error}")
            return
        self._running += 1
        self._suspect = job if job.is_suspect else self._suspect
        session.request(self.settings.call, payload, self.settings.timeout_s, partial(self._answered, job))

    def _answered(self, job: _Job, answer: Any) -> None:
        self._running -= 1
        self._suspect = None if self._suspect is job else self._suspect
        self._wake()
        if not isinstance(answer, Error):
            self._host.counters.add("jobs_finished")
            self._resume_at = 0.0
            self._end(job, JOB_KEYS)
            return
        now, is_routers = self._host.clock.now(), answer.details is BY_ROUTER
        if is_routers and answer.error in _UNDELIVERED:
            self._resume_at = now + _UNDELIVERED_S
        else:
            job.attempts += 1
            job.losses += is_routers and answer.error == Canceled.uri
            if job.attempts >= self.settings.attempts:
                self._fail(job, ": ".join(filter(None, (answer.error, error_text(answer.payload)))))
                return
            self._host.counters.add("jobs_repeated")
            job.due_at = now + min(self.settings.retry_s * 2.0 ** (job.attempts - 1), _PAUSE_MAX_S)
        heapq.heappush(self._suspects if job.is_suspect else self._repeats, job)

    # ---- the end of a job

    def _fail(self, job: _Job, error: str) -> None:
        error = error.encode(errors="replace")[:_ERROR_BYTES_MAX].decode(errors="ignore")
        self._host.counters.add("jobs_failed")
        fields = {"realm": self._realm, "queue": self.settings.name, "job": job.event.publication, "error": error}
        self._host.audit.record("job_failed", fields)
        self._failed.append((job, error))

    def _publish_failed(self) -> None:
        """Publish each failed job before the log moves it, so that a failover cannot skip that event."""
        session = self._host.router.internal_sessions.of(self._realm, "failed jobs")
        while self._failed:
            job, error = self._failed.pop(0)
            if session is None or self.settings.failed is None:
                self._end(job, FAILED_JOBS, error)
                continue
            about = {**job.describe(job.attempts), "queue": self.settings.name, "error": error}
            try:
                payload = payload_of(job.event).preceded_by(about)
            except Untranscodable:
                payload = Payload.of([about])
            try:
                session.publish(self.settings.failed, payload, partial(self._published, job, error))
            except RetryLater:
                self._failed.insert(0, (job, error))
                return
            self._running += 1  # `_published` may already have subtracted it

    def _published(self, job: _Job, error: str, _: Any) -> None:
        self._running -= 1
        self._end(job, FAILED_JOBS, error)

    def _end(self, job: _Job, target: str, error: str = "") -> None:
        self._ended[target].append((*job.order, job.event.publication, error))
        self._wake()

    def _move(self) -> None:
        """Propose the oldest outcomes. Repeating them does no harm, so they stay until the log confirms them."""
        target, rows = min(self._ended.items(), key=lambda each: each[1][0][:2] if each[1] else LAST)
        ledger, moved = self._host.ledger, tuple(rows[:_MOVED_MAX])

        def decided(outcome: Outcome) -> None:
            self._is_moving = False
            if outcome is Outcome.OK:
                del rows[: len(moved)]
            self._wake()

        ledger.propose(MoveJobs(ledger.owner, self._realm, self.settings.name, JOBS, target, moved), decided)
