"""The healthy, fast disk of a simulated node. It costs almost no CPU time while it is idle."""

from __future__ import annotations

from random import Random
from typing import Any, Final

from tests.simulation.disks import Disk, SimulatedDirectory
from tests.simulation.nodes.timeline import Timeline

OPERATION_S: Final = (0.0002, 0.002)
IDLE_S: Final = 0.25  # the writer's own timers run at this interval


class FastDirectory(SimulatedDirectory):
    """A data directory whose writer wakes up for each queued operation, as its real thread does."""

    def __init__(self, disk: Disk, timeline: Timeline, chance: Random) -> None:
        super().__init__(disk, timeline, chance)  # type: ignore[arg-type]  # only its time is read
        self._timeline: Final = timeline
        self._is_awake = False

    def start(self, writer: Any) -> None:
        queue = writer._queue

        def queue_and_wake(*args: Any) -> None:
            queue(*args)
            self._wake()

        writer._queue = queue_and_wake
        self._writer = writer
        self._tick()

    def _read_after(self, delay_s: float) -> None:
        self._timeline.after(delay_s, self._read)

    def _tick(self) -> None:
        if self._writer:
            self._wake()
            self._timeline.after(IDLE_S, self._tick)

    def _wake(self) -> None:
        if not self._is_awake:
            self._is_awake = True
            self._timeline.after(self._chance.uniform(*OPERATION_S), self._work)

    def _work(self) -> None:
        self._is_awake = False
        writer = self._writer
        if writer is None or self._disk.hanging:
            return
        for _ in range(max(1, writer._tasks.qsize())):
            self._step(writer)
        if not writer._tasks.empty():
            self._wake()
