"""A node asks its peers to confirm that they have its forwarded messages."""

from __future__ import annotations

from unittest.mock import patch

from tests.unit.routing.order.stored import PLAIN, make, publish
from tests.unit.routing.steps import run
from wampha.errors import Unavailable


def test_a_retry_from_before_the_nodes_death_does_not_join_a_later_round() -> None:
    cluster = make()
    cluster.subscribed("b", PLAIN)
    publish(cluster["a"].join(), 1, PLAIN)
    cluster.settle()
    order = cluster["a"].router._order.link_order
    peers = [cluster["b"].ledger.incarnation]
    confirmed: list[str] = []
    with patch.object(order._cluster_queries, "ask", side_effect=Unavailable("too many queries")):
        order.confirm(peers, lambda: confirmed.append("before the death"))
        order.reset()
        order.confirm(peers, lambda: confirmed.append("afterwards"))
    assert confirmed == []
    run(cluster, 0.3)
    assert confirmed == ["afterwards"]
