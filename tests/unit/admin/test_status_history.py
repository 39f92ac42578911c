"""Recording the cluster's status for the dashboard's charts, its dead nodes and its past problems."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.core import Cluster
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.admin.status_history import History
from wampha.observe.status.cluster_status import ClusterStatus
from wampha.observe.status.history_file import HistoryFile
from wampha.observe.status.recent_events import RecentEvents


class RecordingNode:
    """A node with a history. It reports its clock as its number of calls."""

    def __init__(self, cluster: Cluster, name: str, directory: Path | None = None) -> None:
        self.name, self.node, self.reasons = name, cluster[name], list[str]()
        clock, self.queries = self.node.clock, self.node.router.cluster_queries
        clock.epoch_ms = 0
        self.changes: dict[str, Any] = {}  # of its report
        self.fields: dict[str, Any] = {}  # further ones of the cluster status
        self.events = RecentEvents(clock)
        self.history = History(
            ledger=self.node.ledger,
            cluster_status=ClusterStatus(
                ledger=self.node.ledger, cluster_queries=self.queries, clock=clock, reporter=self
            ),
            cluster_queries=self.queries,
            recent_events=self.events,
            clock=clock,
            file=HistoryFile(directory) if directory else None,
        )

    def report(self) -> dict[str, Any]:
        now = int(self.node.clock.now())
        figures = {"sessions": 7, "lag": 2, "barrier_lag": 3, "turns": {"total_s": 0.5}, "counters": {"calls": now}}
        state = {"name": self.name, "uptime_s": now, "ready": True, "serving": True, "reasons": self.reasons}
        return {**state, **figures, **self.changes}

    def cluster_fields(self) -> dict[str, Any]:
        return {"node": self.name, "voters": [], "at_ms": self.node.clock.wall_ms(), **self.fields}

    def request(self, path: str, **query: str) -> HttpResponse:
        responses: list[HttpResponse] = []
        (handler,) = {**self.history.routes(), **self.history.admin_routes()}[path].values()
        handler(HttpRequest(query, ""), responses.append)
        return responses[0]

    def get(self, path: str, **query: str) -> Any:
        return json.loads(self.request(path, **query).body)


def recording(names: str, started: str, directory: Path | None = None) -> tuple[Cluster, dict[str, RecordingNode]]:
    cluster = Cluster(*names)
    nodes = {name: RecordingNode(cluster, name, directory) for name in names}
    for name in started:
        nodes[name].history.start()
    return cluster, nodes


def run(cluster: Cluster, seconds: int) -> None:
    for _ in range(seconds * 2):
        for node in cluster.nodes.values():
            node.clock.advance(0.5)
        cluster.settle()


def test_a_node_records_the_figures_of_all_nodes() -> None:
    cluster, nodes = recording("ab", "a")
    run(cluster, 21)
    samples = [[1010000, 7, 5, 0.5, [0, 0, 1010]], [1020000, 7, 5, 0.5, [0, 0, 1020]]]
    assert nodes["a"].get("/history")["nodes"] == {"a": samples, "b": samples}
    nodes["a"].history.stop()
    run(cluster, 21)
    assert nodes["a"].get("/history")["nodes"]["a"] == samples


def test_the_range_of_the_history_can_be_chosen() -> None:
    cluster, nodes = recording("a", "a")
    cluster["a"].clock.advance(7200)
    counts = [len(nodes["a"].get("/history", **query)["nodes"]["a"]) for query in ({}, {"minutes": "1440"})]
    assert counts == [61, 61 + 50 + 12]


@pytest.mark.parametrize("minutes", ["0", "1441", "-1", "x", "", "9" * 5000])
def test_an_invalid_range_is_refused(minutes: str) -> None:
    response = recording("a", "a")[1]["a"].request("/history", minutes=minutes)
    assert response.status == 400 and b"from 1 to 1440" in response.body


def test_a_problem_between_two_samples_is_recorded_after_an_event() -> None:
    cluster, nodes = recording("ab", "a")
    nodes["b"].reasons = ["the disk is full"]
    nodes["a"].events.add("leader", name="b", term=2)
    run(cluster, 2)
    assert nodes["a"].get("/problems")["problems"] == [
        {"start_ms": 1001000, "end_ms": None, "message": "b: the disk is full"}
    ]
    nodes["b"].reasons = []
    run(cluster, 9)
    assert nodes["a"].get("/problems")["problems"][0]["end_ms"] == 1010000


def test_an_outage_keeps_its_gravest_state_while_the_nodes_return() -> None:
    cluster, nodes = recording("a", "a")
    node = nodes["a"]
    node.fields = {"voters": ["a", "b", "c"], "cluster": "test", "leader": None}
    for linked in ("", "b", "bc"):
        node.changes = {"ready": False, "links": {name: {"up": True} for name in linked}}
        node.reasons = ["catching up" if linked else "no link to b, c"]
        run(cluster, 11)
    assert sorted(each["message"].partition(";")[0] for each in node.get("/problems")["problems"]) == [
        "2 of 3 voters are missing: the cluster has no quorum until a majority is back",
        "a: no link to b, c",
        "b: this voter is down or unreachable",
        "c: this voter is down or unreachable",
    ]


def test_a_problem_keeps_its_highest_figure() -> None:
    cluster, nodes = recording("a", "a")
    for size in (2000, 9000, 3000):
        nodes["a"].changes = {"lag": size}
        run(cluster, 11)
    assert nodes["a"].get("/problems")["problems"][0]["message"] == "a: replication lags by 9000 log entries"


def test_a_node_records_its_own_unreadiness_only_after_its_start() -> None:
    cluster, nodes = recording("ab", "ab")
    for node in nodes.values():
        node.reasons = ["no lease"]
        node.changes = {"ready": False, "uptime_s": 10}
    run(cluster, 11)
    assert nodes["a"].get("/problems")["problems"] == []
    nodes["a"].changes["uptime_s"] = 130
    nodes["b"].changes["ready"] = True
    run(cluster, 10)
    nodes["b"].changes["ready"] = False
    run(cluster, 10)
    for node in nodes.values():
        ongoing = [each["message"] for each in node.get("/problems")["problems"] if each["end_ms"] is None]
        assert sorted(ongoing) == ["a: no lease", "b: no lease"]


def test_a_stopping_node_records_only_the_problems_that_its_stop_cannot_explain() -> None:
    cluster, nodes = recording("a", "a")
    nodes["a"].changes = {"stage": "leaving", "links": {"b": {"up": False}}, "log_lines_lost": 1}
    run(cluster, 11)
    found = nodes["a"].get("/problems")
    assert ["cannot write its log" in each["message"] for each in found["problems"]] == [True]
    assert found["planned_stops"] == []


def test_all_effects_of_another_nodes_stop_are_one_planned_stop() -> None:
    cluster, nodes = recording("abc", "b")
    nodes["a"].changes = {"stage": "draining", "ready": False}
    nodes["a"].reasons = ["shutting down", "the client ports are not open"]
    nodes["c"].changes = {"ready": False}
    nodes["c"].reasons = ["no lease"]
    run(cluster, 11)
    found = nodes["b"].get("/problems")
    assert [each["message"] for each in found["planned_stops"]] == ["a: planned stop"]
    assert [each["message"] for each in found["problems"]] == ["c: no lease"]


def test_a_node_counts_as_stopped_from_its_leave_until_it_is_ready() -> None:
    cluster, nodes = recording("ab", "a")
    nodes["b"].changes = {"ready": False}
    nodes["a"].events.add("gone", name="b", reason="left")
    run(cluster, 11)
    assert nodes["a"].history.stopped_nodes() == ["b"]
    nodes["b"].changes = {}
    run(cluster, 10)
    assert nodes["a"].history.stopped_nodes() == []


def test_a_dead_node_stays_until_the_operator_removes_it() -> None:
    cluster, nodes = recording("abc", "ab")
    run(cluster, 12)
    cluster.die("c")
    cluster.settle()
    for name in "ab":
        nodes[name].events.add("gone", name="c", reason="down")
    run(cluster, 20)
    assert nodes["b"].get("/problems")["dead"] == [{"name": "c", "died_ms": 1012000}]
    assert len(nodes["b"].get("/history")["nodes"]["c"]) == 1
    assert nodes["a"].request("/forget", node="b").status == 404, "b is alive"
    assert nodes["a"].request("/forget", node="c").status == 200
    cluster.settle()
    for name in "ab":
        assert not nodes[name].get("/problems")["dead"] and "c" not in nodes[name].get("/history")["nodes"]


def test_a_node_that_starts_late_copies_the_history() -> None:
    cluster, nodes = recording("ab", "a")
    run(cluster, 31)
    nodes["b"].history.start()
    run(cluster, 10)
    assert nodes["b"].get("/history") == nodes["a"].get("/history")
    assert len(nodes["b"].get("/history")["nodes"]["a"]) == 4


def test_the_history_survives_a_restart_with_a_data_directory(tmp_path: Path) -> None:
    cluster, nodes = recording("a", "a", tmp_path)
    nodes["a"].reasons = ["the disk is slow"]
    run(cluster, 11)
    nodes["a"].history.stop()
    cluster, restarted = recording("a", "a", tmp_path)
    assert restarted["a"].get("/history") == nodes["a"].get("/history")
    (problem,) = restarted["a"].get("/problems")["problems"]
    assert (problem["message"], problem["end_ms"]) == ("a: the disk is slow", 1010000)
