"""Draw `cluster.lifelines` for the processes of a run."""

from __future__ import annotations

import random
from typing import Final

from tests.simulation.silences import FIRST_SEED


class LifelineChoice:
    """A run's choice: no process has the setting, all have it, or each draws anew when it starts.

    A draw never turns off the lifelines of a profile.
    """

    def __init__(self, seed: int) -> None:
        self._draw: Final = random.Random(f"lifelines {seed}")
        self.share = 0.0
        # Most runs have a watcher of testaments on each node, so rule 464 would prevent all their early deaths.
        self.ignores_watchers = False
        if seed >= FIRST_SEED:
            self.share = self._draw.choice([0.0, 0.8, 1.0, 1.0])
            self.ignores_watchers = self._draw.random() < 0.75

    def draw(self) -> bool:
        """Return the setting of a new process."""
        return self._draw.random() < self.share
