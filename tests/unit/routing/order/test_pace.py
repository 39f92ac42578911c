"""Publishers of stored events slow down for a node that lags (protocol rules 251, 252)."""

from __future__ import annotations

from tests.support.core import Node, Peer
from tests.unit.routing.order.stored import STORED, make, publish
from wampha.state.commands import ExtendedHistorySpec

ORDERED = ExtendedHistorySpec("exact", STORED, 100, 10**6, ordered=True)


def burst(node: Node, publisher: Peer) -> int:
    """Publish events of 60 kB until one must wait, and return the number that entered the log."""
    for count in range(30):
        if not node.ledger.queue:
            publish(publisher, "x" * 60_000)
        if not node.ledger.queue:
            return count
        node.ledger.commit()
    return 30


def test_ordered_events_stay_ahead_of_the_slowest_node_only_as_far_as_its_speed_allows() -> None:
    node = make(ORDERED)["a"]
    publisher, counts = node.join(), []
    for _ in range(3):
        counts.append(burst(node, publisher))
        node.ledger.claim()
    node.clock.stand_still(2)
    assert [*counts, burst(node, publisher)] == [5, 10, 20, 5]


def test_the_leader_throttles_all_nodes_but_stops_none() -> None:
    cluster = make(ORDERED)
    leader, node = cluster["a"], cluster["b"]
    leader.ledger.throttles = True
    leader.router.ticked()
    cluster.carry("a", "b")
    assert burst(node, publisher := node.join()) == 1
    node.clock.advance(0.3)
    assert not node.ledger.queue
    node.clock.advance(0.1)
    assert burst(node, publisher) == 4


def test_a_node_that_was_declared_dead_forgets_how_far_it_was_ahead() -> None:
    node = make(ORDERED)["a"]
    pace = node.router._order.pace
    burst(node, node.join())
    assert pace.is_too_far_ahead()
    node.router.fenced("the node was declared dead")
    assert not pace.is_too_far_ahead()
