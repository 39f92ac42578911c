"""A hung job costs one slot for a limited time, and a slow job's result still counts (protocol rule 324)."""

from __future__ import annotations

import pytest

from tests.support.jobs import World, attempt_of, calls, fill, finish, number_of
from wampha.extensions.jobs import attempts
from wampha.messages.model import Interrupt

pytestmark = pytest.mark.parametrize("node", "ab")


def start(world, node, jobs, features=("call_canceling",), **options):
    """Return a new worker, and its first calls."""
    worker = world.client(node, "worker", features={"callee": list(features)})
    worker.register("mail.send", **options)
    fill(world, world.client("a"), jobs)
    world.run(0.5)
    return worker, calls(worker)


def open_calls(world, node):
    return sum(len(each.invocations) for each in world[node].router.session_manager.sessions.values())


@pytest.mark.parametrize("package", [{}, {"features": ("call_canceling", "x_job_run"), "_job_runs": []}])
@pytest.mark.parametrize("tries", [1, 3])
def test_a_hung_job_keeps_its_slot_for_a_tenth_of_its_timeout_more(node, tries, package):
    world = World("a", "b", timeout_s=10, retry_s=60, attempts=tries)
    worker, _ = start(world, node, 3, concurrency=1, **package)
    world.run(10.2)
    assert [(type(each), each.options["mode"]) for each in worker.take()] == [(Interrupt, "kill")]
    assert finish(world, worker, seconds=1) == [1, 2]


def test_a_worker_keeps_its_slot_longer_while_its_last_result_was_late(node):
    world = World("a", "b", timeout_s=1, retry_s=60)
    worker, (first,) = start(world, node, 1, concurrency=1)
    world.run(3.5)
    fill(world, world.client("a"), 5)
    worker.result(first.request)
    world.run(3.5)
    assert list(map(number_of, calls(worker))) == [0]
    world.run(1)
    (timely,) = calls(worker)
    worker.result(timely.request)
    world.run(1.6)
    assert list(map(number_of, calls(worker))) == [2, 3]


@pytest.mark.parametrize("options", [{}, {"_job_runs": []}], ids=["any library", "package of 0.11.0"])
def test_a_job_that_always_hangs_takes_one_slot(node, options):
    world = World("a", "b", timeout_s=4, retry_s=0.1, attempts=10)
    worker, _ = start(world, node, 1, concurrency=3, **options)
    world.run(14)
    assert list(map(attempt_of, calls(worker))) == [2, 3, 4]
    fill(world, world.client("a"), 5)
    world.run(0.5)
    assert len(calls(worker)) == 2


def test_the_result_of_an_attempt_counts_after_its_slot_is_free(node):
    world = World("a", "b", timeout_s=1, retry_s=60)
    worker, (call,) = start(world, node, 1, concurrency=1)
    world.run(10)
    worker.result(call.request)
    world.run(0.5)
    assert world.counts() == {"mail": (0, 0)}
    fill(world, world.client("a"), 2)
    world.run(0.5)
    assert list(map(number_of, calls(worker))) == [0], "the slot is free only once"


@pytest.mark.parametrize("options", [{"features": ()}, {"_job_runs": []}], ids=["no canceling", "package of 0.11.0"])
def test_a_worker_that_could_not_use_the_slot_keeps_it_until_it_answers(node, options):
    world = World("a", "b", timeout_s=1, attempts=2)
    worker, (call,) = start(world, node, 2, concurrency=1, **options)
    world.run(10)
    assert calls(worker) == []
    worker.result(call.request)
    assert (finish(world, worker), world.counts()) == ([1], {"mail": (0, 0)})


@pytest.mark.limit("_LATE_MAX")
def test_jobs_that_all_hang_fail_visibly_and_leave_no_call(node, monkeypatch):
    monkeypatch.setattr(attempts, "_LATE_MAX", 3)
    world = World("a", "b", timeout_s=1, retry_s=30, attempts=2)
    start(world, node, 20, concurrency=4)
    world.run(20, 0.2)
    assert open_calls(world, node) == 3
    world.run(12, 0.2)
    assert "handlers hang, or need more than its timeout_s of 1 s" in world.problems()["job_queue_stalled"]
    world.run(25, 0.2)
    assert (world.counts(), open_calls(world, node)) == ({"mail": (0, 20)}, 0)


@pytest.mark.parametrize(("stall_s", "started"), [(0, 12), (3, 6), (60, 4)])
def test_stall_s_limits_the_jobs_that_a_stalled_worker_starts(node, stall_s, started):
    world = World("a", "b", timeout_s=1, retry_s=60, stall_s=stall_s)
    worker, first = start(world, node, 20, concurrency=2)
    world.run(6)
    assert len(first + calls(worker)) == started


def test_a_stall_shows_as_a_problem_and_ends_with_the_first_answers(node):
    world = World("a", "b", timeout_s=1, retry_s=600, stall_s=600)
    worker, first = start(world, node, 6, concurrency=2)
    world.run(40, 0.5)
    assert "handlers hang" in world.problems()["job_queue_stalled"]
    for call in first + calls(worker):
        worker.result(call.request)
    assert (finish(world, worker), world.counts()) == ([4, 5], {"mail": (0, 0)})


def test_hung_jobs_between_timely_results_are_no_stall(node):
    world = World("a", "b", timeout_s=1, retry_s=60, stall_s=600)
    worker, _ = start(world, node, 5, concurrency=1)
    world.run(1)
    (timely,) = calls(worker)
    worker.result(timely.request)
    world.run(1.6)
    assert list(map(number_of, calls(worker))) == [2, 3]


def test_the_attempts_of_one_hung_job_are_no_stall(node):
    world = World("a", "b", timeout_s=1, retry_s=0.1, stall_s=600)
    worker, _ = start(world, node, 1, concurrency=1)
    world.run(4)
    assert list(map(attempt_of, calls(worker))) == [2, 3]


def slow_worker(world, node, jobs):
    """Return a worker whose first job has ended 2 s late, and the call of its second one."""
    worker, (first,) = start(world, node, jobs, concurrency=1, invoke="roundrobin")
    world.run(5.5)
    (second,) = calls(worker)
    worker.result(first.request)
    return worker, second


def test_new_jobs_precede_a_repetition_while_a_slow_worker_will_probably_finish_it(node):
    world = World("a", "b", timeout_s=4, retry_s=1)
    worker, _ = slow_worker(world, node, 6)
    world.run(6)
    assert list(map(number_of, calls(worker))) == [2]
    world.run(6.5)
    assert list(map(number_of, calls(worker))) == [1], "one timeout later, the job counts as hung"


def test_a_repetition_has_its_turn_again_after_a_timely_result(node):
    world = World("a", "b", timeout_s=4, retry_s=1)
    worker, _ = slow_worker(world, node, 6)
    world.run(6)
    assert finish(world, worker) == [2, 1, 3, 4, 5]


def test_a_slow_worker_gets_a_repetition_if_no_new_job_waits(node):
    world = World("a", "b", timeout_s=4, retry_s=1)
    worker, _ = slow_worker(world, node, 2)
    world.run(6)
    assert list(map(number_of, calls(worker))) == [1]


def test_a_repetition_keeps_its_turn_if_the_overdue_attempt_has_failed(node):
    world = World("a", "b", timeout_s=4, retry_s=1)
    worker, second = slow_worker(world, node, 6)
    world.run(4.2)
    worker.error(second.request, "wamp.error.canceled")
    world.run(0.5)
    assert list(map(number_of, calls(worker))) == [1]


def test_a_repetition_that_yields_to_new_jobs_holds_up_no_other_repetition(node):
    world = World("a", "b", timeout_s=4, retry_s=1)
    slow_worker(world, node, 9)
    world.run(4)
    other = world.worker(node, concurrency=1)
    world.run(0.3)
    (failing,) = calls(other)
    other.error(failing.request, "app.error")
    world.run(1.5)
    assert finish(world, other) == [3, 5, 2, 6, 7, 8, 1]


def test_a_probe_that_has_timed_out_at_a_slow_worker_keeps_its_turn(node):
    world = World("a", "b", timeout_s=4, retry_s=60)
    bad, _ = slow_worker(world, node, 30)
    world.run(6)
    for _ in range(5):
        (call,) = calls(bad)
        bad.error(call.request, "app.error")
        world.run(0.1)
    (last,) = calls(bad)
    healthy = world.worker(node, concurrency=1)
    world.run(0.3)
    bad.error(last.request, "app.error")
    world.run(2)
    (probe,) = calls(bad)
    finish(world, healthy, seconds=0.05)
    world.run(2.5)
    assert number_of(probe) in finish(world, healthy)[:3]
