"""An operator sees and changes jobs at any node, and nobody else learns their secrets."""

import json

import pytest

from tests.support.job_routes import listed, request
from tests.support.jobs import QUEUE, World, calls, fill, finish, realm_with
from tests.support.presence import ROLE
from wampha.admin.actions.job_changes import JobChanges
from wampha.admin.http.server import HttpRequest, Operator
from wampha.admin.job_queues import JobQueues
from wampha.admin.lists import job_list
from wampha.cli.operate.job_tables import show_job, show_list
from wampha.cli.operate.status import problems as problem_lines
from wampha.messages.payload import Payload
from wampha.observe import job_metrics
from wampha.routing.queries.job_reports import JobOf, JobsOf

SECRET = "ann@example.com"
ERROR = f"app.broken: {SECRET} is no address"


def inspect(world, job, **options):
    return request(world, "/job", realm="app", queue="mail", job=job, **options)


def change(world, action, job):
    return request(world, f"/jobs/{action}", realm="app", queue="mail", jobs=job)


def fail(worker, call, uri="app.broken"):
    worker.error(call.request, uri, Payload.of([f"{SECRET} is no address"]))


class Busy:
    """A queue with one job in each state. Node `a` dispatches it."""

    def __init__(self, **realm):
        self.world = world = World("a", "b", realm=realm_with(QUEUE | {"retry_s": 600}, **realm))
        self.worker, publisher, self.ids = world.worker("a", concurrency=1), world.client("a"), {}
        for state in ("failed", "repeating", "running", "waiting", "delayed"):
            options = {"_delay_s": 3600} if state == "delayed" else {}
            self.ids[state] = world.publish(publisher, SECRET, **options).publication
            world.run(0.3)
            for call in calls(self.worker):
                if state == "running":
                    self.running = call
                else:
                    fail(self.worker, call, "wampha.job.never" if state == "failed" else "app.broken")
            world.run(0.3)

    def states(self, **options):
        found = listed(self.world, **options)
        return {job["state"]: job["id"] for job in (*found["unfinished"], *found["failed"])}


def with_tenants(count, **queue):
    """Return a cluster in which each of `count` realms of a template has one job."""
    world = World("a", "b")
    for node in ("a", "b"):
        world.reload(node, realm_with(), realm_templates=[realm_with(QUEUE | queue, name="tenants.*")])
    world.run(0.5)
    for number in range(count):
        world.publish(world.client("a", realm=f"tenants.t{number}"), "x")
    return world


# ---- the list


@pytest.mark.parametrize("node", ["a", "b"])
def test_each_node_lists_the_jobs_of_all_states(node):
    busy = Busy()
    found = listed(busy.world, node=node)
    (queue,) = found["jobs"]
    assert [queue[key] for key in ("waiting", "running", "repeating", "delayed", "failed")] == [4, 1, 1, 1, 1]
    assert busy.states(node=node) == busy.ids
    repeating = next(job for job in found["unfinished"] if job["state"] == "repeating")
    assert [repeating[key] for key in ("realm", "attempts", "error")] == ["app", 1, ERROR]
    assert queue["oldest_due_ms"] == repeating["time_ms"]
    assert listed(busy.world, node="a")["failed"][0]["publisher"] == "ann"


def test_a_list_can_have_only_one_state():
    busy = Busy()
    assert [busy.states(state=state) for state in busy.ids] == [{state: job} for state, job in busy.ids.items()]
    assert request(busy.world, "/jobs", state="stuck")[0] == 400


def test_beside_an_older_dispatcher_the_states_are_unknown_and_no_job_is_repeated(capsys):
    busy = Busy()
    queries = busy.world["a"].router.cluster_queries
    del queries._kinds[JobsOf], queries._kinds[JobOf]
    queries._decoder = None
    found = listed(busy.world)
    assert (found["missing"], found["jobs"][0]["waiting"], found["jobs"][0]["running"]) == (["a"], 4, None)
    assert [job["state"] for job in found["unfinished"]] == ["unknown"] * 4
    show_list(found, None)
    assert "because a did not answer" in capsys.readouterr().err
    assert change(busy.world, "repeat", busy.ids["running"])[0] == 409
    assert change(busy.world, "delete", busy.ids["waiting"]) == (200, {"jobs": 1, "left": 0, "state": "unknown"})


@pytest.mark.limit("_ERROR_BYTES_MAX", "ROWS_MAX")
def test_a_list_has_the_newest_failed_jobs_with_the_beginning_of_their_errors(monkeypatch):
    monkeypatch.setattr(job_list, "ROWS_MAX", 2)
    world = World("a", attempts=1)
    worker, jobs = world.worker("a"), fill(world, world.client("a"), 3)
    world.run(0.3)
    for call in calls(worker):
        worker.error(call.request, "app.broken", Payload.of(["é" * 1000]))
        world.run(0.1)
    failed = [(each["id"], each["error"]) for each in listed(world, node="a")["failed"]]
    assert failed == [(job, "app.broken: " + "é" * 144) for job in (jobs[2], jobs[1])]


def test_a_search_for_queues_ignores_case():
    world = World("a", realm=realm_with(QUEUE | {"name": "BulkMail"}, QUEUE | {"name": "post", "uri": "jobs.post"}))
    world.publish(world.client("a"), "x")
    world.publish(world.client("a"), "x", topic="jobs.post")
    assert [queue["name"] for queue in listed(world, node="a", search="mAIL")["jobs"]] == ["BulkMail"]


def test_larger_queues_do_not_hide_one_with_a_problem(monkeypatch):
    monkeypatch.setattr(job_list, "ROWS_MAX", 2)
    world = with_tenants(4)
    for number in range(3):
        world.publish(world.client("a", realm=f"tenants.t{number}"), "x" * 1000)
        world.worker("a", realm=f"tenants.t{number}")
    world.run(32, 0.5)
    found = listed(world)
    assert (found["count"], len(found["jobs"])) == (4, 2)
    assert (found["jobs"][0]["realm"], found["jobs"][0]["problem"]) == ("tenants.t3", "jobs_without_worker")


# ---- one job


def test_an_operator_inspects_a_job_in_each_state():
    busy = Busy()
    for state, job in busy.ids.items():
        status, found = inspect(busy.world, job)
        assert (status, found["state"], json.loads(found["args"])) == (200, state, [SECRET])
        assert f'args       ["{SECRET}"]' in show_job(found)
    assert [inspect(busy.world, bad)[0] for bad in (1, "-1", "9" * 5000, "٣", "")] == [404, 404, 404, 404, 400]


@pytest.mark.parametrize("state", ["waiting", "delayed", "running", "repeating", "failed"])
def test_an_operator_deletes_one_job(state):
    busy = Busy()
    job = busy.ids.pop(state)
    assert change(busy.world, "delete", job) == (200, {"jobs": 1, "left": 0, "state": state})
    busy.world.run(0.5)
    assert busy.states() == busy.ids
    assert change(busy.world, "delete", job)[0] == 404


def test_a_job_that_fails_during_its_deletion_is_deleted():
    world = World("a", "b", attempts=1, failed=None)
    worker, (job,) = world.worker("a"), fill(world, world.client("a"), 1)
    world.run(0.3)
    delayed, ledger = [], world["b"].ledger
    propose, responses = ledger.propose, []
    ledger.propose = lambda *proposal: delayed.append(proposal)
    action = JobChanges(ledger, world["b"].router).routes()["/jobs/delete"]["POST"]
    action(HttpRequest({"realm": "app", "queue": "mail", "jobs": str(job)}, ""), responses.append)
    world.cluster.settle()
    ledger.propose = propose
    fail(worker, *calls(worker))
    world.run(0.3)
    assert world.counts() == {"mail": (0, 1)}
    propose(*delayed[0])
    world.run(0.3)
    assert (responses[0].status, world.counts()) == (200, {"mail": (0, 0)})


@pytest.mark.parametrize("state", ["delayed", "repeating", "failed"])
def test_a_repeated_job_runs_now(state):
    busy = Busy()
    for other in ("running", "waiting"):
        status, message = change(busy.world, "repeat", busy.ids[other])
        assert (status, f"already {other}" in message) == (409, True)
    change(busy.world, "delete", busy.ids["waiting"])
    assert change(busy.world, "repeat", busy.ids[state]) == (200, {"jobs": 1, "left": 0})
    busy.worker.result(busy.running.request)
    busy.world.run(0.5)
    (call,) = calls(busy.worker)
    assert [call.payload.args()[0][key] for key in ("id", "attempt")] == [busy.ids[state], 1]


# ---- secrets

WATCHER = {"name": "watcher", "permissions": [{"uri": "jobs.*", "allow": {"subscribe": True}}]}
OTHER = {"name": "other", "permissions": [{"uri": "news.*", "allow": {"subscribe": True}}]}
JUDGED = {**OTHER, "name": "judged", "authorizer": "auth.judge"}


@pytest.mark.parametrize(
    ("operator", "sees_error", "sees_arguments"),
    [
        (None, True, True),  # the admin socket
        (Operator("bob", False), False, False),
        (Operator("bob", True), True, False),
        (Operator("bob", False, "watcher"), True, True),
        (Operator("bob", False, "watcher", "app"), True, True),
        (Operator("bob", False, "other"), False, False),
        (Operator("bob", False, "judged"), False, False),
    ],
)
def test_an_operator_needs_rights_for_error_texts_and_arguments(operator, sees_error, sees_arguments):
    busy = Busy(roles=[ROLE, WATCHER, OTHER, JUDGED])
    assert json.dumps(listed(busy.world, operator=operator)).count(SECRET) == (2 if sees_error else 0)
    for state in ("failed", "repeating"):
        _, job = inspect(busy.world, busy.ids[state], operator=operator)
        assert (SECRET in job["error"], job["error_hidden"]) == (sees_error, not sees_error)
        assert ("args" in job, "note" in job) == (sees_arguments, not sees_arguments)


def test_a_role_does_not_reveal_a_job_with_a_list_of_receivers():
    world = World("a", "b", realm=realm_with(QUEUE, roles=[ROLE, WATCHER]))
    job = world.publish(world.client("a"), SECRET, eligible_authid=["carl"]).publication
    assert "args" not in inspect(world, job, operator=Operator("bob", False, "watcher"))[1]


def test_visitors_the_status_and_the_log_get_no_error_text():
    world = Busy().world
    world.run(32, 0.5)
    found = listed(world, private=False)
    assert [job["error"] for job in found["failed"]] == ["wampha.job.never"]
    assert SECRET not in str([found, world.problems(), world["a"].audit])
    with pytest.raises(KeyError):
        inspect(world, 1, private=False)


def test_problems_and_metrics_name_only_the_template():
    world = with_tenants(12, attempts=1)
    for number in range(11):
        worker = world.worker("a", realm=f"tenants.t{number}")
        world.run(0.3)
        fail(worker, *calls(worker))
    world.run(32, 0.5)
    problems = world.problems()
    assert "has 11 failed job(s) in the queue mail of tenants.* (in 11 realms)" in problems["jobs_failed"]
    assert "the queue mail of tenants.*, but no worker" in problems["jobs_without_worker"]
    assert {each.section for each in JobQueues(world["b"].ledger, world["b"].router).queues()} == {"tenants.*"}
    assert job_metrics.outcome_figures(world["a"].router) == {"tenants.* mail failed": 11}


# ---- a queue that finishes no job


def test_a_queue_whose_attempts_all_fail_is_reported_until_one_succeeds():
    world, reported = World("a", "b", attempts=100), []
    worker = world.worker("a")
    fill(world, world.client("a"), 3)
    for _ in range(40):
        world.run(0.5, 0.25)
        for call in calls(worker):
            fail(worker, call)
        world.run(0.5, 0.25)
        reported.append("job_queue_stalled" in world.problems())
    assert not any(reported[:29]) and all(reported[32:])
    assert listed(world)["jobs"][0]["problem"] == "job_queue_stalled"
    change(world, "repeat", listed(world)["unfinished"][0]["id"])
    assert len(finish(world, worker)) >= 1 and not world.problems()


@pytest.mark.parametrize("kind", ["job_queue_stalled", "job_event_refused"])
def test_one_bad_job_fails_the_status_only_with_strict(kind):
    status = {"problems": [{"node": "a", "kind": kind, "subject": "mail", "message": "has a bad job"}]}
    assert (len(problem_lines(status, strict=True)), problem_lines(status, strict=False)) == (1, [])


def test_long_jobs_and_delayed_jobs_are_no_problem():
    world = World("a", "b")
    publisher = world.client("a")
    world.publish(publisher, 0, _delay_s=3600)
    world.run(32, 0.5)
    assert not world.problems()
    worker = world.worker("a", concurrency=1)
    fill(world, publisher, 3)
    world.run(40, 0.5)
    assert len(calls(worker)) == 1 and not world.problems()


@pytest.mark.parametrize(("later_s", "is_reported"), [(1, True), (3600, False)])
def test_a_worker_that_always_says_later_is_reported(later_s, is_reported):
    world = World("a", "b")
    worker, _ = world.worker("a"), fill(world, world.client("a"), 2)
    for _ in range(33):
        world.run(1, 0.5)
        for call in calls(worker):
            worker.error(call.request, "wampha.job.later", Payload.of([later_s]))
    world.run(0.1)
    assert ("job_queue_stalled" in world.problems()) == is_reported


def test_a_backlog_of_long_jobs_is_no_problem_once_it_has_a_worker():
    world = World("a", "b", timeout_s=20)
    fill(world, world.client("a"), 3)
    world.run(32, 0.5)
    assert list(world.problems()) == ["jobs_without_worker"]
    world.worker("a", concurrency=1)
    world.run(1)
    assert not world.problems()


def test_a_worker_that_hangs_beyond_the_timeout_is_reported():
    world = World("a", "b", timeout_s=2)
    world.worker("a", concurrency=1)
    fill(world, world.client("a"), 3)
    world.run(33, 0.5)
    assert "its workers finish none" in world.problems()["job_queue_stalled"]


# ---- metrics


def test_only_the_dispatcher_reports_the_oldest_due_job_of_a_queue_with_jobs():
    world = World("a", "b")

    def oldest(node):
        at = world[node]
        stored = [(q.section, q.name, q.waiting, q.failed) for q in JobQueues(at.ledger, at.router).queues()]
        loads = job_metrics.dispatched_loads(at.ledger, at.router)
        return [value for _, value in job_metrics.combined(loads, stored, "oldest_due_s", max)]

    assert oldest("a") == oldest("b") == [0]
    world.publish(world.client("a"), 0, _delay_s=5)
    world.run(4)
    assert (oldest("a"), oldest("b")) == ([0], [])
    world.run(4)
    assert oldest("a") == [pytest.approx(3, abs=0.1)]
