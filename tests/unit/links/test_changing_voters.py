"""Links while the voters change: nodes with different lists connect, and open links stay (protocol rule 90)."""

from __future__ import annotations

import pytest

from tests.unit.links.harness import VOTERS, Peer, settle
from wampha.links.handshake import SharedSettings

WITH_A = {"a": "a:1", "n1": VOTERS["n1"], "n2": VOTERS["n2"]}


def linked_observer(network):
    """Return the voter n1 and the observer a, which has dialled it. Between two voters, n1 would dial."""
    voter, observer = Peer(network, "n1").start(), Peer(network, "a", advertise="a:1").start()
    settle(network.clock)
    assert voter.links.connected() == ["a"]
    return voter, observer


def test_a_link_stays_open_when_its_direction_is_reversed(network):
    peers = linked_observer(network)
    for peer in peers:
        peer.links.set_voters(WITH_A)
        peer.links.set_address("a", "a:1")
    settle(network.clock, 10)
    assert [(peer.counters["link_connects"], peer.counters["link_losses"]) for peer in peers] == [(2, 0)] * 2


@pytest.mark.parametrize("informed", [(0, 1), (0,), (1,)], ids=["both", "both dial", "neither dials"])
def test_the_nodes_reconnect_once_whoever_knows_the_new_list(network, informed):
    peers = linked_observer(network)
    for place in informed:
        peers[place].links.set_voters(WITH_A)
    peers[0].links.identity_changed()
    settle(network.clock, 5)
    losses = peers[0].counters["link_losses"]
    settle(network.clock, 20)
    assert (peers[0].links.connected(), peers[0].counters["link_losses"]) == (["a"], losses)


def test_a_removed_voter_is_dialled_only_while_it_is_a_member(network):
    three = Peer(network, "n3").start()
    three.links.set_address("n2", VOTERS["n2"])
    three.links.set_voters({"n3": VOTERS["n3"], "x": "x:1", "y": "y:1"})
    assert sorted(three.links.status()) == ["n2", "x", "y"]
    three.links.set_address("n2", None)
    settle(network.clock)
    network.dials.clear()
    settle(network.clock, 10)
    assert set(network.dials) == {"x:1", "y:1"}


@pytest.mark.parametrize(
    "changes",
    [
        {"voters": {"n1": VOTERS["n1"], "x": "x:1", "y": "y:1"}},
        {"voters": WITH_A, "shared": SharedSettings(1.0, {"F": 2.5})},
    ],
    ids=["no common majority", "other timeouts"],
)
def test_other_differences_are_still_refused(network, changes):
    voter = Peer(network, "n1").start()
    Peer(network, "z", advertise="z:1", **changes).start()
    settle(network.clock, 5)
    assert voter.links.connected() == []
    assert voter.counters["links_refused"]
