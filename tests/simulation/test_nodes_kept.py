"""Seeded runs of whole nodes in which half of all events are retained: what subscribers get (`checkers/kept.py`).

`test_nodes_shared.py` has the runs without faults.
"""

from __future__ import annotations

import pytest

from tests.simulation.nodes.run import Setting, run
from tests.simulation.nodes.world import World


def retained(world: World) -> int:
    """Return the number of retained events that subscribers received."""
    return sum(event.retained for event in world.history.events)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3])
def test_with_faults_nobody_gets_an_event_twice_or_an_older_one(seed: int) -> None:
    world = run(seed, Setting(keeps=True))
    assert retained(world) > 20
