"""Seeded runs in which a standalone node under load founds a cluster by a reload (protocol rules 70-72)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.checkers.every import check
from tests.simulation.nodes.load import Load
from tests.simulation.nodes.world import World

FIRST, *OTHERS = "v0", "v1", "v2"


class GrowingWorld(World):
    """Three voters, of which the first starts without a `cluster` section."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, observers=0)
        self.operated, self.grown = True, False

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        if not self.grown:
            del given["cluster"]
        return given

    def run_until_hand_over(self) -> Load:
        """Put the first node under load, reload it, and start the others at random times."""
        first = self.start(FIRST)
        self.until_serving([FIRST])
        self.names = [FIRST]
        load = Load(self, clients=6, rate=60.0, keeps=True, shares=True)
        self.run(2.0)
        self.names, self.grown = [FIRST, *OTHERS], True
        first.process.enter(first.node.reload)
        for name in OTHERS:
            self.run(self.chance.uniform(0.1, 2.0))
            self.start(name)
        assert self.run(5.0, lambda: not first.serves())
        return load


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_clients_of_a_standalone_node_keep_all_promises_while_it_founds_a_cluster(seed: int) -> None:
    with GrowingWorld(seed) as world:
        load = world.run_until_hand_over()
        incarnation = world.hosts[FIRST].node.ledger.incarnation
        world.until_serving()
        for name in OTHERS:
            load.newcomer(name)
        world.run(4.0)
        load.stop()
        for client in load.clients:
            client.finish()
        world.run(4.0)
        assert world.hosts[FIRST].node.ledger.incarnation == incarnation, "the node was never fenced"
        assert "stored_data_dropped" not in {each.kind for each in world.hosts[FIRST].node.counters.problems.current()}
        world.watch.check_equal_tables()
        world.watch.check_empty_tables()
    assert not world.violations + check(world.history)


@pytest.mark.parametrize("delay_s", [0.0, 0.3])
def test_the_data_survives_if_the_other_voters_die_after_the_hand_over(delay_s: float) -> None:
    with GrowingWorld(1) as world:
        world.run_until_hand_over().stop()
        first = world.hosts[FIRST].node
        incarnation = first.ledger.incarnation
        assert first.ledger.tables.kept.archives
        world.run(delay_s)
        founded = first.ledger.status()["cluster"] is not None
        for name in OTHERS:
            world.kill(name)
        assert world.run(12.0, lambda: first.ledger.incarnation != incarnation), "the waiting clients are disconnected"
        assert not world.hosts[FIRST].serves()
        for name in OTHERS:
            world.start(name)
        world.until_serving(seconds=30.0)
        assert incarnation not in first.ledger.tables.up
        assert founded == (delay_s > 0), "the two runs cover both cases"
        assert founded or first.ledger.tables.kept.archives, "without data_dir, only a founded cluster loses its data"
