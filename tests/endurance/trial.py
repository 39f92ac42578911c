"""The view of the driver's process: the cluster of a run, and the fault that is being injected."""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import HostNode
from tests.chaos.probes import Place
from tests.endurance.cluster import FeatureCluster
from tests.endurance.records import Fault, Recorder, Run
from tests.endurance.scenario import Step


class Phase(IntEnum):
    """The moments of a fault that `Feature.watch` can wait for."""

    BROKEN = 1  # the fault is in effect, and stays so until the workload yields again
    REMOVED = 2
    HEALED = 3
    JUDGED = 4  # the workloads that waited for the healing have ended


Watching = Generator[Phase]


@dataclass
class Stage:
    """A running cluster, and the methods that record figures and violations for one case."""

    cluster: FeatureCluster
    nemesis: Nemesis
    run: Run
    record: Recorder
    seed: int
    case: str = ""

    def times(self, name: str, *seconds: float) -> None:
        """Record durations. The report has their median and their worst."""
        self._measure("times", name, seconds, "s")

    def total(self, name: str, count: float) -> None:
        self._measure("total", name, [count])

    def none(self, name: str, count: float) -> None:
        """Record a count whose goal is zero."""
        self._measure("none", name, [count])

    def most(self, name: str, value: float, unit: str = "") -> None:
        self._measure("most", name, [value], unit)

    def least(self, name: str, value: float, unit: str = "") -> None:
        self._measure("least", name, [value], unit)

    def broken(self, *violations: str) -> None:
        for text in violations:
            self.record(self.case or "run", "error", detail=text)

    def _measure(self, how: str, name: str, values: Iterable[float], unit: str = "") -> None:
        self.record("operator", "measured", name, self.case, detail=[how, unit, list(values)])


class Trial(Stage):
    """One fault. A workload may change `nodes` and `places` before its first `yield`."""

    def __init__(self, stage: Stage, step: Step, number: int) -> None:
        super().__init__(**vars(stage) | {"case": step.case})
        self.step: Final = step
        self.fault: Final = Fault(number, step.kind, "", math.inf)
        self.chance: Final = random.Random(f"{self.seed} {number}")
        self._shuffled: Final = self.chance.sample(list(self.cluster), min(2, len(self.cluster.nodes)))
        self.nodes = self._find(step.at) or self._shuffled[:1]
        self.places: list[Place] = []  # if the fault hits a worker: that one, and then the others
        self.began = self.due = math.inf  # when it took effect, and when it is planned to end
        self.lifted = self.healed = math.inf  # when it was removed, and when the cluster was healthy again
        self.silenced = 0  # number of the node's workers that may be fenced
        self.watches: Final[dict[Watching, Phase | None]] = {}  # -> the phase that it waits for

    @property
    def node(self) -> HostNode:
        return self.nodes[0]

    @property
    def other(self) -> HostNode:
        """The other end of the link that the fault hits."""
        return next(node for node in (*self.nodes, *self._shuffled) if node is not self.node)

    @property
    def survivors(self) -> list[HostNode]:
        return self.cluster.others(*self.nodes)

    def reach(self, phase: Phase) -> None:
        """Continue the workloads that wait for this phase or an earlier one."""
        for watch in self.watches:
            while (awaited := self.watches[watch]) and awaited <= phase:
                self.watches[watch] = next(watch, None)

    def _find(self, roles: str) -> list[HostNode]:
        cluster, found = self.cluster, list[HostNode]()
        if roles == "all":
            return list(cluster)
        leader = cluster.leader() if "leader" in roles or "follower" in roles else None
        fits: dict[str, Callable[[HostNode], bool]] = {
            "leader": lambda node: node is leader,
            "follower": lambda node: node is not leader and node.name in cluster.voters,
            "observer": lambda node: node.name not in cluster.voters,
        }
        for role in roles.split():
            found.append(next(filter(fits[role], cluster.others(*found))) if role in fits else cluster[role])
        return found


def sleep_until(at: float) -> None:
    time.sleep(max(0.0, at - time.monotonic()))
