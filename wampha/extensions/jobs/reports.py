"""Report the queues that this process dispatches: to the operator's lists, the metrics and the status."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final, Protocol

from wampha.base.problems import Problem, in_realms
from wampha.extensions.interface import Host
from wampha.extensions.jobs.outcomes import OutcomeKey
from wampha.extensions.jobs.view import JobState, JobView, QueueView
from wampha.routing.queries.job_reports import ROWS_MAX, JobOf, JobReport, JobsOf, QueueKey, QueueReport
from wampha.state.apply_jobs import job_at
from wampha.state.commands import JOBS

_PATIENCE_S: Final = 30.0  # until the status reports due jobs that get nowhere; a deployment may take that long
_SEEN_S: Final = 2.0  # a dispatcher sees its workers more often than this
_ROUNDS: Final = 2  # of failed or postponed attempts, which a deployment or a rate limit can explain
_NO_WORKER: Final = "jobs_without_worker"
_STALLED: Final = "job_queue_stalled"


class Dispatchers(Protocol):
    """The dispatchers of this process (`extension.JobsExtension`)."""

    @property
    def outcome_counts(self) -> Mapping[OutcomeKey, int]: ...

    def views(self) -> Iterator[QueueView]: ...

    def view(self, realm: str, name: str) -> QueueView | None: ...

    def starts_jobs(self, realm: str, name: str) -> bool: ...


class DispatcherReports:
    """Describes the views of this process's dispatchers. Implements `DispatchedQueues`."""

    def __init__(self, host: Host, dispatchers: Dispatchers) -> None:
        self._host: Final = host
        self._dispatchers: Final = dispatchers

    def summaries(self) -> Iterator[QueueReport]:
        return (self._report(view, []) for view in self._dispatchers.views())

    def outcomes(self) -> Mapping[tuple[str, str, str], int]:
        counts = self._dispatchers.outcome_counts
        return {(key.section, key.queue, key.outcome): count for key, count in counts.items()}

    def list_jobs(self, question: JobsOf) -> list[QueueReport]:
        """Report the queues with some of their jobs. Each gets an equal share of the rows, so none hides another."""
        views = {QueueKey(view.realm, view.name): view for view in self._dispatchers.views()}
        troubled = (key for key, view in views.items() if question.matches(key) and self._problem(view))
        chosen = [views[key] for key in {*question.queues, *islice(troubled, ROWS_MAX)} if key in views]
        share = max(1, ROWS_MAX // max(1, len(chosen)))
        reports = []
        for view in chosen:
            jobs = [_describe(job) for state in question.states for job in islice(view.jobs(JobState(state)), share)]
            reports.append(self._report(view, jobs))
        return reports

    def find_job(self, question: JobOf) -> JobReport | None:
        view = self._dispatchers.view(*question.queue)
        archive = self._host.ledger.tables.kept.of(question.queue.realm)
        jobs = None if archive is None else archive.histories.get((JOBS, question.queue.name))
        stored = None if jobs is None else job_at(jobs, *question.order)
        return None if view is None or stored is None else _describe(view.job(stored))

    def _report(self, view: QueueView, jobs: list[JobReport]) -> QueueReport:
        return QueueReport(
            key=QueueKey(view.realm, view.name),
            running=view.running,
            repeating=view.repeating,
            delayed=view.delayed,
            oldest_due_ms=view.oldest_due_ms,
            problem=self._problem(view),
            jobs=jobs,
        )

    def _problem(self, view: QueueView) -> str:
        """Return the kind of the queue's problem, or an empty string."""
        now = self._host.clock.now()
        if now - view.finished_at <= _PATIENCE_S or not self._dispatchers.starts_jobs(view.realm, view.name):
            return ""
        if view.postponements > _ROUNDS * max(1, view.repeating + view.running):
            return _STALLED
        due_ms = view.oldest_due_ms
        if due_ms is None or self._host.ledger.time.now_ms() - due_ms <= 1000 * _PATIENCE_S:
            return ""
        if now - view.served_at > _SEEN_S:
            return _NO_WORKER if now - view.served_at > _PATIENCE_S else ""
        return "" if _has_long_jobs(view) else _STALLED

    def problems(self) -> Iterator[Problem]:
        """Yield one problem for all realms of a template, since the status must not name them."""
        troubled: dict[tuple[str, str, str], list[QueueView]] = defaultdict(list)  # by kind, realm or template, queue
        for view in self._dispatchers.views():
            if kind := self._problem(view):
                troubled[kind, self._host.router.stores.public_name(view.realm), view.name].append(view)
        for (kind, section, name), views in sorted(troubled.items()):
            subject = f"the queue {name} of {section}"
            yield Problem(kind, _message(kind, subject + in_realms(len(views)), views[0]), subject)


def _message(kind: str, queue: str, view: QueueView) -> str:
    if kind == _NO_WORKER:
        return f"has jobs in {queue}, but no worker; start one that registers {view.settings.call}"
    cause = ""
    if view.has_timed_out:
        cause = f": handlers hang, or need more than its timeout_s of {view.settings.timeout_s:g} s"
    elif view.postponements:
        cause = ": they answer wampha.job.later"
    return f"has due jobs in {queue}, but its workers finish none{cause}; `wampha jobs {view.name}` shows their errors"


def _has_long_jobs(view: QueueView) -> bool:
    """Return True if jobs run, and little suggests that they will fail. They may then take their whole timeout."""
    if not view.running or any(job.attempts >= _ROUNDS for job in view.jobs(JobState.RUNNING)):
        return False
    repeating = islice(view.jobs(JobState.REPEATING), view.running + ROWS_MAX)
    return sum(1 for job in repeating if job.attempts) <= view.running


def _describe(job: JobView) -> JobReport:
    return JobReport(job.order, job.id, job.state.value, job.attempts, job.time_ms, job.error, job.worker)
