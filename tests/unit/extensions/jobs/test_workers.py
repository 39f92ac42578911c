"""A bad worker harms only itself, and a recovered one gets its share again (protocol rule 328)."""

from __future__ import annotations

import pytest

from tests.support.jobs import QUEUE, World, attempt_of, calls, fill, finish, number_of, realm_with
from wampha.extensions.jobs import workers
from wampha.extensions.jobs.view import JobState
from wampha.messages.payload import Payload

CRASH = "wamp.error.runtime_error"


def run_beside(world, bad, error, healthy, seconds):
    """Let `bad` answer each call with an error at once, and `healthy` with a result after 0.25 s."""
    done = []
    for _ in range(round(seconds / 0.25)):
        running = calls(healthy)
        for _ in range(5):
            for call in calls(bad):
                bad.error(call.request, error)
            world.run(0.05)
        for call in running:
            done.append(number_of(call))
            healthy.result(call.request)
    return done


@pytest.mark.parametrize("error", [CRASH, "app.disk_full", "wampha.job.later"])
def test_a_broken_worker_fails_no_job(error):
    world = World("a", "b", attempts=2, retry_s=0.1)
    bad, healthy = world.worker("a", concurrency=2), world.worker("b", concurrency=4)
    fill(world, world.client("a"), 60)
    assert sorted(run_beside(world, bad, error, healthy, 9)) == list(range(60))


def test_a_job_that_only_probes_a_failing_worker_uses_no_attempt():
    world = World("a", attempts=1)
    bad, healthy = world.worker("a", concurrency=1), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 25)
    assert len(run_beside(world, bad, CRASH, healthy, 11)) == 20, "five errors make a worker a failing one"


def test_the_later_of_a_failing_worker_still_postpones_its_job():
    world = World("a", attempts=1)
    bad, healthy = world.worker("a", concurrency=1), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 7)
    for _ in range(50):
        for call in calls(bad):
            bad.error(call.request, "wampha.job.later", Payload.of([60]))
        world.run(0.05)
    assert (finish(world, healthy, seconds=2), world.view().repeating) == ([1], 6)


def test_a_failing_worker_gets_its_share_again_after_one_result():
    world = World("a")
    bad, healthy = world.worker("a", concurrency=4), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 40)
    run_beside(world, bad, CRASH, healthy, 1)
    world.run(1.5)
    (probe,) = calls(bad)
    bad.result(probe.request)
    world.run(0.1)
    assert len(calls(bad)) == 4


def test_the_first_probe_starts_at_once_and_the_next_after_a_pause():
    world = World("a", retry_s=60)
    bad = world.worker("a", concurrency=5)
    world.worker("a", concurrency=1)
    fill(world, world.client("a"), 10)
    counts = []
    for seconds in (0.3, 0.1, 0.8, 0.5):
        world.run(seconds)
        running = calls(bad)
        counts.append(len(running))
        for call in running:
            bad.error(call.request, CRASH)
    assert counts == [5, 1, 0, 1]


def test_a_hanging_worker_takes_only_its_own_slots_and_then_one_job_at_a_time():
    world = World("a", timeout_s=2)
    hanging, healthy = world.worker("a"), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 100)
    finish(world, healthy, seconds=1.5)
    assert len(calls(hanging)) == 16
    finish(world, healthy, seconds=2)
    assert len(calls(hanging)) == 1


def test_a_repetition_waits_a_while_for_another_worker():
    world = World("a")
    first, second = world.worker("a", concurrency=1), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 2)
    world.run(0.3)
    (failing,), (long,) = calls(first), calls(second)
    first.error(failing.request, CRASH)
    world.run(5)
    assert calls(first) == []
    second.result(long.request)
    world.run(0.1)
    assert list(map(attempt_of, calls(second))) == [2]


def test_one_error_does_not_make_a_worker_with_one_slot_look_hung():
    world = World("a", attempts=1)
    healthy, bad = world.worker("a", concurrency=1), world.worker("a", concurrency=5)
    fill(world, world.client("a"), 20)
    world.run(0.3)
    for call in calls(bad):
        bad.error(call.request, CRASH)
    world.run(0.3)
    assert len(calls(bad)) == 1
    healthy.error(calls(healthy)[0].request, CRASH)
    world.run(0.3)
    assert not calls(bad)  # without a healthy worker, it would get a job for each slot


def test_a_repetition_does_not_wait_for_a_busy_worker_for_ever():
    world = World("a")
    first, _ = world.worker("a", concurrency=1), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 2)
    world.run(0.3)
    first.error(calls(first)[0].request, CRASH)
    world.run(12, 0.2)
    assert list(map(attempt_of, calls(first))) == [2]


def test_a_repetition_waits_for_a_busy_worker_even_after_a_long_pause():
    world = World("a", retry_s=10)
    first = world.worker("a", concurrency=1)
    world.worker("a", concurrency=1)
    fill(world, world.client("a"), 2)
    world.run(0.3)
    first.error(calls(first)[0].request, CRASH)
    world.run(17, 0.2)
    assert not calls(first)  # this worker may be broken, and would use up the job's attempts
    world.run(6, 0.2)
    assert list(map(attempt_of, calls(first))) == [2]


def test_the_errors_of_other_jobs_do_not_prolong_the_wait_for_a_busy_worker():
    world = World("a", retry_s=1)
    first = world.worker("a", concurrency=1)
    world.worker("a", concurrency=1)
    publisher = world.client("a")
    fill(world, publisher, 2)
    world.run(0.3)
    first.error(calls(first)[0].request, CRASH)
    world.run(7, 0.2)
    world.publish(publisher, 2)
    world.run(0.3)
    first.error(calls(first)[0].request, CRASH)
    world.run(5, 0.2)
    assert list(map(number_of, calls(first))) == [0]


def test_repetitions_and_new_jobs_take_turns_and_their_pauses_differ():
    world = World("a", retry_s=10)
    worker = world.worker("a", concurrency=10)
    fill(world, world.client("a"), 10)
    world.run(0.3)
    for call in calls(worker):
        worker.error(call.request, CRASH)
    worker.client_leaves()
    now_ms = world["a"].ledger.time.now_ms()
    pauses = {job.time_ms - now_ms for job in world.view().jobs(JobState.REPEATING)}
    assert len(pauses) > 5 and 10_000 <= min(pauses) <= max(pauses) <= 12_500
    world.run(13, 0.5)
    fill(world, world.client("a"), 3)
    worker, attempts = world.worker("a", concurrency=1), []
    for _ in range(6):
        world.run(0.3)
        (call,) = calls(worker)
        attempts.append(attempt_of(call))
        worker.result(call.request)
    assert attempts == [2, 1, 2, 1, 2, 1]


def test_two_queues_of_one_procedure_take_turns():
    world = World("a", realm=realm_with(QUEUE, QUEUE | {"name": "bulk", "uri": "jobs.bulk"}))
    publisher = world.client("a")
    for topic in ("jobs.mail.new", "jobs.bulk"):
        for _ in range(3):
            world.publish(publisher, topic, topic=topic)
    assert finish(world, world.worker("a", concurrency=1)) == ["jobs.mail.new", "jobs.bulk"] * 3


@pytest.mark.parametrize(("policy", "shares"), [("first", [2, 1]), ("last", [1, 2])])
def test_a_standby_gets_only_what_the_primary_cannot_take(policy, shares):
    world = World("a")
    both = [world.client("a", "worker") for _ in range(2)]
    for worker in both:
        worker.register("mail.send", invoke=policy, concurrency=2)
    world.run(0.3)
    fill(world, world.client("a"), 3)
    world.run(0.3)
    assert [len(calls(worker)) for worker in both] == shares


@pytest.mark.parametrize("node", "ab")
def test_a_worker_whose_connection_is_full_gets_no_job_and_loses_no_attempt(node):
    world = World("a", "b", attempts=1)
    worker = world.worker(node, concurrency=10)
    worker.client.slow = True
    fill(world, world.client("a"), 3)
    assert finish(world, worker, seconds=2) == []
    worker.client.slow = False
    assert finish(world, worker) == [0, 1, 2]


@pytest.mark.limit("_SENT_BYTES_MAX")
def test_a_connection_gets_few_bytes_before_the_dispatcher_looks_at_it_again(monkeypatch):
    monkeypatch.setattr(workers, "_SENT_BYTES_MAX", 25_000)
    world = World("a")
    worker, publisher = world.worker("a", concurrency=10), world.client("a")
    world.publish(publisher, "first")
    world.run(0.3)
    calls(worker)
    for _ in range(9):
        world.publish(publisher, "x" * 10_000)
    sizes = []
    for _ in range(3):
        world.clock.run_iteration(0)
        sizes.append(len(calls(worker)))
    assert sizes == [3, 3, 3]


def test_all_workers_share_the_repetitions_after_an_outage():
    world = World("a", retry_s=6)
    all_workers = [world.worker("a", concurrency=1) for _ in range(4)]
    fill(world, world.client("a"), 80)
    shares = [0] * 4
    for _ in range(80):
        for place, worker in enumerate(all_workers):
            for call in calls(worker):
                if attempt_of(call) == 1:
                    worker.error(call.request, CRASH)
                else:
                    worker.result(call.request)
                    shares[place] += 1
        world.run(0.2)
    assert sum(shares) == 80 and min(shares) >= 15


def test_a_repetition_probes_a_failing_worker_and_uses_no_attempt():
    world = World("a", attempts=2, retry_s=2)
    bad, _busy = world.worker("a", concurrency=5), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 6)
    world.run(0.3)
    for call in calls(bad):
        bad.error(call.request, CRASH)
    world.run(2)
    for _ in range(8):
        world.run(1.3)
        (probe,) = calls(bad)
        bad.error(probe.request, CRASH)
    assert len(finish(world, bad, seconds=2)) == 5


@pytest.mark.parametrize(("attempts", "retry_s", "probes"), [(1, 0.1, 1), (3, 0.1, 3), (10, 60, 1), (10, 4, 3)])
def test_probes_keep_the_pauses_and_the_limit_of_attempts(attempts, retry_s, probes):
    world = World("a", attempts=attempts, retry_s=retry_s)
    bad, busy = world.worker("a", concurrency=5), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 7)
    world.run(0.3)
    for call in calls(bad):
        bad.error(call.request, "wampha.job.never")
    tried = []
    for _ in range(40):
        world.run(0.5)
        for call in calls(bad):
            tried.append(number_of(call))
            bad.error(call.request, CRASH)
    assert tried == [6] * probes
    assert 6 in finish(world, busy), "a healthy worker gets the job at once"


def test_a_job_that_may_be_no_probe_now_does_not_keep_a_recovered_worker_from_the_others():
    world = World("a", retry_s=60)
    bad, _busy = world.worker("a", concurrency=5), world.worker("a", concurrency=1)
    fill(world, world.client("a"), 7)
    world.run(0.3)
    for call in calls(bad):
        bad.error(call.request, "wampha.job.later", Payload.of([5]))
    world.run(1.5)
    (probe,) = calls(bad)
    bad.error(probe.request, CRASH)
    assert len(finish(world, bad, seconds=5)) == 6


def test_a_progressive_result_extends_the_time_of_a_job():
    world = World("a", "b", timeout_s=2, attempts=1)
    worker = world.client("b", "worker", features={"callee": ["progressive_call_results", "call_canceling"]})
    worker.register("mail.send")
    watcher = world.subscriber("a", "bob", "dead.mail")
    fill(world, world.client("a"), 1)
    world.run(0.5)
    (call,) = calls(worker)
    for _ in range(4):
        worker.result(call.request, Payload.of([1]), progress=True)
        world.run(1.5)
    assert world.counts() == {"mail": (1, 0)}
    world.run(1)
    assert "within 2 s, the `timeout_s` of its queue" in watcher.take()[-1].payload.args()[0]["error"]


def test_workers_take_turns_although_the_queue_is_empty_between_its_jobs():
    world = World("a")
    workers, publisher = [world.worker("a") for _ in range(3)], world.client("a")
    for number in range(6):
        world.publish(publisher, number)
        world.run(0.3)
        assert finish(world, workers[number % 3], seconds=0.5) == [number]


def test_a_worker_hangs_only_until_it_answers_its_overdue_job():
    world = World("a", timeout_s=1, retry_s=100)
    worker = world.worker("a", concurrency=1)
    fill(world, world.client("a"), 1)
    world.run(0.5)
    (call,) = calls(worker)
    world.worker("a", concurrency=1)
    world.run(1)
    worker.error(call.request, "wamp.error.canceled")
    fill(world, world.client("a"), 6)
    assert len(finish(world, worker, seconds=0.5)) == 5
