"""Job queues while the nodes' files differ (protocol rule 325). Node a has the main lock."""

from __future__ import annotations

import pytest

from tests.support.jobs import QUEUE, World, calls, fill, finish, number_of, realm_with
from wampha.admin.job_queues import JobQueues
from wampha.extensions.jobs import queue_locks
from wampha.extensions.jobs.queue_locks import MAIN_LOCK, QueueId

SMALL = 128 * 1024
OTHER = {"name": "other", "uri": "jobs.other", "call": "other.do"}
WITHOUT = realm_with(OTHER)
WITH = realm_with(OTHER, QUEUE)


def world_of(*realms):
    world = World(*"abc"[: len(realms)], realm=WITHOUT)
    for name, realm in zip("abc", realms, strict=False):
        world.reload(name, realm)
    world.run(0.5)
    assert world["a"].router.singletons.home(MAIN_LOCK) == "a"
    return world


def holder(world, queue="mail"):
    return world["a"].router.singletons.home(QueueId("app", queue).lock)


def start_one_of_three(world):
    """Return a worker at the last node, and its running call."""
    worker = world.worker(max(world.cluster.nodes), concurrency=1)
    fill(world, world.client("a"), 3)
    world.run(5)
    (call,) = calls(worker)
    return worker, call


@pytest.mark.parametrize("outdated", [WITHOUT, realm_with(QUEUE, name="another")])
def test_a_queue_that_the_dispatcher_lacks_runs_once_at_another_node(outdated):
    world = world_of(outdated, WITH, WITH)
    fill(world, world.client("b"), 3)
    assert world.problems() == {}
    assert finish(world, world.worker("c"), seconds=6) == [0, 1, 2]
    assert holder(world) is None


def test_all_queues_run_although_no_node_has_them_all():
    world = world_of(WITHOUT, realm_with(QUEUE))
    world.publish(world.client("a"), 1)
    world.publish(world.client("b"), 2, topic="jobs.other")
    assert finish(world, world.worker("a"), world.worker("b", "other.do"), seconds=6) == [2, 1]


@pytest.mark.parametrize(("before", "after"), [(WITHOUT, WITH), (WITH, WITHOUT)])
def test_a_reload_of_the_dispatcher_repeats_no_running_job(before, after):
    world = world_of(before, WITH)
    worker, call = start_one_of_three(world)
    world.reload("a", after)
    second = world.worker("b", concurrency=1)
    done = finish(world, second, seconds=20)
    worker.result(call.request)
    assert sorted(done + finish(world, worker, second, seconds=6)) == [1, 2]
    assert (world.counts()["mail"], holder(world)) == ((0, 0), None)


def test_a_reload_during_the_request_for_the_lock_repeats_no_job(monkeypatch):
    world = world_of(WITHOUT, WITH)
    worker = world.worker("b")
    fill(world, world.client("b"), 1)
    with monkeypatch.context() as delay:  # b's request reaches the log after the reload
        delay.setattr(world["b"].ledger, "serving", lambda: False)
        world.run(5)
        delay.setattr(world.extensions["b"], "_needs_lock", lambda _: True)
        world.reload("a", WITH)
        world.run(1)
    world["b"].router.ticked()
    world.cluster.settle()
    world.extensions["b"]._advance_realm("app")  # as after a result in another queue
    world.run(1)
    assert (len(calls(worker)), holder(world)) == (1, None)


def test_a_stopping_node_hands_over_the_jobs_of_a_queue_that_it_took_over():
    world = world_of(WITHOUT, WITH, WITH)
    worker, call = start_one_of_three(world)
    world.stop(holder(world))
    assert finish(world, world.worker("c"), seconds=6) == [1, 2]
    worker.result(call.request)
    world.run(0.5)
    assert world.counts()["mail"] == (0, 0)


def test_a_third_node_takes_over_from_a_dead_one():
    world = world_of(WITHOUT, WITH, WITH)
    worker, call = start_one_of_three(world)
    assert holder(world) == "b"
    world.crash("b")
    world.bury("b")
    worker.result(call.request)
    assert finish(world, worker, seconds=6) == [1, 2]


def test_no_job_starts_beside_a_dispatcher_that_declares_nothing(monkeypatch):
    world = world_of(WITHOUT, WITH)
    worker, call = start_one_of_three(world)
    for name in "ab":
        world[name].router.stores.set_others((), ())
        monkeypatch.setattr(world[name].router.stores, "set_others", lambda *_: None)
    worker.result(call.request)
    assert (finish(world, worker, seconds=6), holder(world)) == ([], None)
    assert world.problems()["job_queue_unknown"].endswith("starting nodes may have (b); configure it on all nodes")


@pytest.mark.limit("_TAKEN_MAX")
def test_many_queues_are_taken_over_in_portions(monkeypatch):
    monkeypatch.setattr(queue_locks, "_TAKEN_MAX", 1)
    world = world_of(WITHOUT, realm_with(QUEUE, QUEUE | {"name": "copy"}))
    fill(world, world.client("b"), 1)
    world.run(5)
    assert (holder(world), holder(world, "copy")) == ("b", None)
    world.run(2)
    assert holder(world, "copy") == "b"


def test_different_procedures_lose_no_job_and_the_status_names_them():
    world = world_of(realm_with(QUEUE | {"call": "mail.former"}), WITH)
    worker = world.worker("b")
    fill(world, world.client("b"), 2)
    assert finish(world, worker, seconds=6) == []
    assert "mail of app (mail.former at a, mail.send at b)" in world.problems()["job_queue_differs"]
    world.reload("a", WITH)
    world.run(1)
    assert (list(map(number_of, calls(worker))), world.problems()) == ([0, 1], {})


def test_a_queue_with_two_patterns_gets_a_job_once():
    world = world_of(realm_with(QUEUE | {"uri": "jobs.*"}), realm_with(QUEUE))
    fill(world, world.client("a"), 2)
    assert finish(world, world.worker("b")) == [0, 1]


def test_the_status_uses_the_highest_limit():
    world = world_of(realm_with(QUEUE | {"bytes_max": SMALL}), realm_with(QUEUE | {"bytes_max": 4 * SMALL}))
    for _ in range(4):
        world.publish(world.client("a"), "x" * 50_000)
    (queue,) = JobQueues(world["a"].ledger, world["a"].router).queues()
    assert (queue.waiting, queue.bytes_max, world.problems()) == (4, 4 * SMALL, {})


def test_nodes_with_the_same_queues_look_for_none_to_take_over(monkeypatch):
    world = world_of(WITH, WITH)
    fill(world, world.client("b"), 1)
    asked = []
    monkeypatch.setattr(queue_locks.QueueLocks, "is_left_out", asked.append)
    world.run(5)
    assert not asked


@pytest.mark.parametrize("stops", [False, True])
def test_a_look_runs_in_slices_and_ends_with_its_node(stops):
    world = world_of(WITHOUT, WITH)
    locks = world.extensions["b"]._locks
    waiting = [QueueId("app", "mail")]
    locks.look(waiting)
    world["b"].use_up_slices()
    locks.look(waiting)
    assert not locks.wanted()
    if stops:
        world.extensions["b"].stop()
    world["b"].finish_work()
    assert locks.wanted() == ([] if stops else waiting)


def test_a_removed_queue_without_running_jobs_needs_no_lock():
    world = world_of(WITH)
    fill(world, world.client("a"), 1)
    world.run(0.5)
    world.reload("a", WITHOUT)
    for _ in range(20):
        world.run(0.05)
        assert holder(world) is None


def test_a_node_that_loses_a_queues_lock_forgets_which_jobs_it_has_started():
    world = world_of(WITHOUT, WITH)
    start_one_of_three(world)
    world["b"].router.singletons.reset()
    assert not world.extensions["b"]._dispatchers["app"]
