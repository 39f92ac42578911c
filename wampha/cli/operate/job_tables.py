"""Format the output of `wampha jobs`."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from itertools import groupby, islice
from typing import Any, Final

from wampha.cli.escapes import one_line
from wampha.cli.operate.largest_users import largest_user_lines
from wampha.cli.operate.status import format_duration, format_size
from wampha.cli.operate.table import table
from wampha.cli.values import Printer, print_note

_Json = Mapping[str, Any]

_SAMPLE: Final = 5  # unfinished jobs of each state, without --state
_QUEUES: Final = ("QUEUE", "REALM", "WAITING", "OLDEST", "FAILED", "SIZE", "LIMIT", "RUNNING", "REPEATING", "DELAYED")
_UNFINISHED: Final = ("JOB", "QUEUE", "REALM", "TOPIC", "PUBLISHER", "AGE", "STATE", "FAILURES", "LAST ERROR")
_FAILED: Final = ("FAILED JOB", "QUEUE", "REALM", "TOPIC", "PUBLISHER", "AGE", "ERROR")
_PROBLEMS: Final = {
    "jobs_without_worker": "has no worker",
    "job_queue_stalled": "finishes no job",
    "job_queue_full": "has little or no room left",
    "job_queue_unknown": "is not configured on a running node",
}
_HIDDEN: Final = "Some errors show only their URI. The admin socket shows their texts, with -c FILE."


def show_list(found: _Json, state: str | None) -> None:
    if not found["jobs"]:
        print_note("No job queues found.")
        return
    unfinished = found["unfinished"]
    if not state:
        unfinished = _sample(unfinished)
    failed = found["failed"] if state in (None, "failed") else []
    Printer().line("\n".join(_lines(found, unfinished, failed)))
    _note_omissions(found, state, len(unfinished))
    if any(queue.get(each) for queue in found["jobs"] for each in ("running", "repeating", "delayed")):
        print_note("WAITING counts all unfinished jobs, also the running, repeating and delayed ones.")
    if any(job.get("error_hidden") for job in (*unfinished, *failed)):
        print_note(_HIDDEN)


def _lines(found: _Json, unfinished: Sequence[_Json], failed: Sequence[_Json]) -> list[str]:
    lines = table(_QUEUES, [_queue_row(queue) for queue in found["jobs"]])
    if unfinished:
        lines += ["", *table(_UNFINISHED, [_unfinished_row(job) for job in unfinished])]
    if failed:
        lines += ["", *table(_FAILED, [_failed_row(job) for job in failed])]
    if problems := [_problem_line(queue) for queue in found["jobs"] if queue.get("problem")]:
        lines += ["", *problems]
    return lines + largest_user_lines(found)


def _note_omissions(found: _Json, state: str | None, unfinished_shown: int) -> None:
    if more := found["count"] - len(found["jobs"]):
        print_note(f"{more} more queues not shown. Name a queue or a realm.")
    if not state and unfinished_shown < sum(queue["waiting"] for queue in found["jobs"]):
        print_note("Only some unfinished jobs are shown. --state lists up to 100.")
    if found["missing"]:
        nodes = one_line(", ".join(found["missing"]))
        print_note(f"Some states are unknown, because {nodes} did not answer.")


def show_job(job: _Json) -> str:
    """Return a line for each known fact about one job."""
    facts = {
        "job": job["id"],
        "queue": job["queue"],
        "realm": job["realm"],
        "topic": job["topic"],
        "publisher": _publisher(job),
        "age": _age(job["time_ms"]),
        "state": _state(job),
        "failures": job["attempts"],
        "worker": job["worker"] and f"session {job['worker']}",
        "error": _error(job),
        "size": format_size(job["bytes"]),
        **{name: job.get(name) for name in ("args", "kwargs", "note")},
    }
    return "\n".join(f"{name:<11}{one_line(str(value))}" for name, value in facts.items() if value is not None)


def _error(job: _Json) -> str | None:
    if job["error_hidden"]:
        return f"{job['error']} (its text is hidden)"
    return job["error"] or None


def _sample(jobs: Sequence[_Json]) -> list[_Json]:
    """Return the first few jobs of each state. The node has sorted them by state."""
    sample: list[_Json] = []
    for _, same_state in groupby(jobs, lambda job: job["state"]):
        sample += islice(same_state, _SAMPLE)
    return sample


def _queue_row(queue: _Json) -> tuple[str, ...]:
    if queue.get("running") is None:  # its dispatching node has reported no states
        oldest_ms = queue["oldest_ms"]
        by_state = ["?", "?", "?"]
    else:
        oldest_ms = queue["oldest_due_ms"]
        by_state = [str(queue[state]) for state in ("running", "repeating", "delayed")]
    limit = format_size(queue["bytes_max"]) if queue["bytes_max"] else "not configured"
    return (
        queue["name"],
        queue["realm"],
        str(queue["waiting"]),
        _age(oldest_ms),
        str(queue["failed"]),
        format_size(queue["bytes"]),
        limit,
        *by_state,
    )


def _problem_line(queue: _Json) -> str:
    problem = _PROBLEMS.get(queue["problem"], f"has the problem {queue['problem']}")
    return one_line(f"The queue {queue['name']} of {queue['realm']} {problem}.")


def _origin(job: _Json) -> tuple[str, ...]:
    return str(job["id"]), job["queue"], job["realm"], job["topic"], _publisher(job), _age(job["time_ms"])


def _unfinished_row(job: _Json) -> tuple[str, ...]:
    failures = "?" if job["attempts"] is None else str(job["attempts"])
    return *_origin(job), _state(job), failures, job["error"]


def _failed_row(job: _Json) -> tuple[str, ...]:
    return *_origin(job), job["error"] or ""


def _publisher(job: _Json) -> str:
    if authid := job.get("publisher"):
        return str(authid)
    if session := job.get("publisher_session"):
        return f"session {session}"
    return "-"


def _state(job: _Json) -> str:
    state: str = job["state"]
    if state == "running":
        return f"running for {_age(job['state_ms'])}"
    if job["state_ms"] is None:
        return state
    left_s = job["state_ms"] / 1000 - time.time()
    if left_s < 1:
        return state
    return f"{state}, due in {format_duration(left_s)}"


def _age(time_ms: int | None) -> str:
    if time_ms is None:
        return "-"
    age_s = time.time() - time_ms / 1000
    return format_duration(max(0.0, age_s))
