"""The disk of a node. Its timing is here, and not in the commit under test, so that it is the same for all commits."""

from __future__ import annotations

from typing import Any

from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.nodes.world import World

PERIOD_S = 0.01


class SteadyDirectory(SimulatedDirectory):
    """A data directory on a healthy disk, which finishes all queued operations once in each `PERIOD_S`."""

    def __init__(self, site: World) -> None:
        super().__init__(Disk(), None, None)  # only the timing of the base class needs a clock and random numbers
        self._timeline = site.timeline
        self._journal_writer: Any = None

    def start(self, writer: Any) -> None:
        self._journal_writer = writer
        self._timeline.after(PERIOD_S, self._finish_queued)

    def join(self, within_s: float) -> bool:
        while self._journal_writer.step(self._timeline.time, wait=False):
            pass
        self._journal_writer = None
        return True

    def _finish_queued(self) -> None:
        writer = self._journal_writer
        if writer is None:
            return
        writer.step(self._timeline.time, wait=False)  # the periodic sync is not in the queue
        while writer.finished < writer.submitted:
            writer.step(self._timeline.time, wait=False)
        self._timeline.after(PERIOD_S, self._finish_queued)
