"""In simulated clusters, at most one serving node holds a singleton name at any time.

So two instances of a run-once component never act at once: one on a node that does not serve cannot reach any client.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.simulation.nodes.faults import Faults
from tests.simulation.nodes.load import Load
from tests.simulation.nodes.run import CALM_S
from tests.simulation.nodes.world import Host, World

FAULTS_S = 25.0
MOVED_S = 8.0  # time from a node's death until another node holds its names


class Owned(World):
    """A world in which every node requests the name. The holders are checked periodically and on every change."""

    def __init__(self, seed: int, **options: Any) -> None:
        self.holders: dict[Host, None] = {}  # nodes that have won the name and not lost it
        super().__init__(seed, **options)

    def start(self, name: str, **options: Any) -> Host:
        host = super().start(name, **options)
        host.node.router.singletons.want(
            "it", SimpleNamespace(won=lambda: self.win(host), lost=lambda: self.lose(host))
        )
        return host

    def win(self, host: Host) -> None:
        self.holders[host] = None
        self.note(f"{host.name} has it")
        self.look()

    def lose(self, host: Host) -> None:
        del self.holders[host]
        self.note(f"{host.name} has it no longer")

    def acting(self) -> list[str]:
        return [host.name for host in self.holders if host.process.alive and host.node.ledger.serving()]

    def look(self) -> None:
        if len(acting := self.acting()) > 1:
            self.violated("P1", f"{' and '.join(acting)} have it")

    def _look(self) -> None:
        self.look()
        super()._look()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_at_most_one_node_holds_the_name_under_faults_and_one_does_afterwards(seed: int) -> None:
    with Owned(seed) as world:
        world.start_all(certified=bool(seed % 2))
        world.until_serving()
        load = Load(world, clients=4, rate=5.0)
        world.run(1.0)
        faults = Faults(world, load, rate=0.6)
        world.run(FAULTS_S)
        faults.heal()
        load.stop()
        world.run(CALM_S)
        (holder,) = world.acting()
        world.kill(holder)
        world.run(MOVED_S)
        (other,) = world.acting()
        assert other != holder
