"""A restarted node accepts clients only once their messages can reach all other nodes."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.wampclient import EVENT


@pytest.mark.alone  # a node stands still for nearly as long as it may
def test_a_node_accepts_clients_once_it_reaches_every_member(fresh_cluster: Callable[[], Cluster]) -> None:
    # P2: an acknowledged subscriber, here of a node that stands still for a moment, misses nothing from the first
    # client of a node that has just been restarted.
    cluster = fresh_cluster()
    slow = cluster.observer("observer")
    cluster.start()
    restarted = next(node for node in cluster if node not in (slow, cluster.leader()))
    serves = f"{restarted.name} serves"
    with slow.session() as subscriber:
        subscriber.subscribe("test.restart")
        seen = restarted.log().count(serves)
        restarted.kill()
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
    # Autobahn's session objects outlive connections, as those that ApplicationRunner gets instead of a class. They end
    # over the id of a registration that they have already, and give events to the handlers of the id's former topic.
    node = fresh_node(node={"name": "node", **more})
    ids: list[int] = []
    for _ in range(2):
        with node.serving(), node.session() as client:
            ids += [client.subscribe("test.restart"), client.register("test.restart")]
    assert len(set(ids)) == 4
