"""A pledge holds only for the list of voters under which it was given (protocol rule 92)."""

from __future__ import annotations

from tests.simulation.voter_changes import FIVE, THREE, configure
from tests.simulation.world import World


def test_a_founder_does_not_count_the_pledges_for_its_former_list() -> None:
    world = World(1, voters=3, observers=0)
    founder = world.hosts["v0"]
    assert world.run(5, lambda: founder.ledger._bootstrap.pledge is not None)
    pledge = founder.ledger._bootstrap.pledge
    for name in THREE:
        configure(world, name, FIVE)
    assert all(host.ledger._bootstrap.pledge is None for host in world.alive)
    world.until_serving(THREE, 30)
    assert founder.cluster != pledge
