"""Draw `cluster.dead_after_s` for the processes of a run."""

from __future__ import annotations

import random
from typing import Final

FIRST_SEED: Final = 10_000  # scripted scenes and the seeds that tests name are lower, and need the default


class Silences:
    """A run's choice: no process has the setting, all have its lowest value, or each draws anew when it starts."""

    def __init__(self, seed: int) -> None:
        self._draw: Final = random.Random(f"silences {seed}")
        self._margins_s: tuple[float | None, ...] = (None,)  # above twice the election timeout
        if seed >= FIRST_SEED:
            self._margins_s = self._draw.choice([(None,), (1.0,), (None, 1.0, 2.5)])

    def draw(self, election_timeout_s: float = 0.5) -> float | None:
        """Return the setting of a new process."""
        margin_s = self._draw.choice(self._margins_s)
        return None if margin_s is None else max(2.0, 2 * election_timeout_s + margin_s)
