"""Publish each failed job before the log moves it, so that a failover cannot skip that event (protocol rule 324)."""

from __future__ import annotations

from collections import deque
from functools import partial
from itertools import islice
from typing import Any, Final

import attrs

from wampha.errors import PayloadSizeExceeded, RetryLater, Unavailable
from wampha.extensions.jobs.job import Job
from wampha.extensions.jobs.queue import Queue
from wampha.messages.model import Published
from wampha.messages.payload import Payload, Untranscodable
from wampha.routing.storage.retention import payload_of
from wampha.state.commands import FAILED_JOBS, JOB_KEYS

_PUBLISHED_MAX: Final = 200  # per event-loop iteration
_RETRY_S: Final = 1.0  # after a full queue has refused the event
_PATIENCE_S: Final = 60.0  # then the job fails without its event
_PROBLEM_S: Final = 300.0


@attrs.define(eq=False, repr=False)
class _Failure:
    job: Job
    gives_up_at: float
    is_whole: bool = True  # False if the event must do without the job's arguments and details


class FailedJobs:
    """The failed jobs of a queue whose events are not published yet."""

    def __init__(self, queue: Queue) -> None:
        self._waiting: Final[deque[_Failure]] = deque()
        self._publishing: Final[dict[_Failure, None]] = {}
        self._queue: Final = queue
        self._host: Final = queue.parts.host
        self._resume_at = 0.0

    def __len__(self) -> int:
        return len(self._waiting) + len(self._publishing)

    def add(self, job: Job) -> None:
        """Fail a job for good. The log gets only the error's URI, because its text may quote the payload."""
        job.fail()
        queue = self._queue
        queue.count("failed")
        queue.audit("job_failed", job, error=job.error.partition(": ")[0])
        self._waiting.append(_Failure(job, self._host.clock.now() + _PATIENCE_S))
        queue.wake()

    def take(self, count: int) -> list[Job]:
        """Return up to `count` jobs that another node must fail, and forget them."""
        failures = list(islice(self._publishing, count))
        for failure in failures:
            del self._publishing[failure]
        while self._waiting and len(failures) < count:
            failures.append(self._waiting.popleft())
        return [failure.job for failure in failures]

    def clear(self) -> None:
        self._waiting.clear()
        self._publishing.clear()

    def publish(self) -> None:
        for _ in range(_PUBLISHED_MAX):
            if not self._waiting or self._host.clock.now() < self._resume_at:
                return
            failure = self._waiting.popleft()
            try:
                self._publish(failure)
            except RetryLater:
                del self._publishing[failure]
                self._waiting.appendleft(failure)
                return
        self._queue.wake()

    def _publish(self, failure: _Failure) -> None:
        queue = self._queue
        topic = self._queue.settings.failed
        session = None if topic is None else self._host.router.internal_sessions.of(queue.id.realm, "failed jobs")
        is_deleted = queue.id.job_at(self._host.ledger.tables, failure.job.order) is None
        if topic is None or session is None or is_deleted:
            queue.move(failure.job, FAILED_JOBS)
            return
        self._publishing[failure] = None
        session.publish(topic, self._payload(failure), partial(self._published, failure))

    def _payload(self, failure: _Failure) -> Payload:
        job = failure.job
        about = {**job.describe(job.attempts), "queue": self._queue.id.name, "error": job.error}
        if failure.is_whole:
            try:
                return payload_of(job.event).preceded_by(about)
            except Untranscodable:
                failure.is_whole = False
        return Payload.of([{**about, "details": {}, "truncated": True}])

    def _published(self, failure: _Failure, answer: Any) -> None:
        if failure not in self._publishing:
            return
        del self._publishing[failure]
        queue = self._queue
        now = self._host.clock.now()
        queue.wake()
        if isinstance(answer, Published):
            is_kept = queue.settings.keep_failed or not failure.is_whole
            queue.move(failure.job, FAILED_JOBS if is_kept else JOB_KEYS)
        elif answer.error == PayloadSizeExceeded.uri and failure.is_whole:
            failure.is_whole = False
            self._waiting.append(failure)
        elif answer.error == Unavailable.uri and now < failure.gives_up_at:
            self._resume_at = now + _RETRY_S
            self._waiting.append(failure)
        else:
            self._report_refusal(failure.job, answer.error)
            queue.move(failure.job, FAILED_JOBS)

    def _report_refusal(self, job: Job, error: str) -> None:
        queue = self._queue
        queue.audit("job_event_refused", job, topic=queue.settings.failed, error=error)
        name = f"the queue {queue.id.name} of {queue.section}"
        message = (
            f"could not publish a failed job of {name} on {queue.settings.failed} ({error}); make room in that topic's "
            "queue. The job stays among the failed ones, see `wampha jobs`"
        )
        self._host.counters.problems.report("job_event_refused", message, name, for_s=_PROBLEM_S)
