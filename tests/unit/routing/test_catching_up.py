"""A node that catches up hears from members before it applies their `Up` (protocol rule 29)."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster
from wampha.routing.order.link_order import Passed, marked_position
from wampha.routing.queries.cluster_queries import QueryResult
from wampha.state.commands import Incarnation

NEW = Incarnation("new", 77)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "old")


def test_an_earlier_death_leaves_the_markers_of_a_new_member(cluster: Cluster) -> None:
    turns = cluster["a"].router._order.log_delivery.turns
    turns.on_marker(NEW, 5)
    cluster.die("old")
    cluster["a"].ledger.tables.up[NEW] = 1
    turns.waiting.extend([(5, NEW), (6, NEW)])
    assert [turns.holds(5), turns.holds(6)] == [False, True]


def test_a_new_member_gets_the_marker_that_it_asks_for(cluster: Cluster) -> None:
    link_order = cluster["a"].router._order.link_order
    link_order._asked(Passed(NEW), lambda _: None)
    cluster.die("old")
    link_order.send_markers()
    assert marked_position(cluster.wires["a", "new"][0][2])


def test_a_query_awaits_a_new_member_after_a_snapshot_and_misses_it_after_a_gap(cluster: Cluster) -> None:
    node, results = cluster["a"], list[QueryResult]()
    node.router.cluster_queries.ask(Passed(), results.append, nodes=[NEW])
    node.ledger.install(cluster["old"].ledger.machine, node.ledger.applied)
    assert not results
    node.router.node_lost(NEW)
    assert results[0].missing == ("new",)


def test_a_session_that_moved_to_a_new_member_is_looked_for_there(cluster: Cluster) -> None:
    hand_offs = cluster["a"].router.session_manager.resumes._hand_offs
    now = cluster["a"].clock.now()
    hand_offs._moved.update({1: (NEW, now), 2: (cluster["old"].incarnation, now)})
    cluster.die("old")
    assert [hand_offs.moved_to(1), hand_offs.moved_to(2)] == [NEW, None]
