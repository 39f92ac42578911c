"""Show a dispatcher's state to the parts that report it. Nothing here changes a job."""

from __future__ import annotations

import enum
from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, NamedTuple

from wampha.extensions.jobs.dispatcher import Dispatcher
from wampha.extensions.jobs.job import Job
from wampha.state.stored_event import Order, StoredEvent

_SKIPPED_MAX: Final = 1000  # deleted jobs that a list or the search for the oldest one passes


class JobState(enum.StrEnum):
    WAITING = "waiting"
    DELAYED = "delayed"
    RUNNING = "running"
    REPEATING = "repeating"


class JobView(NamedTuple):
    order: Order
    id: int
    state: JobState
    attempts: int  # that have failed
    time_ms: int  # in the cluster's time: since when a running job runs, or when another one is due
    error: str  # "URI: text" of the last attempt, or empty
    worker: int | None  # the session id of the current or last worker


class QueueView:
    """A read-only view of a queue at its dispatching node. Use it only within one event-loop iteration."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        queue = dispatcher.queue
        backlog = dispatcher.backlog
        detached = dispatcher.detached
        self._dispatcher: Final = dispatcher
        self._host: Final = queue.parts.host
        self._now_ms: Final = self._host.ledger.time.now_ms()
        self.realm: Final = queue.id.realm
        self.name: Final = queue.id.name
        self.settings: Final = queue.settings
        self.running: Final = len(dispatcher.running) + len(detached.kept) + len(detached.lost)
        self.repeating: Final = len(backlog.paused)
        self.delayed: Final = len(backlog.delayed)
        self.finished_at: Final = max(dispatcher.finished_at, detached.ended_at)
        self.postponements: Final = dispatcher.postponements
        self.has_timed_out: Final = dispatcher.has_timed_out
        self.served_at: Final = dispatcher.served_at

    @property
    def oldest_due_ms(self) -> int | None:
        """Since when the longest-due job has been due. A pause after an error does not end that, but "later" does."""
        backlog = self._dispatcher.backlog
        waiting = (due_ms for due_ms, order in islice(backlog.waiting(), _SKIPPED_MAX) if self._stored(order))
        times_ms = [job.due_ms for job in self._active_jobs() if not job.is_done]
        times_ms.extend(islice(waiting, 1))
        if (paused := backlog.paused.oldest()) is not None:
            times_ms.append(paused.due_ms)
        oldest = min(times_ms, default=None)
        return None if oldest is None or oldest > self._now_ms else oldest

    def _active_jobs(self) -> Iterator[Job]:
        """Yield the jobs that run or are about to. The limit on running jobs keeps them few."""
        dispatcher = self._dispatcher
        yield from (attempt.job for attempt in dispatcher.running.values())
        yield from (kept.job for kept in dispatcher.detached.kept.values())
        yield from dispatcher.detached.lost.values()
        yield from dispatcher.backlog.returned()

    def jobs(self, state: JobState) -> Iterator[JobView]:
        skipped = 0
        for order in self._orders(state):
            if (stored := self._stored(order)) is not None:
                yield self.job(stored)
            elif skipped < _SKIPPED_MAX:
                skipped += 1
            else:
                return

    def _orders(self, state: JobState) -> Iterator[Order]:
        dispatcher = self._dispatcher
        backlog = self._dispatcher.backlog
        if state is JobState.RUNNING:
            return chain(dispatcher.running, dispatcher.detached.kept, dispatcher.detached.lost)
        if state is JobState.REPEATING:
            return iter(backlog.paused)
        return (order for _, order in (backlog.delayed if state is JobState.DELAYED else backlog.waiting()))

    def _stored(self, order: Order) -> StoredEvent | None:
        return self._dispatcher.queue.id.job_at(self._host.ledger.tables, order)

    def job(self, stored: StoredEvent) -> JobView:
        """Describe any waiting, delayed, running or repeating job of the queue."""
        job = self._dispatcher.backlog.find_started(stored)
        if job is not None:
            return self._started(job)
        note, due_ms = self._dispatcher.backlog.plan_of(stored, self._now_ms)
        state = JobState.DELAYED if due_ms > self._now_ms else JobState.WAITING
        return JobView(stored.order, stored.event.publication, state, note.attempts, due_ms, note.error, None)

    def _started(self, job: Job) -> JobView:
        dispatcher = self._dispatcher
        order = job.order
        view = JobView(
            order, job.event.publication, JobState.WAITING, job.attempts, job.due_ms, job.error, job.worker or None
        )
        if order in dispatcher.running:
            return view._replace(state=JobState.RUNNING, time_ms=dispatcher.running[order].started_ms)
        if order in dispatcher.detached.kept:
            run = dispatcher.detached.kept[order].run
            time_ms = run.started_ms or self._now_ms
            return view._replace(
                state=JobState.RUNNING, attempts=run.attempts, time_ms=time_ms, worker=run.worker or None
            )
        if order in dispatcher.detached.lost or job.is_done:
            return view._replace(state=JobState.RUNNING)
        if order in dispatcher.backlog.paused:
            time_ms = self._now_ms + round(1000 * (job.next_at - self._host.clock.now()))
            return view._replace(state=JobState.REPEATING, time_ms=time_ms)
        return view
