"""Collecting the cluster status: timeouts, missing nodes and caching."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.core import Cluster, Node
from wampha.observe.status import cluster_status
from wampha.observe.status.cluster_status import TIMEOUT_S, ClusterStatus


class Watch:
    """A cluster with a `ClusterStatus` on each node."""

    def __init__(self, *names: str) -> None:
        self.cluster = Cluster(*names)
        self.reports = 0
        self.overviews = {name: self._cluster_status(self.cluster[name]) for name in names}
        self.results: list[dict[str, Any]] = []

    def _cluster_status(self, node: Node) -> ClusterStatus:
        def report() -> dict[str, Any]:
            self.reports += 1
            return {"name": node.incarnation.name, "sessions": node.router.sessions()}

        return ClusterStatus(
            ledger=node.ledger,
            cluster_queries=node.router.cluster_queries,
            clock=node.clock,
            reporter=SimpleNamespace(report=report, cluster_fields=lambda: {"node": node.incarnation.name}),
        )

    def ask(self, name: str) -> None:
        self.overviews[name].ask(self.results.append)

    def names(self) -> list[str]:
        return [report["name"] for report in self.results[-1]["nodes"]]


def test_the_status_has_a_report_from_every_node() -> None:
    watch = Watch("c", "a", "b")
    watch.cluster["b"].join()
    watch.ask("a")
    assert watch.results == []
    watch.cluster.settle()
    assert watch.results == [
        {
            "node": "a",
            "partial": False,
            "missing": [],
            "nodes": [{"name": "a", "sessions": 0}, {"name": "b", "sessions": 1}, {"name": "c", "sessions": 0}],
        }
    ]
    assert not watch.cluster["a"].clock._timers


def test_a_late_node_is_missing_and_its_answer_is_ignored() -> None:
    watch = Watch("a", "b", "c")
    watch.cluster.hold("c")
    watch.ask("a")
    watch.cluster.settle()
    assert watch.results == []
    watch.cluster["a"].tick(TIMEOUT_S)
    assert watch.names() == ["a", "b"]
    assert watch.results[0]["partial"] and watch.results[0]["missing"] == ["c"]
    watch.cluster.held.clear()
    watch.cluster.settle()
    assert len(watch.results) == 1
    watch.cluster["a"].tick(1.0)
    watch.ask("a")
    watch.cluster.settle()
    assert watch.names() == ["a", "b", "c"]


@pytest.mark.limit("_ROUND_TRIPS_MAX")
def test_a_late_answer_counts_for_the_next_five_round_trips() -> None:
    watch = Watch("a", "b")
    averages_s = []
    for round_trip_s in (3.0, 0.0, 0.0, 0.0, 0.0, 0.0):
        watch.ask("a")
        watch.cluster["a"].clock.advance(round_trip_s)
        watch.cluster.settle()
        averages_s.append(watch.overviews["a"].round_trips_s(["b"])["b"])
        watch.cluster["a"].clock.advance(1.0)
    assert averages_s == [3.0, 1.5, 1.0, 0.75, 0.6, 0.0]
    watch.cluster["a"].clock.advance(70.0)
    assert watch.overviews["a"].round_trips_s(["b"]) == {}


def test_the_answer_of_a_former_member_is_forgotten() -> None:
    watch = Watch("a", "b", "c")
    watch.ask("a")
    watch.cluster.settle()
    watch.cluster.die("c")
    watch.cluster.settle()
    watch.cluster["a"].clock.advance(71.0)
    watch.ask("a")
    watch.cluster.settle()
    assert list(watch.overviews["a"]._answers) == ["b"]


def test_an_answer_to_an_earlier_round_is_ignored() -> None:
    watch = Watch("a", "b")
    watch.cluster.hold("b")
    watch.ask("a")
    watch.cluster["a"].tick(TIMEOUT_S)
    watch.cluster["a"].tick(0.5)
    watch.ask("a")
    watch.cluster.held.clear()
    watch.cluster.settle()
    assert [each["missing"] for each in watch.results] == [["b"], []]


def test_a_node_that_dies_meanwhile_is_not_missing() -> None:
    watch = Watch("a", "b", "c")
    watch.cluster.hold("c")
    watch.ask("a")
    watch.cluster.die("c")
    watch.cluster.settle()
    assert watch.names() == ["a", "b"] and not watch.results[0]["partial"]


def test_concurrent_requests_share_one_query() -> None:
    watch = Watch("a", "b")
    for _ in range(5):
        watch.ask("a")
    watch.cluster.settle()
    watch.ask("a")
    assert len(watch.results) == 6 and watch.reports == 2
    watch.cluster["a"].clock.advance(1.0)
    watch.ask("a")
    watch.cluster.settle()
    assert len(watch.results) == 7 and watch.reports == 4


def test_an_unreachable_node_is_missing_at_once() -> None:
    watch = Watch("a", "b")
    watch.cluster["a"].outbox.network = lambda target, relayed: False
    watch.ask("a")
    assert watch.names() == ["a"] and watch.results[0]["missing"] == ["b"]


@pytest.mark.limit("NODES_MAX")  # `/status` omits further nodes
def test_the_number_of_queried_nodes_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_status, "NODES_MAX", 2)
    watch = Watch("a", "b", "c", "d")
    watch.ask("a")
    watch.cluster.settle()
    assert watch.names() == ["a", "b", "c"] and watch.results[0]["missing"] == ["d"]


def test_a_standalone_node_answers_at_once() -> None:
    watch = Watch("a")
    watch.ask("a")
    assert watch.names() == ["a"]


@pytest.mark.slow
def test_other_nodes_are_missing_if_too_many_queries_are_pending() -> None:
    watch = Watch("a", "b")
    watch.cluster.hold("b")
    cluster_queries = watch.cluster["a"].router.cluster_queries
    from wampha.routing.meta.cluster import StatusOf

    for _ in range(watch.cluster["a"].limits.gathers_max):
        cluster_queries.ask(StatusOf(), lambda _: None)
    watch.ask("a")
    watch.cluster["a"].clock.advance(TIMEOUT_S)
    assert watch.results[0]["missing"] == ["b"]
