"""A job that an operator repeats is due at once, although the clock advances while a dispatcher reads it."""

from __future__ import annotations

from itertools import count

from tests.support.jobs import World, calls, fill, finish, kill, move, rejoin, runs, stored
from wampha.extensions.jobs.view import JobState
from wampha.state.commands import FAILED_JOBS, JOBS


def repeat_failed_jobs(world, monkeypatch, jobs, readings_per_ms):
    fill(world, world.client("a"), jobs)
    move(world, stored(world), FAILED_JOBS, "app.down")
    world.run(0.5)
    readings = count()
    for node in world.cluster.nodes.values():
        monkeypatch.setattr(
            node.ledger.time, "now_ms", lambda *_: world.clock.wall_ms() + next(readings) // readings_per_ms
        )
    move(world, stored(world, FAILED_JOBS), JOBS, source=FAILED_JOBS)
    world.run(0.5)


def test_repeated_jobs_start_in_their_order(monkeypatch):
    world = World("a")
    repeat_failed_jobs(world, monkeypatch, jobs=6, readings_per_ms=3)
    assert finish(world, world.worker("a")) == list(range(6))


def test_a_repeated_job_is_not_listed_as_delayed(monkeypatch):
    world = World("a")
    repeat_failed_jobs(world, monkeypatch, jobs=1, readings_per_ms=1)
    assert [job.state for job in world.view().jobs(JobState.WAITING)] == [JobState.WAITING]


def test_a_repeated_job_continues_its_run_after_the_crash_of_its_dispatcher(monkeypatch):
    world = World("a", "b", "c")
    repeat_failed_jobs(world, monkeypatch, jobs=1, readings_per_ms=1)
    worker = world.worker("a", _job_runs=[])
    world.run(2.5)
    (call,) = calls(worker)
    kill(world, "a")
    worker = rejoin(world, "c", [call])
    world.run(3)
    assert runs(calls(worker)) == runs([call])
