"""Leave jobs, an extended queue and partly deleted histories in a sample, and read them on other nodes."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any, Final

from tests.released.devices import connect_durably
from tests.support.mqtt import PUBACK
from tests.support.nodes import REALM, START_S, NodeProcess, eventually
from tests.support.wampclient import ERROR, HELLO, INVOCATION, PUBLISH, ROLES, connect
from tests.support.web import ask

DELETE: Final = "wampha.history.delete"
_AUTHENTICATE: Final = 5
_JOBS: Final = ("finished", "failed", "waiting", "also waiting")  # each is the job's argument and its key
_DELAY_S: Final = 366 * 86400  # the maximum
_FALSE_NOTE: Final = ' {"attempts":3}'  # it has the format of the router's notes


def job_queue(batch: str) -> dict[str, Any]:
    return {"name": batch, "uri": f"jobs.{batch}", "call": f"work.{batch}", "attempts": 1}


def leave(node: NodeProcess, batch: str) -> None:
    _leave_jobs(node, batch)
    _leave_gap_in_queue(node, batch)
    _delete_events(node, batch)


def read(node: NodeProcess, batch: str) -> dict[str, Any]:
    """Return all that `leave` has stored. This runs the jobs."""
    return {
        f"list of jobs of {batch}": _listed(node, batch),
        f"ids of repeated jobs of {batch}": [_publish_job(node, batch, job) for job in _JOBS],
        f"calls for jobs of {batch}": _run_jobs(node, batch),
        f"queue with a gap of {batch}": _queued(node, batch),
        f"events after deletions of {batch}": _remaining_events(node, batch),
    }


def delay_queue(batch: str) -> dict[str, Any]:
    return {**job_queue(batch), "attempts": 5, "retry_s": 0.1}


def leave_delays(node: NodeProcess, batch: str) -> None:
    """Leave a delayed job, one that failed once and was then postponed, and one that waits for its third attempt."""
    failure = ["com.example.error"]
    answers = {"postponed": (failure, ["wampha.job.later", [_DELAY_S]]), "retried": (failure, failure)}
    with node.session() as worker:
        worker.publish(f"jobs.{batch}", ["delayed"], _delay_s=_DELAY_S)
        for job, errors in answers.items():
            worker.publish(f"jobs.{batch}", [job])
            for error in errors:
                registration = worker.register(f"work.{batch}")
                request = worker.next(INVOCATION, START_S)[1]
                worker.unregister(registration)
                worker.connection.send([ERROR, INVOCATION, request, {}, *error])
        worker.leave()


def read_delays(node: NodeProcess, batch: str) -> dict[str, Any]:
    """Return the failed attempts and the error of each job of `leave_delays`, and check that none is due early."""

    def listed() -> list[Any]:
        return sorted(_manage(node, "GET", f"/jobs?search={batch}")["unfinished"], key=lambda job: job["time_ms"])

    eventually(lambda: any(job["attempts"] for job in listed()), START_S, "the jobs' states", lambda: str(listed()))
    jobs = listed()
    for job in jobs[:2]:
        due_s = job["time_ms"] / 1000 + _DELAY_S
        if time.time() < due_s:  # a sample outlives its delays
            assert abs(job["state_ms"] / 1000 - due_s) < 60, job
    return {f"delayed and retried jobs of {batch}": {str(job["id"]): [job["attempts"], job["error"]] for job in jobs}}


def leave_marks(node: NodeProcess, batch: str) -> None:
    """Leave a lasting and an expiring key, and two jobs whose publisher has set `_error` (protocol rules 321, 329).

    One of these jobs fails once. The node's stop then replaces its `_error` with a real note, and keeps `x_error_crc`.
    """
    with node.session() as worker:
        registration = worker.register(f"work.{batch}")
        _publish_job(node, batch, "lasting")
        worker.answer_invocation(timeout_s=START_S)
        _publish_job(node, batch, "expiring", x_key_expires=True)
        worker.answer_invocation(timeout_s=START_S)
        eventually(lambda: _listed(node, batch)["waiting"] == 0, START_S, "the end of both jobs")
        worker.publish(f"jobs.{batch}", ["retried"], _error=_FALSE_NOTE)
        request = worker.next(INVOCATION, START_S)[1]
        worker.unregister(registration)
        worker.connection.send([ERROR, INVOCATION, request, {}, "com.example.error"])
        worker.publish(f"jobs.{batch}", ["new"], _error=_FALSE_NOTE)
        worker.leave()


def read_marks(node: NodeProcess, batch: str) -> dict[str, Any]:
    """Run the jobs of `leave_marks`, and check that only the expiring key expires. The node needs `short_keys.py`."""
    attempts = {}
    with node.session() as worker:
        worker.register(f"work.{batch}")
        for _ in range(2):
            job, name = worker.answer_invocation(timeout_s=START_S)[4]
            attempts[name] = [job["attempt"], job["details"]]
        eventually(lambda: _listed(node, batch)["waiting"] == 0, START_S, "the end of both jobs")
        worker.leave()

    def accepts_key_again() -> bool:
        _publish_job(node, batch, "expiring")
        return _listed(node, batch)["waiting"] == 1

    eventually(accepts_key_again, START_S, "the expiry of the marked key")
    return {
        f"attempts and details of jobs of {batch}": attempts,
        f"id of the lasting key of {batch}": _publish_job(node, batch, "lasting"),
        f"new jobs from both keys of {batch}": _listed(node, batch)["waiting"],
    }


def _leave_jobs(node: NodeProcess, batch: str) -> None:
    with node.session() as worker:
        registration = worker.register(f"work.{batch}")
        _publish_job(node, batch, "finished")
        worker.answer_invocation(timeout_s=START_S)
        _publish_job(node, batch, "failed")
        worker.connection.send([ERROR, INVOCATION, worker.next(INVOCATION)[1], {}, "com.example.error", ["ü"]])
        eventually(lambda: _listed(node, batch)["waiting"] == 0, START_S, "the end of both jobs")
        worker.unregister(registration)
    for job in _JOBS[2:]:
        _publish_job(node, batch, job)


def _publish_job(node: NodeProcess, batch: str, job: str, **options: Any) -> int:
    """Return the job's id. The publisher logs in, because a key belongs to a name."""
    with connect(node.port, "websocket", "cbor") as publisher:
        publisher.send([HELLO, REALM, {"roles": ROLES, "authmethods": ["ticket"], "authid": "plain"}])
        publisher.receive()
        publisher.send([_AUTHENTICATE, "password", {}])
        publisher.receive()
        options |= {"acknowledge": True, "_key": job}
        publisher.send([PUBLISH, 1, options, f"jobs.{batch}", [job], {"file": b"\x00\xff"}])
        _, _, publication = publisher.receive(START_S)
    return publication


def _listed(node: NodeProcess, batch: str) -> dict[str, Any]:
    found = _manage(node, "GET", f"/jobs?search={batch}")
    failed = [[each["id"], each["time_ms"], each["error"]] for each in found["failed"]]
    return {"waiting": found["jobs"][0]["waiting"], "failed": failed}


def _run_jobs(node: NodeProcess, batch: str) -> list[Any]:
    _manage(node, "POST", f"/jobs/repeat?realm={REALM}&queue={batch}&jobs=failed")
    calls = []
    with node.session() as worker:
        worker.register(f"work.{batch}")
        for _ in _JOBS[1:]:
            (job, argument), kwargs = worker.answer_invocation(timeout_s=START_S)[4:]
            calls.append([argument, kwargs, job["id"], job["topic"]])
    return calls


def _manage(node: NodeProcess, method: str, target: str) -> Any:
    return ask(Path(node.settings["node"]["run_dir"]) / "admin.sock", target, method).json


def _leave_gap_in_queue(node: NodeProcess, batch: str) -> None:
    """Acknowledge only the second of three messages. Only an extended queue removes it."""
    with connect_durably(node.port, f"{batch}-gap") as device:
        device.subscribe(f"gap/{batch}", options=1)
        with connect_durably(node.port, f"{batch}-sender") as sender:
            for text in ("before", "acknowledged", "after"):
                sender.publish(f"gap/{batch}", text, 1)
        messages = [device.message(acknowledge=False) for _ in range(3)]
        device.acknowledge(PUBACK, messages[1].id)
        device.disconnect()


def _queued(node: NodeProcess, batch: str) -> list[str]:
    with connect_durably(node.port, f"{batch}-gap") as device:
        return [device.message(acknowledge=False).payload.decode() for _ in range(2)]


def _delete_events(node: NodeProcess, batch: str) -> None:
    """Delete one event and one prefix. Without erasing, the journal keeps the events and their deletions."""
    topic = f"history.deletions.{batch}"
    with node.session() as session:
        session.publish(topic, ["kept"])
        publication = session.publish(topic, ["deleted by its id"])
        session.publish(f"{topic}.below", ["deleted by its prefix"])
        session.call(DELETE, [topic, {"publication": publication, "erase": False}])
        session.call(DELETE, [f"{topic}.", {"match": "prefix", "erase": False}])


def _remaining_events(node: NodeProcess, batch: str) -> list[Any]:
    with node.session() as session:
        subscription = session.subscribe("history.", match="prefix")
        events = session.call("wamp.subscription.get_events", [subscription, 100])[0]
    return [each["args"] for each in events if each["topic"].startswith(f"history.deletions.{batch}")]
