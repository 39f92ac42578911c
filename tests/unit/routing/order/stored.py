"""A test cluster whose stored events take the log."""

from __future__ import annotations

from typing import Any

from tests.support.core import Cluster, Peer
from tests.unit.routing.steps import run
from wampha.messages.payload import Payload
from wampha.state.commands import HistorySpec

STORED, PLAIN = "t.stored", "t.plain"
HISTORY = HistorySpec("exact", STORED, 100, 10**6)


def make(*specs: HistorySpec, **options: Any) -> Cluster:
    cluster = Cluster("a", "b", "c", histories=specs or (HISTORY,), **options)
    run(cluster, 0.03)
    for node in cluster.nodes.values():
        node.router._order.link_order.confirm(node.ledger.tables.up, lambda: None)
    cluster.settle()
    return cluster


def publish(peer: Peer, number: Any, topic: str = STORED, **options: Any) -> None:
    peer.publish(topic, Payload.of([number]), **options)
