"""The begin and end of a planned stop, and the problems that it explains."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from wampha.observe.status.health import cluster_problems
from wampha.observe.status.planned_stops import RETURN_S, PlannedStops


class Observer:
    def __init__(self) -> None:
        self.now = 0.0
        self.stops = PlannedStops(SimpleNamespace(now=lambda: self.now))

    def sees(self, after_s: float, *nodes: dict[str, Any], voters: str = "abc") -> list[str]:
        self.now += after_s
        self.stops.update({"voters": list(voters), "nodes": list(nodes)})
        return self.stops.recent()


def test_stop_ends_when_the_node_is_ready_again() -> None:
    observer = Observer()
    observer.stops.on_gone("b", "left")
    assert observer.sees(1, {"name": "b", "ready": True}) == ["b"], "this status can be from before the stop"
    assert observer.sees(10, {"name": "b", "ready": False}) == ["b"]
    assert observer.sees(10, {"name": "b", "ready": True}) == []


@pytest.mark.parametrize(("voters", "again"), [("abc", []), ("a", ["b"])])
def test_only_a_forgotten_node_gets_new_time_without_having_been_ready(voters: str, again: list[str]) -> None:
    observer = Observer()
    observer.stops.on_gone("b", "left")
    assert observer.sees(RETURN_S - 1, voters=voters) == ["b"]
    assert observer.sees(2, voters=voters) == []
    observer.stops.on_gone("b", "left")
    assert observer.sees(1, voters=voters) == again


@pytest.mark.parametrize("member", ["b", "worker-2.b"])
@pytest.mark.parametrize("reason", ["down", "succeeded"])
def test_crash_ends_a_planned_stop(member: str, reason: str) -> None:
    observer = Observer()
    observer.stops.on_gone("b", "left")
    observer.stops.on_gone(member, reason)
    assert observer.sees(1) == []


def test_stop_of_a_further_worker_is_no_planned_stop() -> None:
    observer = Observer()
    observer.stops.on_gone("worker-2.b", "left")
    assert observer.sees(1) == []


def planned(*nodes: dict[str, Any], **fields: Any) -> dict[tuple[str, str, str], str | None]:
    status = {"node": "a", "cluster": "x", "leader": "a", "voters": ["a", "b", "c"], "nodes": list(nodes), **fields}
    return {
        (each["node"], each["kind"], each["subject"]): each.get("planned_stop") for each in cluster_problems(status)
    }


def test_stop_explains_only_its_own_effects() -> None:
    watching = {"name": "a", "links": {"b": {"up": False}, "c": {"up": False}}}
    stopping = {"name": "b", "stage": "draining", "reasons": ["shutting down"], "log_lines_lost": 1}
    assert planned(watching, stopping, {"name": "c", "reasons": ["no lease"]}) == {
        ("a", "link_down", "b"): "b",
        ("a", "link_down", "c"): None,
        ("b", "not_ready", ""): "b",
        ("b", "log_lines_lost", ""): None,
        ("c", "not_ready", ""): None,
    }


def test_stop_does_not_explain_the_messages_that_another_node_has_lost() -> None:
    lost = {"kind": "messages_lost", "message": "lost messages to b", "subject": "b"}
    sender = {"name": "a", "problems": [lost], "reasons": [lost["message"]]}
    assert planned(sender, {"name": "c"}, stopped=["b"])["a", "messages_lost", "b"] is None


def test_no_stop_is_planned_without_a_quorum() -> None:
    assert planned({"name": "a"}, {"name": "c"}, stopped=["b"]) == {("b", "node_absent", ""): "b"}
    assert set(planned({"name": "a"}, stopped=["b", "c"]).values()) == {None}
