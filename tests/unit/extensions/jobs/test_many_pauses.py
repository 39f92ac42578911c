"""A paused job costs one small entry, and no step visits all of them (protocol rules 323, 326)."""

from __future__ import annotations

import tracemalloc

import attrs
import pytest
from twisted.logger import capturedLogs

from tests.support.jobs import QUEUE, World, attempt_of, calls, fill, finish, number_of, realm_with
from wampha.extensions.jobs import backlog, outcomes, paused_jobs, queue_locks
from wampha.extensions.jobs.endings import LATER
from wampha.extensions.jobs.job import Job, QueueId
from wampha.extensions.jobs.paused_jobs import PausedJobs
from wampha.extensions.jobs.replaced_runs import StopRun
from wampha.extensions.jobs.view import JobState
from wampha.limits import MIB
from wampha.messages.payload import Payload
from wampha.routing.storage import store_room
from wampha.state.commands import JOBS, MoveJobs

COUNT = 30
SLICE = 2
SMS = {"name": "sms", "uri": "jobs.sms", "call": "mail.send", "retry_s": 5}


@pytest.fixture(autouse=True)
def small_slices(monkeypatch):
    monkeypatch.setattr(outcomes, "_NOTES_MAX", SLICE)


def pause_all(world, node="b", error="app.down", count=COUNT):
    """Publish jobs, and answer all calls with an error that names the job. Return the worker."""
    worker = world.worker(node, concurrency=100)
    fill(world, world.client("a"), count)
    world.run(0.3)
    for call in calls(worker):
        worker.error(call.request, error, Payload.of([f"order {number_of(call)}"]))
    world.run(0.1)
    return worker


def leave_free(world, monkeypatch, free_bytes):
    """Give node a 100 MiB, of which 10 are its reserve."""
    monkeypatch.setattr(store_room, "_SLACK_BYTES", 0)
    world["a"].router.store_room.read_memory = lambda: [(100 * MIB, free_bytes)]
    world.run(0.6)


def whole_jobs(world):
    return sum(len(each.backlog.started) for each in world.extensions["a"]._all_dispatchers())


def attempts_within(world, worker, seconds):
    world.run(seconds, 0.1)
    return sorted(map(attempt_of, calls(worker)))


def test_an_entry_restores_each_field_that_a_pause_keeps():
    job = Job((7, 5000), "event", 11, attempts=2, losses=3, error="app.down", worker=4, next_at=5.5, probes=6)
    job.named_run = StopRun(1, "a")
    job.unclaimed_runs = ("b",)
    job.is_called = True
    job.pause(probe_at=8.0)
    paused = PausedJobs()
    paused.put(job)
    assert attrs.astuple(paused.get(job.order).restore("event")) == attrs.astuple(job)


def test_an_entry_is_small():
    count = 1000
    paused = PausedJobs()
    tracemalloc.start()
    for number in range(count):
        paused.put(Job((10**6 + number, 0), None, 10**12 + number, error=f"{LATER}: down", next_at=number / 7))
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size < 170 * count


@pytest.mark.parametrize("error", [LATER, "app.down"])
def test_a_paused_job_has_no_object_and_a_scrape_restores_none(error, monkeypatch):
    world = World("a", retry_s=60)
    pause_all(world, "a", error)
    monkeypatch.delattr(paused_jobs.PausedJob, "restore")
    monkeypatch.delattr(PausedJobs, "__iter__")
    (report,) = world["a"].router.job_reports.dispatched.summaries()
    assert (whole_jobs(world), report.repeating) == (0, COUNT)
    assert (report.oldest_due_ms is None) is (error == LATER)


def test_a_job_that_has_timed_out_keeps_its_object_only_while_its_call_is_open():
    world = World("a", timeout_s=1, retry_s=60)
    worker = world.worker("a", concurrency=2)
    fill(world, world.client("a"), 2)
    world.run(1.5)
    assert (whole_jobs(world), world.view().repeating) == (2, 2)
    first, second = calls(worker)
    worker.error(first.request, "app.down")
    worker.result(second.request)
    world.run(0.1)
    assert (whole_jobs(world), world.view().repeating) == (0, 1)


def test_paused_jobs_that_leave_give_back_all_their_room():
    paused = PausedJobs()
    for number in range(5):
        paused.put(Job((number, 0), None, 0, error=f"order {number}", is_called=True))
        paused.discard((number - 1, 0))
        assert paused.get((number, 0)).record.error == f"order {number}"
    paused.discard((4, 0))
    paused.put(Job((9, 0), None, 0, error="has a note"))
    assert (paused.note_bytes, len(paused._records._records), paused.record_count) == (0, 2, 1)


def test_a_few_error_texts_stay_although_the_node_uses_its_reserve(monkeypatch):
    world = World("a", retry_s=60)
    worker = world.worker("a")
    fill(world, world.client("a"), 3)
    world.run(0.3)
    leave_free(world, monkeypatch, 9 * MIB)
    for number, call in enumerate(calls(worker)):
        worker.error(call.request, "app.down", Payload.of([f"order {number}"]))
    errors = [job.error for job in world.view().jobs(JobState.REPEATING)]
    assert errors == [f"app.down: order {number}" for number in range(3)]


def test_only_a_node_that_uses_its_reserve_omits_new_error_texts(monkeypatch):
    monkeypatch.setattr(backlog, "_FULL_RECORDS", 1)
    world = World("a", retry_s=60)
    worker = world.worker("a")
    fill(world, world.client("a"), 4)
    world.run(0.3)
    for call, free_mib, text in zip(calls(worker), (11, 11, 9, 9), ("old", "known", "known", "new"), strict=True):
        leave_free(world, monkeypatch, free_mib * MIB)
        worker.error(call.request, "app.down", Payload.of([text]))
    *kept, last = (job.error for job in world.view().jobs(JobState.REPEATING))
    assert kept == ["app.down: old", "app.down: known", "app.down: known"]
    assert last.startswith("app.down: (The text is omitted")


def test_deleted_pauses_are_forgotten_in_slices(monkeypatch):
    world = World("a", retry_s=60)
    pause_all(world, "a")
    monkeypatch.setattr(backlog, "_SCANNED_MAX", 10)
    ledger = world["a"].ledger
    jobs = QueueId("app", "mail").jobs(ledger.tables).events
    rows = tuple((*each.order, each.event.publication, "") for each in jobs)
    ledger.propose(MoveJobs(ledger.incarnation, "app", "mail", JOBS, "", rows[:-1]), lambda _: None)
    world.cluster.settle()
    counts = set()
    for _ in range(20):
        world.clock.run_iteration(0.05)
        counts.add(world.view().repeating)
    assert counts == {30, 20, 10, 1}


@pytest.mark.limit("_NOTES_MAX")
def test_a_stop_hands_all_pauses_over_in_slices():
    world = World("a", "b", realm=realm_with(QUEUE | {"retry_s": 5}, SMS))
    publisher = world.client("b")
    for number in range(5):
        world.publish(publisher, number, topic="jobs.sms")
    worker = pause_all(world)
    finished = world.extensions["a"].finish()
    world.run(0.2)
    assert not finished.called
    for _ in range(40):
        world.run(0.05)
        assert len(list(world.extensions["a"]._outcomes.unwritten())) <= SLICE
        assert all(len(each.backlog.started) <= SLICE for each in world.extensions["a"]._stopping._writing.values())
    assert finished.called
    assert attempts_within(world, worker, 2.5) == []
    assert attempts_within(world, worker, 2) == [2] * (COUNT + 5)


@pytest.mark.parametrize("paused_sms", [0, 5])
def test_other_queues_continue_at_the_successor_during_a_long_handover(paused_sms, monkeypatch):
    monkeypatch.setattr(queue_locks, "_TAKEN_MAX", 1)
    world = World("a", "b", realm=realm_with(QUEUE | {"retry_s": 600}, SMS | {"retry_s": 0.1}))
    publisher = world.client("b")
    for _ in range(paused_sms):
        world.publish(publisher, "sms", topic="jobs.sms")
    worker = pause_all(world, error=LATER, count=90)
    for call in calls(worker):
        worker.error(call.request, LATER)
    monkeypatch.setattr(outcomes, "_NOTES_MAX", 1)
    finished = world.extensions["a"].finish()
    world.publish(publisher, "sms", topic="jobs.sms")
    world.publish(publisher, "new")
    world.run(1.5)
    assert not finished.called
    started = []
    for _ in range(20):  # this worker postpones jobs faster than the log takes notes
        found = calls(worker)
        assert list(map(number_of, found)).count("sms") == paused_sms + 1
        for call in found:
            started.append(number_of(call))
            worker.error(call.request, LATER)
        world.run(0.4, 0.1)
    assert finished.called
    assert set(started) == {"sms", "new"}


def test_the_main_lock_stays_until_the_node_has_the_locks_of_its_unwritten_queues(monkeypatch):
    world = World("a", "b", retry_s=600)
    worker = pause_all(world, count=90)
    monkeypatch.setattr(outcomes, "_NOTES_MAX", 1)
    monkeypatch.setattr(world["a"].router.singletons, "_is_free", lambda _: False)
    finished = world.extensions["a"].finish()
    assert attempts_within(world, worker, 10) == []
    assert finished.called


def test_a_stop_ends_if_an_operator_deletes_the_paused_jobs_meanwhile():
    world = World("a", "b", retry_s=600)
    pause_all(world)
    finished = world.extensions["a"].finish()
    world.run(0.1)
    ledger = world["b"].ledger
    jobs = QueueId("app", "mail").jobs(ledger.tables).events
    rows = tuple((*each.order, each.event.publication, "") for each in jobs)
    ledger.propose(MoveJobs(ledger.incarnation, "app", "mail", JOBS, "", rows), lambda _: None)
    world.run(2)
    assert finished.called


def test_a_job_keeps_its_key_when_it_gets_a_note():
    world = World("a")
    for key in ("first", "second"):
        world.publish(world.client("a"), key, _key=key)
    ledger = world["a"].ledger
    jobs = QueueId("app", "mail").jobs(ledger.tables)
    keys = {each.key: each.event.publication for each in jobs.events}
    first = jobs.events[0]
    row = (*first.order, first.event.publication, " {}")
    ledger.propose(MoveJobs(ledger.incarnation, "app", "mail", JOBS, JOBS, (row,)), lambda _: None)
    world.cluster.settle()
    assert [each.key for each in jobs.events] == list(keys)[::-1]
    assert {key: jobs.events.publication_with(key) for key in keys} == keys


def test_a_node_without_a_successor_starts_no_job_while_it_writes_notes():
    world = World("a", retry_s=60)
    worker = pause_all(world, "a")
    finished = world.extensions["a"].finish()
    world.publish(world.client("a"), "new")
    assert attempts_within(world, worker, 2) == []
    assert finished.called


def test_a_local_worker_that_a_long_stop_disconnects_costs_no_attempt():
    world = World("a", "b", retry_s=60)
    local = pause_all(world, "a")
    world.publish(world.client("b"), "long")
    assert attempts_within(world, local, 0.1) == [1]
    world.extensions["a"].drain()
    world.run(0.1)
    local.client_leaves()
    assert attempts_within(world, world.worker("b"), 2) == [1]


def test_a_stop_without_time_logs_how_many_pauses_it_loses():
    world = World("a", "b", retry_s=600)
    worker = pause_all(world)
    world.extensions["a"].finish()
    world.run(0.2)
    with capturedLogs() as logs:
        world.extensions["a"].stop()
        early = attempts_within(world, worker, 1.5)
    (warning,) = logs
    assert "node.drain.deadline_s" in warning["cause"]
    assert early == [1] * warning["count"]
    assert 0 < len(early) < COUNT


@pytest.mark.parametrize("is_reload", [False, True])
@pytest.mark.parametrize(("free_per_job", "skipped"), [(400, 0), (300, COUNT - SLICE)])
def test_a_node_without_reserve_skips_only_notes_that_do_not_fit(free_per_job, skipped, is_reload, monkeypatch):
    world = World("a", "b", retry_s=600)
    worker = pause_all(world)
    leave_free(world, monkeypatch, COUNT * free_per_job)
    with capturedLogs() as logs:
        if is_reload:
            world.reload("a", realm_with(SMS))
        else:
            world.extensions["a"].finish()
        assert attempts_within(world, worker, 7) == [1] * skipped
    assert sum(warning["count"] for warning in logs if "more memory" in warning["cause"]) == skipped
    assert world.view().repeating == COUNT - skipped


@pytest.mark.parametrize("lacking", ["time", "memory"])
def test_a_small_queue_keeps_its_pauses_beside_a_queue_with_too_many(lacking, monkeypatch):
    world = World("a", "b", realm=realm_with(QUEUE | {"retry_s": 600}, SMS | {"retry_s": 600}))
    worker = pause_all(world)
    world.publish(world.client("b"), "sms", topic="jobs.sms")
    world.run(0.3)
    (call,) = calls(worker)
    worker.error(call.request, LATER)
    world.run(0.1)
    if lacking == "memory":
        leave_free(world, monkeypatch, 0)
    world.extensions["a"].finish()
    world.run(0.2)
    world.extensions["a"].stop()
    repeated = finish(world, worker, seconds=1.5)
    assert repeated
    assert "sms" not in repeated


def test_a_reload_that_removes_the_queue_hands_all_pauses_over():
    world = World("a", "b", retry_s=9)
    worker = pause_all(world)
    world.reload("a", realm_with(SMS))
    world.run(0.3)
    assert 0 < world.view().repeating < COUNT
    assert attempts_within(world, worker, 8) == []
    assert attempts_within(world, worker, 3.5) == [2] * COUNT
