"""Protocol rule 21: while the log is busy, only the nodes that propose get every claim."""

from __future__ import annotations

from collections import Counter

from tests.simulation.scenes import a_cluster
from tests.simulation.world import Host, World
from wampha.ledger.claims import CLAIM_PERIOD_S
from wampha.ledger.frames import Claim, decode

DELAY_S = 0.0001


def a_fast_cluster() -> tuple[World, Counter[str]]:
    """Return a cluster, and a counter of the claims that each node is sent."""
    world, claims = a_cluster(), Counter[str]()
    world.network.delays = (DELAY_S, DELAY_S)

    def count(sender: str, receiver: str, data: bytes) -> bool:
        claims[receiver] += isinstance(decode(data), Claim)
        return True

    world.network.filter = count
    return world, claims


def add_routes(world: World, host: Host, count: int) -> None:
    """Add a route each millisecond, and check that each is acknowledged before the next."""
    for number in range(count):
        host.add_route(f"topic.{world.clock.time}.{number}")
        world.run(0.001)
        assert not host.waiting


def test_a_node_that_proposes_gets_every_claim_and_another_one_few() -> None:
    world, claims = a_fast_cluster()
    proposer, other = world.followers
    add_routes(world, proposer, 100)
    assert claims[proposer.name] == 100
    assert claims[other.name] <= 0.1 / CLAIM_PERIOD_S + 1


def test_every_node_gets_the_last_claim_within_the_period() -> None:
    world, _ = a_fast_cluster()
    proposer, other = world.followers
    add_routes(world, proposer, 3)
    assert other.ledger.safe < proposer.ledger.safe
    world.run(CLAIM_PERIOD_S - 0.002)
    assert other.ledger.safe == proposer.ledger.safe


def test_a_single_claim_goes_to_all_nodes_at_once() -> None:
    world, _ = a_fast_cluster()
    add_routes(world, world.leader, 1)
    assert {host.ledger.safe for host in world.alive} == {world.leader.ledger.applied}
