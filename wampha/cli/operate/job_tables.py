"""Format the output of `wampha jobs`. A node of release 0.10.0 reports no states, publishers or unfinished jobs."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from itertools import groupby, islice
from typing import Any, Final

from wampha.cli.escapes import one_line
from wampha.cli.operate.largest_users import largest_user_lines
from wampha.cli.operate.lists import format_size
from wampha.cli.operate.status import format_duration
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
    listed = found.get("unfinished", [])
    unfinished = listed if state else _sample(listed)
    failed = found["failed"] if state in (None, "failed") else []
    lines = table(_QUEUES, list(map(_queue_row, found["jobs"])))
    if unfinished:
        lines += ["", *table(_UNFINISHED, list(map(_unfinished_row, unfinished)))]
    if failed:
        lines += ["", *table(_FAILED, [(*_origin(job), job["error"] or "") for job in failed])]
    if troubled := [queue for queue in found["jobs"] if queue.get("problem")]:
        lines += ["", *map(_problem_line, troubled)]
    Printer().line("\n".join((*lines, *largest_user_lines(found))))
    if more := found["count"] - len(found["jobs"]):
        print_note(f"{more} more queues not shown. Name a queue or a realm.")
    if "unfinished" not in found:
        print_note("This node's release lists only failed jobs. Use an upgraded node.")
    elif not state and len(unfinished) < sum(queue["waiting"] for queue in found["jobs"]):
        print_note("Only some unfinished jobs are shown. --state lists up to 100.")
    if found["missing"]:
        nodes = one_line(", ".join(found["missing"]))
        print_note(f"Some states are unknown, because {nodes} did not answer, or runs an older release.")
    if any(job.get("error_hidden") for job in (*unfinished, *failed)):
        print_note(_HIDDEN)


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
        "error": f"{job['error']} (its text is hidden)" if job["error_hidden"] else job["error"] or None,
        "size": format_size(job["bytes"]),
        **{name: job.get(name) for name in ("args", "kwargs", "note")},
    }
    return "\n".join(f"{name:<11}{one_line(str(value))}" for name, value in facts.items() if value is not None)


def _sample(jobs: Sequence[_Json]) -> list[_Json]:
    return [job for _, same in groupby(jobs, lambda job: job["state"]) for job in islice(same, _SAMPLE)]


def _queue_row(row: _Json) -> tuple[str, ...]:
    limit = format_size(row["bytes_max"]) if row["bytes_max"] else "not configured"
    has_states = row.get("running") is not None
    counts = (str(row["waiting"]), _age(row["oldest_due_ms" if has_states else "oldest_ms"]), str(row["failed"]))
    states = (str(row[name]) if has_states else "?" for name in ("running", "repeating", "delayed"))
    return row["name"], row["realm"], *counts, format_size(row["bytes"]), limit, *states


def _problem_line(queue: _Json) -> str:
    problem = _PROBLEMS.get(queue["problem"], f"has the problem {queue['problem']}")
    return one_line(f"The queue {queue['name']} of {queue['realm']} {problem}.")


def _origin(job: _Json) -> tuple[str, ...]:
    return str(job["id"]), job["queue"], job["realm"], job["topic"], _publisher(job), _age(job["time_ms"])


def _unfinished_row(job: _Json) -> tuple[str, ...]:
    return *_origin(job), _state(job), "?" if job["attempts"] is None else str(job["attempts"]), job["error"]


def _publisher(job: _Json) -> str:
    session = job.get("publisher_session")
    return str(job.get("publisher") or (f"session {session}" if session else "-"))


def _state(job: _Json) -> str:
    state: str = job["state"]
    if state == "running":
        return f"running for {_age(job['state_ms'])}"
    left_s = 0.0 if job["state_ms"] is None else job["state_ms"] / 1000 - time.time()
    return f"{state}, due in {format_duration(left_s)}" if left_s >= 1 else state


def _age(time_ms: int | None) -> str:
    return "-" if time_ms is None else format_duration(max(0.0, time.time() - time_ms / 1000))
