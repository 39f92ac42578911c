"""The outcomes of jobs stay in memory until the log confirms them (protocol rules 322, 326)."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.core import FakeClock
from wampha.base.metrics import Counters
from wampha.extensions.jobs.extension import JobsExtension
from wampha.extensions.jobs.job import Job, QueueId
from wampha.extensions.jobs.outcomes import OutcomeKey, Outcomes
from wampha.state.commands import FAILED_JOBS, JOB_KEYS, JOBS, Incarnation, MoveJobs, Outcome
from wampha.state.job_notes import JobNote

MAIL = QueueId("app", "mail")
SMS = QueueId("app", "sms")


class NotedJob(Job):
    def note(self, now: float, now_ms: int) -> Any:
        return JobNote(attempts=1)


class Log:
    """A node's outcomes, and a log whose proposals the test decides."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.counters = Counters()
        self.counters.define(JobsExtension.COUNTERS)
        self.incarnation = Incarnation("a", 1)
        self.time = SimpleNamespace(now_ms=self.clock.wall_ms)
        self.has_lease = True
        self.written: list[int] = []
        self._proposals: list[tuple[MoveJobs, Callable[[Outcome], None]]] = []
        host = SimpleNamespace(ledger=self, clock=self.clock, counters=self.counters)
        self.outcomes = Outcomes(host, lambda _, jobs: self.written.extend(job.order[0] for job in jobs))

    def serving(self) -> bool:
        return self.has_lease

    def propose(self, move: MoveJobs, done: Callable[[Outcome], None]) -> None:
        self._proposals.append((move, done))

    def move(self, number: int, target: str = JOB_KEYS, queue: QueueId = MAIL) -> Any:
        job = NotedJob((number, 0), SimpleNamespace(publication=number), due_ms=0, error="error")
        self.outcomes.move(queue, job, target)
        return job

    def decide(self, outcome: Outcome = Outcome.OK) -> list[dict[int, str]]:
        """Wait for proposals and decide them. Return the text for each job of each proposal."""
        self.clock.advance(0.3)
        proposals = self._proposals.copy()
        self._proposals.clear()
        for _, done in proposals:
            done(outcome)
        return [{row[0]: row[-1] for row in move.jobs} for move, _ in proposals]

    def unwritten(self) -> list[int]:
        return [job.order[0] for _, job in self.outcomes.unwritten()]


@pytest.fixture
def log() -> Log:
    return Log()


def test_the_outcomes_of_each_queue_share_an_entry(log: Log) -> None:
    jobs = [log.move(1), log.move(2), log.move(3, queue=SMS)]
    assert all(job.is_done for job in jobs) and log.unwritten() == [1, 2, 3]
    assert log.decide() == [{1: "", 2: ""}, {3: ""}]
    assert log.written == [1, 2, 3] and log.outcomes.is_written and log.decide() == []


@pytest.mark.parametrize("outcome", [Outcome.UNKNOWN, Outcome.REFUSED])
def test_unconfirmed_outcomes_are_repeated_and_the_targets_take_turns(log: Log, outcome: Outcome) -> None:
    log.move(1, FAILED_JOBS)
    log.move(2, JOBS)
    assert log.decide(outcome) == [{1: "error"}]
    assert log.written == [] and MAIL in log.outcomes and SMS not in log.outcomes
    assert log.decide() == [{2: ' {"attempts":1}'}]
    assert log.decide() == [{1: "error"}]
    assert log.written == [2, 1] and MAIL not in log.outcomes


def test_outcomes_wait_for_the_lease(log: Log) -> None:
    log.has_lease = False
    log.move(1)
    assert log.decide() == [] and not log.outcomes.is_written
    log.has_lease = True
    assert log.decide() == [{1: ""}]


def test_cleared_outcomes_are_neither_proposed_nor_reported(log: Log) -> None:
    log.move(1)
    log.clock.advance(0.3)
    log.move(2, queue=SMS)
    log.outcomes.clear()
    assert log.unwritten() == []
    log.move(3)
    assert log.decide() == [{1: ""}, {3: ""}]
    assert log.written == [3]


def test_each_outcome_counts_for_its_queue_and_for_the_node(log: Log) -> None:
    mail = OutcomeKey("app", "mail", "finished")
    sms = OutcomeKey("app", "sms", "finished")
    for key in (mail, mail, sms):
        log.outcomes.count(key)
    assert log.outcomes.counts == {mail: 2, sms: 1} and log.counters["jobs_finished"] == 3
