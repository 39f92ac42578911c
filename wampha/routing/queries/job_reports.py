"""Let any node ask what only the dispatcher of a job queue knows: which jobs run, wait for a pause, or are delayed.

A node without queues must be able to ask too, so the questions are part of the core.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple, Protocol

import msgspec

from wampha.errors import Unavailable
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.state.stored_event import Order

WAITING: Final = "waiting"
DELAYED: Final = "delayed"
RUNNING: Final = "running"
REPEATING: Final = "repeating"
FAILED: Final = "failed"
UNFINISHED: Final = (RUNNING, REPEATING, WAITING, DELAYED)  # the states that only the dispatcher can tell apart
OUTCOMES: Final = ("finished", "repeated", "failed", "postponed", "expired")  # of an attempt
ROWS_MAX: Final = 100  # of queues, and of the jobs in each state


class QueueKey(NamedTuple):
    realm: str
    name: str


class JobReport(msgspec.Struct, frozen=True, array_like=True):
    order: Order  # the job's place in the log
    id: int
    state: str  # from `UNFINISHED`
    attempts: int  # that have failed
    time_ms: int  # the cluster's time at which it started to run, or else at which it is due
    error: str  # of its last attempt, as "URI: text"; it may quote the payload
    worker: int | None  # the session id of its current or last worker


class QueueReport(msgspec.Struct, frozen=True, array_like=True):
    key: QueueKey
    running: int
    repeating: int
    delayed: int
    oldest_due_ms: int | None  # the cluster's time since which some job has been due
    problem: str  # the kind of the queue's problem, or empty
    jobs: list[JobReport] = []


class JobsOf(Question, frozen=True, tag="JobsOf"):
    """Asks a node for its reports on these queues, and on further ones that match the search and have a problem."""

    queues: frozenset[QueueKey]
    search: str  # casefolded; a part of the queue's name
    realm: str  # empty for all
    states: tuple[str, ...]  # of the jobs to list

    def matches(self, key: QueueKey) -> bool:
        return self.search in key.name.casefold() and self.realm in ("", key.realm)


class JobOf(Question, frozen=True, tag="JobOf"):
    """Asks a node for its report on one unfinished job."""

    queue: QueueKey
    order: Order


class DispatchedQueues(Protocol):
    """The queues that this process dispatches."""

    def list_jobs(self, question: JobsOf) -> list[QueueReport]: ...

    def find_job(self, question: JobOf) -> JobReport | None: ...

    def summaries(self) -> Iterable[QueueReport]:
        """Return a report without jobs for each queue."""

    def outcomes(self) -> Mapping[tuple[str, str, str], int]:
        """Return the number of attempts since the process started, by realm or template, queue and outcome."""


class JobReports:
    """Asks the dispatchers of all nodes, and answers for this one."""

    def __init__(self, queries: ClusterQueries) -> None:
        self._queries: Final = queries
        self.dispatched: DispatchedQueues | None = None  # set by the extension
        queries.answer(JobsOf, self._list_jobs, answers=list[QueueReport])
        queries.answer(JobOf, self._find_job, answers=JobReport | None)

    def _list_jobs(self, question: JobsOf) -> list[QueueReport]:
        return [] if self.dispatched is None else self.dispatched.list_jobs(question)

    def _find_job(self, question: JobOf) -> JobReport | None:
        return None if self.dispatched is None else self.dispatched.find_job(question)

    def ask_for_queues(
        self, question: JobsOf, done: Callable[[dict[QueueKey, QueueReport], tuple[str, ...]], None]
    ) -> None:
        """Call `done` with the reports, and with the processes that did not answer."""

        def on_result(result: QueryResult) -> None:
            done({report.key: report for reports in result.answers.values() for report in reports}, result.missing)

        self._ask(question, on_result)

    def ask_for_job(self, question: JobOf, done: Callable[[JobReport | None], None]) -> None:
        """Call `done` with the job's report, or with None if no dispatcher gives one."""
        self._ask(question, lambda result: done(next(filter(None, result.answers.values()), None)))

    def _ask(self, question: Question, done: Callable[[QueryResult], None]) -> None:
        try:
            self._queries.ask(question, done)
        except Unavailable:  # too many queries are pending
            done(QueryResult({}, tuple(member.name for member in self._queries.members_of(None))))
