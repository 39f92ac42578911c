"""An operator, a reload or the log interferes while jobs wait or run."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

from tests.support.job_routes import request
from tests.support.jobs import QUEUE, World, calls, fill, finish, number_of, realm_with
from wampha.admin.actions.job_changes import JobChanges
from wampha.state.commands import JOBS, MoveJobs, Outcome

SMS = {"name": "sms", "uri": "jobs.sms.*", "call": "sms.send"}


def delete(world: World, publication: int) -> None:
    request = SimpleNamespace(query={"realm": "app", "queue": "mail", "jobs": str(publication)})
    route = JobChanges(world["a"].ledger, world["a"].router).routes()["/jobs/delete"]["POST"]
    route.handler(request, lambda _: None)
    world.run(0.3)


def lose_next_outcomes(world: World) -> list[MoveJobs]:
    """Let the log lose the next entry with outcomes, without saying so. Return a list that will hold the entry."""
    ledger = world["a"].ledger
    propose = ledger.propose
    lost: list[MoveJobs] = []

    def propose_or_lose(command: Any, done: Callable[[Outcome], None]) -> None:
        if isinstance(command, MoveJobs) and command.jobs and not lost:
            lost.append(command)
            done(Outcome.UNKNOWN)
        else:
            propose(command, done)

    ledger.propose = propose_or_lose
    return lost


def test_finished_jobs_leave_their_queue_although_the_log_loses_an_entry() -> None:
    world = World("a")
    worker = world.worker("a")
    world.run(1)
    lost = lose_next_outcomes(world)
    fill(world, world.client("a"), 2)
    assert finish(world, worker) == [0, 1]
    assert lost and world.counts() == {"mail": (0, 0)}


def test_a_job_that_is_deleted_while_it_runs_is_not_repeated() -> None:
    world = World("a")
    worker = world.worker("a", concurrency=2)
    deleted, _kept = fill(world, world.client("a"), 2)
    world.run(0.5)
    running = calls(worker)
    assert [number_of(call) for call in running] == [0, 1]
    delete(world, deleted)
    for call in running:
        worker.error(call.request, "app.error")
    assert finish(world, worker, seconds=3) == [1]


@pytest.mark.parametrize("whose", [{}, {"publisher": "ann"}], ids=["everybody", "publisher"])
def test_deleting_all_jobs_takes_those_that_fail_before_the_deletion_applies(whose: dict[str, str]) -> None:
    world = World("a")
    worker = world.worker("a", concurrency=2)
    fill(world, world.client("a", "ann"), 3)
    world.run(0.5)
    running = calls(worker)
    ledger = world["a"].ledger
    propose = ledger.propose

    def fail_first(command: Any, done: Callable[[Outcome], None]) -> None:
        ledger.propose = propose
        for call in running:
            worker.error(call.request, "wampha.job.never")
        world["a"].clock.call_later(0.3, lambda: propose(command, done))

    ledger.propose = fail_first
    answer = request(world, "/jobs/delete", node="a", realm="app", queue="mail", jobs="all", **whose)
    assert answer == (200, {"jobs": 3, "left": 0})
    assert world.counts() == {"mail": (0, 0)}


def test_deleting_the_failed_jobs_spares_one_that_another_operator_has_just_repeated() -> None:
    world = World("a", attempts=1, failed=None)
    worker = world.worker("a")
    fill(world, world.client("a"), 1)
    world.run(0.5)
    worker.error(calls(worker)[0].request, "app.error")
    world.run(0.5)
    ledger = world["a"].ledger
    propose = ledger.propose

    def repeat_first(deletion: MoveJobs, done: Callable[[Outcome], None]) -> None:
        ledger.propose = propose
        propose(structs.replace(deletion, target=JOBS), lambda _: None)
        propose(deletion, done)

    ledger.propose = repeat_first
    request(world, "/jobs/delete", node="a", realm="app", queue="mail", jobs="failed")
    assert world.counts() == {"mail": (1, 0)}


def test_a_reload_corrects_the_procedure_of_one_queue_while_its_jobs_wait() -> None:
    world = World("a", realm=realm_with(QUEUE, SMS))
    worker = world.worker("a", "mail.deliver")
    publisher = world.client("a")
    fill(world, publisher, 2)
    world.publish(publisher, 2, topic="jobs.sms.new")
    assert finish(world, worker) == []
    world.reload("a", realm_with(QUEUE | {"call": "mail.deliver"}, SMS))
    assert finish(world, worker, seconds=3) == [0, 1]
    assert world.counts() == {"mail": (0, 0), "sms": (1, 0)}
