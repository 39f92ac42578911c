"""Merging the statuses and lists of a node's workers."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, get_type_hints

import pytest

import wampha
from wampha.base.problems import Problem
from wampha.base.status import ClusterReport, LinkStatus, NodeStatus, SlowStatus, TurnsStatus
from wampha.observe.status.workers import merge_cluster_status, node_status, use_node_names


def report(name: str, **changes: Any) -> dict[str, Any]:
    """Return a worker's report with the fields that these tests need."""
    return {
        "name": name,
        "role": "observer" if name.startswith("worker-") else "voter",
        "ready": True,
        "reasons": [],
        "connections": 10,
        "sessions": 9,
        "nodes": 4,
        "members": ["a/1", "worker-2.a/2", "b/3", "worker-2.b/4"],
        "uptime_s": 20.0,
        "started_s": 1000.0,
        "lag": 0,
        "barrier_lag": 0,
        "counters": {"calls": 5},
        "received": {"CALL": 5},
        "detached": {"sessions": 1, "bytes": 10},
        "slow": {"clients": 1, "bytes": 100, "largest_bytes": [100]},
        "turns": {"count": 10, "longest_s": 0.1, "total_s": 4.0, "lasting_s": {"0-1": 10}},
        "config": {"digest": "x", "differing": {}},
        "links": {},
        **changes,
    }


def link(*, up: bool = True, queue_bytes: int = 1) -> dict[str, Any]:
    return {"up": up, "behind": False, "queue_bytes": queue_bytes, "round_trip_s": None, "refusal": None, "fault": None}


def test_worker_totals_are_added_and_cluster_values_are_not() -> None:
    first = report("a", workers=2, links={"worker-2.a": link(), "b": link(), "worker-2.b": link(up=False)})
    second = report("worker-2.a", workers=2, counters={"calls": 1, "fences": 2}, uptime_s=3.0, started_s=1017.0)
    merged = node_status("a", [second, first])
    assert (merged["name"], merged["role"], merged["ready"], merged["nodes"]) == ("a", "voter", True, 2)
    assert (merged["connections"], merged["sessions"]) == (20, 18)
    assert merged["counters"] == {"calls": 6, "fences": 2}
    assert merged["detached"] == {"sessions": 2, "bytes": 20}
    assert merged["slow"] == {"clients": 2, "bytes": 200, "largest_bytes": [100]}
    assert merged["turns"]["total_s"] == 4.0  # the average
    assert merged["links"] == {"b": {**link(queue_bytes=2), "up": False}}
    assert merged["started_s"] == 1017.0  # rates must not span a worker's start


@pytest.mark.parametrize("kind", [NodeStatus, LinkStatus, SlowStatus, TurnsStatus])
def test_every_field_says_how_the_values_of_workers_merge(kind: type) -> None:
    hints = get_type_hints(kind, include_extras=True)
    assert [key for key, hint in hints.items() if not hasattr(hint, "__metadata__")] == [], "use Sum, Max or First"


def test_the_readers_of_a_status_name_only_declared_fields() -> None:
    """mypy checks `status["key"]`, but accepts any key in `status.get("key")`."""
    declared = {key for kind in (NodeStatus, LinkStatus, ClusterReport) for key in kind.__annotations__}
    package = Path(wampha.__file__).parent
    others = ("observe/prometheus.py", "admin/status_history.py", "cli/operate/status.py")
    files = [*package.glob("observe/status/*.py"), *(package / path for path in others)]
    read = {key for file in files for key in re.findall(r'(?:status|node|link)\.get\("(\w+)"', file.read_text())}
    assert read
    assert read <= declared


def test_a_field_that_some_workers_lack_or_that_is_undeclared_stays() -> None:
    merged = node_status("a", [report("worker-2.a", resident_bytes=7, toys=2), report("a", workers=2, toys=1)])
    assert {"resident_bytes": 7, "toys": 1}.items() <= merged.items()


def test_a_node_shows_each_note_of_its_workers_once() -> None:
    full = Problem("realms_full", "refuses clients")._asdict()
    behind = Problem("authorizations_behind", "session 7 is behind", "7")._asdict()
    merged = node_status("a", [report("a", workers=2, notes=[full]), report("worker-2.a", notes=[full, behind])])
    assert merged["notes"] == [full, behind]


def test_notes_of_one_kind_stay_apart_if_their_subjects_differ() -> None:
    first, second = (Problem("authorizations_behind", "is behind", session)._asdict() for session in ("7", "8"))
    merged = node_status("a", [report("a", workers=2, notes=[first]), report("worker-2.a", notes=[second])])
    assert merged["notes"] == [first, second]


def test_a_missing_or_troubled_worker_is_reported_for_its_node() -> None:
    first = report("a", workers=3, ready=False, reasons=["it is being stopped"])
    merged = node_status("a", [first, report("worker-3.a", workers=3)])
    assert not merged["ready"]
    assert merged["reasons"] == ["worker 2 is not running", "it is being stopped"]
    merged = node_status("a", [first], timed_out=["worker-2.a"])
    assert "worker 2 did not answer in time" in merged["reasons"]


def test_a_copying_worker_of_an_observer_has_links_only_to_the_voters() -> None:
    nodes = [report("a", links={"worker-2.d": link(), "worker-3.d": link(up=False)}), report("d", workers=3)]
    found = {"node": "a", "cluster": "c", "voters": ["a"], "leader": "a", "missing": [], "nodes": nodes}
    reasons = merge_cluster_status(found)["nodes"][1]["reasons"]
    assert reasons == ["worker 2 is catching up; see its log", "worker 3 is not running"]


def test_the_status_lists_nodes_and_not_workers() -> None:
    found = {
        "node": "worker-2.a",
        "cluster": "c",
        "voters": ["a", "b"],
        "leader": "a",
        "missing": ["worker-2.b", "worker-2.d", "d"],
        "nodes": [report("a", workers=2), report("b", workers=2), report("worker-2.a", workers=2)],
    }
    merged = merge_cluster_status(found)
    assert (merged["node"], merged["cluster"], merged["voters"], merged["leader"]) == ("a", "c", ["a", "b"], "a")
    assert [node["name"] for node in merged["nodes"]] == ["a", "b"]
    assert merged["missing"] == ["d"]  # b's missing worker appears in b's reasons
    assert merged["nodes"][1]["reasons"] == ["worker 2 did not answer in time"]


def test_workers_without_other_nodes_appear_as_a_standalone_node() -> None:
    names = ["a", "worker-2.a", "worker-3.a"]
    nodes = [report(name, workers=2, role="voter", members=[f"{each}/1" for each in names]) for name in names]
    found = {"node": "a", "cluster": "a", "voters": names, "leader": "worker-3.a", "missing": [], "nodes": nodes}
    merged = merge_cluster_status({**found, "slow_nodes": [{"node": "a", "cause": "cpu", "delay_s": 0.2}]})
    assert (merged["cluster"], merged["voters"], merged["leader"]) == (None, [], None)
    assert "slow_nodes" not in merged, "the note would advise stopping the only node"
    assert [(node["name"], node["role"], node["nodes"]) for node in merged["nodes"]] == [("a", "single", 1)]
    assert (merged["nodes"][0]["ready"], merged["nodes"][0]["reasons"]) == (True, [])

    # The third worker only votes. Without it, one more failure loses the quorum.
    (node,) = merge_cluster_status({**found, "nodes": nodes[:2]})["nodes"]
    assert (node["ready"], node["reasons"]) == (True, ["worker 3 is not running"])


def test_rows_of_lists_name_the_node() -> None:
    found = {
        "count": 1,
        "topics": [{"uri": "t", "nodes": ["a", "worker-2.a"], "subscribers": [{"session": 1, "node": "worker-2.a"}]}],
        "missing": ["worker-2.b"],
    }
    assert use_node_names(found) == {
        "count": 1,
        "topics": [{"uri": "t", "nodes": ["a"], "subscribers": [{"session": 1, "node": "a"}]}],
        "missing": ["b"],
    }


@pytest.mark.parametrize("is_ready", [True, False])
def test_a_node_is_ready_only_if_all_its_workers_are(is_ready: bool) -> None:
    reports = [report("a", workers=2), report("worker-2.a", workers=2, ready=is_ready)]
    assert node_status("a", reports)["ready"] is is_ready


def journal(**changes: Any) -> dict[str, Any]:
    return {"erased": 7, "failure": None, "kept": [], **changes}


def test_a_standalone_node_reports_the_journals_of_all_its_workers() -> None:
    """`wampha stored --delete` reads these fields to say where the deleted data may still be."""
    statuses = [
        report("a", workers=4, storage=journal(kept=["journal.damaged"])),
        report("worker-2.a", storage=journal(kept=["worker-2/journal.unused-1"])),
        report("worker-3.a", storage=journal(erased=5, failure="the disk is full")),
        report("worker-4.a", storage=None),
    ]
    kept = ["journal.damaged", "worker-2/journal.unused-1"]
    assert node_status("a", statuses, alone=True)["storage"] == journal(erased=5, failure="the disk is full", kept=kept)


@pytest.mark.parametrize(("absent", "alone", "erased"), [(3, True, 0), (4, True, 7), (3, False, 7)])
def test_a_deletion_is_unfinished_while_a_worker_with_a_journal_is_absent(
    absent: int, alone: bool, erased: int
) -> None:
    others = [report(f"worker-{number}.a") for number in (2, 3, 4) if number != absent]
    statuses = [report("a", workers=4, storage=journal()), *others]
    assert node_status("a", statuses, alone=alone)["storage"] == journal(erased=erased)
