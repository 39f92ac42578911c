"""Cluster-wide names have one holder at a time, whatever happens to the nodes."""

from __future__ import annotations

import random

import pytest

from tests.support.core import Cluster, Node
from wampha.routing.proposals.singletons import REALM


class Holder:
    """A candidate for a name that records if it holds the name."""

    def __init__(self, node: Node, name: str = "it") -> None:
        self.node, self.name = node, name
        self.has = False
        self.node.router.singletons.want(name, self)

    def won(self) -> None:
        assert not self.has
        self.has = True

    def lost(self) -> None:
        assert self.has
        self.has = False

    def give_up(self) -> None:
        self.node.router.singletons.give_up(self.name)
        self.has = False


def at_all(cluster: Cluster) -> dict[str, Holder]:
    return {name: Holder(node) for name, node in cluster.nodes.items()}


def tick(cluster: Cluster, times: int = 3) -> None:
    """Run a tick on every running node."""
    for _ in range(times):
        for name, node in cluster.nodes.items():
            if name not in cluster.held:
                node.tick()
        cluster.settle()


def having(holders: dict[str, Holder]) -> list[str]:
    return [name for name, holder in holders.items() if holder.has]


def test_a_standalone_node_gets_the_name_at_once() -> None:
    node = Node()
    holder = Holder(node)
    node.tick()
    assert holder.has
    assert node.router.singletons.home("it") == "node1"


def test_one_node_holds_the_name_and_all_know_which() -> None:
    cluster = Cluster("a", "b", "c")
    holders = at_all(cluster)
    tick(cluster)
    (home,) = having(holders)
    assert {node.router.singletons.home("it") for node in cluster.nodes.values()} == {home}


def test_another_node_gets_the_name_when_the_holder_dies() -> None:
    cluster = Cluster("a", "b", "c")
    holders = at_all(cluster)
    for _ in range(2):
        tick(cluster)
        (home,) = having(holders)
        del holders[home]
        cluster.die(home)
    tick(cluster)
    assert len(having(holders)) == 1


def test_a_released_name_goes_to_another_node_and_can_be_won_again() -> None:
    cluster = Cluster("a", "b")
    holders = at_all(cluster)
    tick(cluster)
    (home,) = having(holders)
    holders.pop(home).give_up()
    tick(cluster)
    (other,) = having(holders)
    assert other != home
    holders[home] = Holder(cluster[home])
    tick(cluster)
    assert having(holders) == [other]
    holders.pop(other).give_up()
    tick(cluster)
    assert having(holders) == [home]


def test_a_node_without_a_lease_proposes_nothing() -> None:
    cluster = Cluster("a", "b")
    cluster["a"].ledger.serve(False)
    holder = Holder(cluster["a"])
    tick(cluster)
    assert not holder.has
    cluster["a"].ledger.serve(True)
    tick(cluster)
    assert holder.has


def test_the_name_is_won_only_after_all_serving_nodes_know_it() -> None:
    cluster = Cluster("a", "b")
    holder = Holder(cluster["a"])
    node = cluster["a"]
    node.tick()
    node.ledger.commit()
    assert node.router.singletons.home("it") == "a"
    assert not holder.has
    node.ledger.claim()
    assert holder.has


def test_a_fenced_node_loses_the_name_and_competes_again() -> None:
    node = Node()
    holder = Holder(node)
    node.tick()
    node.ledger.serve(False)
    assert holder.has, "nobody else has it yet"
    node.router.fenced("the lease was over for too long")
    assert not holder.has


def test_clients_can_neither_see_nor_take_the_name() -> None:
    node = Node()
    Holder(node)
    node.tick()
    peer = node.join()
    peer.ask("wamp.registration.list")
    assert peer.one().payload.args() == [{"exact": [], "prefix": [], "wildcard": []}]
    assert node.router._clients.realms.find(REALM) is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_two_serving_nodes_never_hold_the_same_name(seed: int) -> None:
    """A node without a lease may believe that it holds the name, but it reaches no client."""
    chance = random.Random(seed)
    cluster = Cluster("a", "b", "c")
    holders = at_all(cluster)
    names = 0
    for _ in range(60):
        event = chance.choice(["tick", "tick", "die", "hold", "wake", "give up", "add", "snapshot"])
        name = chance.choice(list(cluster.nodes))
        node = cluster[name]
        if event == "die" and len(cluster.nodes) > 1:
            cluster.held.discard(name)
            cluster.die(name)
            del holders[name]
        elif event == "hold" and len(cluster.held) + 1 < len(cluster.nodes):
            cluster.hold(name)
        elif event == "wake":
            cluster.held.discard(name)
        elif event == "give up" and name not in cluster.held:
            holders[name].give_up()
            holders[name] = Holder(node)
        elif event == "add" and len(cluster.nodes) < 5:
            names += 1
            cluster.add(f"n{names}")
            holders[f"n{names}"] = Holder(cluster[f"n{names}"])
        elif event == "snapshot":
            other = chance.choice(list(cluster.nodes.values()))
            if other.ledger.applied >= node.ledger.applied:
                node.ledger.install(other.ledger.machine, other.ledger.applied)
        tick(cluster, chance.randint(0, 2))
        assert len(having(holders)) <= 1
    cluster.held.clear()
    tick(cluster, 6)
    assert len(having(holders)) == 1


def test_a_node_gets_a_name_that_a_node_without_a_link_to_it_gives_up() -> None:
    cluster = Cluster("a", "b")
    cluster["b"].local_node.unlinked.add("a")
    holders = at_all(cluster)
    tick(cluster)
    assert having(holders) == ["a"]
    holders["a"].give_up()
    tick(cluster)
    assert having(holders) == ["b"]
