"""A restarted node accepts clients only once their messages can reach all other nodes."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import EVENT


@pytest.mark.leases
@pytest.mark.alone  # a node is paused for nearly the longest tolerated time
def test_a_node_accepts_clients_once_it_reaches_every_member(fresh_cluster: Callable[[], Cluster]) -> None:
    # P2: an acknowledged subscriber on a briefly paused node misses no event from the first client of a restarted node.
    cluster = fresh_cluster()
    slow = cluster.observer("observer")
    cluster.start()
    restarted = next(node for node in cluster if node not in (slow, cluster.leader()))
    serves = f"{restarted.name} serves"
    with slow.session() as subscriber:
        subscriber.subscribe("test.restart")
        restarted.kill()
        seen = restarted.log().count(serves)
        slow.pause()
        restarted.launch()
        eventually(lambda: restarted.log().count(serves) > seen, START_S, serves, restarted.log)
        slow.resume()
        restarted.wait_until_serving()
        with restarted.session() as publisher:
            publisher.publish("test.restart", ["first"])
        assert subscriber.next(EVENT)[4] == ["first"]


@pytest.mark.parametrize("more", [{}, {"data_dir": "data"}], ids=["forgets", "remembers"])
def test_a_standalone_node_never_reuses_an_id(fresh_node: Callable[..., NodeProcess], more: dict[str, str]) -> None:
    # Autobahn's session objects can outlive connections, for example when ApplicationRunner gets an object instead of a
    # class. A reused registration id ends such a session. A reused subscription id sends events to the old topic's
    # handlers.
    node = fresh_node(node={"name": "node", **more})
    ids: list[int] = []
    for _ in range(2):
        with node.serving(), node.session() as client:
            ids += [client.subscribe("test.restart"), client.register("test.restart")]
    assert len(set(ids)) == 4
