"""Job queues in the simulation of nodes (G20). The oracle in `jobs/` also checks each scene."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.simulation.jobs.cluster import JobCluster, Queue
from tests.simulation.jobs.load import Publisher
from tests.simulation.jobs.mutants import MUTANTS
from tests.simulation.jobs.oracle import SUCCESS, Job, Oracle, Scope
from tests.simulation.jobs.workers import HEALTHY, Traits, Worker
from tests.simulation.marks import RECORDED, recorded
from tests.simulation.nodes.run import Setting, first_found, run

JOBS = Setting(jobs=True)
SEEDS = range(60)  # searched if a change to the router's timing makes the named seed miss its mutant
# Few seeds notice the other mutants, so they get scenes.
FIRST_SEEDS = {
    "deleted-job-is-repeated": 5,
    "old-settings-stay": 3,
    "delay-is-ignored": 0,
    "later-is-an-error": 0,
    "error-finishes-the-job": 0,
    "failure-has-no-event": 0,
    "stop-forgets-pauses": 0,
    "paused-job-still-runs": 0,
    "named-runs-are-ignored": 7,
}
QUEUE = Queue("mail", timeout_s=8.0)


# After the dispatcher's crash, two workers claim one job in seed 117, and a second node dies in seed 172.
# In seed 2, a worker's next node stops just before the new dispatcher starts, so a job may run twice.
@pytest.mark.slow
@pytest.mark.parametrize("seed", [*range(5), *recorded(2, 117, 172)])
def test_jobs_end_despite_faults_and_bad_workers(seed: int) -> None:
    counts = run(seed, JOBS).counts
    assert counts["runs"] > counts["finished"] > 0


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize("name", FIRST_SEEDS)
def test_a_wrong_variant_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[name]
    monkeypatch.setattr(mutant.owner, mutant.name, mutant.value)
    found = first_found(JOBS, FIRST_SEEDS[name], SEEDS)
    assert found is not None
    assert {each.rule for each in found.world.violations} & set(mutant.rules), found


@pytest.fixture
def world() -> Iterator[JobCluster]:
    """Three voters, of which a follower dispatches."""
    with JobCluster(1, (QUEUE,)) as cluster:
        cluster.start_all(certified=True)
        for _ in range(10):
            assert cluster.run(20.0, lambda: cluster.is_whole() and cluster.dispatcher() is not None)
            leader = cluster.leader.name
            if cluster.dispatcher() != leader:
                break
            cluster.kill(leader)
            cluster.start(leader, certified=True)
        assert cluster.dispatcher() in cluster.followers
        yield cluster


@pytest.mark.slow
def test_a_cluster_with_a_delayed_job_becomes_quiet(world: JobCluster) -> None:
    oracle = Oracle(world, Scope.PLANNED)
    publisher = Publisher(world, "publisher")
    world.run(0.5)
    job = Job(0, QUEUE, world.timeline.time, delay_s=86_400, seconds=0.0, answers=(SUCCESS,), reports_progress=False)
    oracle.jobs.append(job)
    publisher.publish(job)
    world.run(0.5)
    publisher.reconnect(after_s=86_400)
    world.run(12.0)
    assert job in oracle.waiting
    for _ in range(10):
        world.run(0.3)
        assert all(host.node.ledger._events.is_quiet() for host in world.running)


def has_left_after_a_lost_entry(world: JobCluster) -> bool:
    """Let the leader die with the log entry that ends a job. Return True if the job still leaves its queue."""
    oracle = Oracle(world, Scope.CRASHES)
    worker = Worker(world, oracle, "worker", QUEUE, Traits(HEALTHY, 1, can_join=False, cancels=False))
    publisher = Publisher(world, "publisher")
    worker.node = publisher.node = dispatcher = world.dispatcher()
    world.run(0.5)
    job = Job(0, QUEUE, world.timeline.time, delay_s=None, seconds=0.5, answers=(SUCCESS,), reports_progress=False)
    oracle.jobs.append(job)
    publisher.publish(job)
    assert world.run(5.0, lambda: bool(job.runs))
    world.run(0.45)
    leader = world.leader.name
    world.pause(leader)
    world.run(0.15)
    world.kill(leader)
    has_left = world.run(5.0, lambda: not oracle.waiting)
    assert world.dispatcher() == dispatcher
    assert len(job.runs) == 1
    return has_left


def test_the_end_of_a_job_survives_the_death_of_the_leader(world: JobCluster) -> None:
    assert has_left_after_a_lost_entry(world)


@pytest.mark.release
def test_that_scene_notices_an_unknown_outcome_that_counts_as_stored(
    world: JobCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant = MUTANTS["unknown-is-stored"]
    monkeypatch.setattr(mutant.owner, mutant.name, mutant.value)
    assert not has_left_after_a_lost_entry(world)


def run_a_job_across_a_crash(world: JobCluster) -> int:
    """Kill the dispatcher while a worker on another node runs a job. Return the number of the job's runs."""
    oracle = Oracle(world, Scope.EVERYTHING)
    worker = Worker(world, oracle, "worker", QUEUE, Traits(HEALTHY, None, can_join=False, cancels=False))
    publisher = Publisher(world, "publisher")
    worker.node = publisher.node = world.leader.name
    world.run(0.5)
    job = Job(0, QUEUE, world.timeline.time, delay_s=None, seconds=6.0, answers=(SUCCESS,), reports_progress=False)
    oracle.jobs.append(job)
    publisher.publish(job)
    assert world.run(5.0, lambda: bool(job.runs))
    world.kill(world.dispatcher())
    assert world.run(20.0, lambda: not oracle.waiting)
    return len(job.runs)


def test_the_node_of_a_worker_adopts_the_job_of_a_dead_dispatcher(world: JobCluster) -> None:
    assert run_a_job_across_a_crash(world) == 1


@pytest.mark.release
def test_that_scene_notices_that_no_node_adopts(world: JobCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS["no-node-adopts"]
    monkeypatch.setattr(mutant.owner, mutant.name, mutant.value)
    assert run_a_job_across_a_crash(world) == 2
