"""Let some processes of a run lack lifelines, as on a system without TCP-MD5."""

from __future__ import annotations

import random
from collections.abc import Container
from contextlib import AbstractContextManager
from typing import Final
from unittest.mock import patch

from tests.simulation import declined
from tests.simulation.silences import FIRST_SEED
from wampha.links.handshake import UNSEALABLE, Handshake


class LifelineChoice:
    """A run's choice: no process has lifelines, all have them, or each draws anew when it starts.

    All processes have them unless the run declines all defaults.
    """

    def __init__(self, seed: int) -> None:
        self._draw: Final = random.Random(f"lifelines {seed}")
        self.share = 0.0
        # Most runs have a watcher of testaments on each node, so rule 464 would prevent all their early deaths.
        self.ignores_watchers = False
        if seed >= FIRST_SEED:
            self.share = self._draw.choice([0.0, 0.8, 1.0, 1.0])
            self.ignores_watchers = self._draw.random() < 0.75
        if declined.current() != declined.ALL:
            self.share = 1.0

    def draw(self) -> bool:
        """Return True if a new process has lifelines."""
        return self._draw.random() < self.share


def unsealable_routes(names: Container[str]) -> AbstractContextManager[object]:
    """Let the hellos of these nodes say that they cannot seal a lifeline, during the `with` block."""

    def get_route(handshake: Handshake) -> str:
        return UNSEALABLE if handshake._membership.name in names else vars(handshake)["route"]

    def set_route(handshake: Handshake, route: str) -> None:
        vars(handshake)["route"] = route

    return patch.object(Handshake, "route", property(get_route, set_route), create=True)
