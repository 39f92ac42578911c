"""Ordinary calls beside one request that meets a bug of its application, with real client libraries."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final

from tests.endurance.bugs.application import Application, configure
from tests.endurance.bugs.cases import FAILED_CALLS, HARMS, LOST_BACKENDS, RUNS, Case, cases_of
from tests.endurance.bugs.incident import Incident
from tests.endurance.bugs.program import LIBRARIES
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.sharing.backends import EventLoop
from tests.endurance.sharing.careless import PASSED
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.endurance.watches.careless import wait_until_healthy


class ApplicationBugs(Feature):
    """Three backends on one library. Each step names one of the `cases`, which lasts for at least `seconds`."""

    def __init__(self, library: str, seconds: float) -> None:
        self.cases: Final = cases_of(library)
        self._library: Final = LIBRARIES[library]
        self._seconds: Final = seconds

    def prepare(self, cluster: FeatureCluster) -> None:
        configure(cluster)

    def attend(self, stage: Stage) -> Iterator[None]:
        wait_until_healthy(stage.cluster)
        self._application = Application(stage.cluster, self._library)
        with stage.cluster.clients.inside():
            self._loop = EventLoop()
        with contextlib.closing(self._loop):
            try:
                self._loop.run(self._application.start())
                yield
            finally:
                self._loop.run(self._application.stop())

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        case = self.cases[trial.case]
        incident = Incident(self._application, self._seconds)
        self._loop.run(incident.run(case.act))
        _judge(trial, case, incident)


def _judge(trial: Trial, case: Case, incident: Incident) -> None:
    """Record the figures. An admitted harm shows as a missed goal, and any other is a violation."""
    lines = incident.backend_lines
    figures = {
        "ordinary calls": incident.orders.total(),
        FAILED_CALLS: incident.orders.total() - incident.orders[PASSED],
        LOST_BACKENDS: lines["lost"] + lines["exit"],
        RUNS: lines["ran"],
        **incident.figures,
    }
    limits = dict.fromkeys(HARMS, 0.0) | dict(case.allowed)
    for name, count in figures.items():
        record = trial.none if name in HARMS else trial.total
        record(name, count)
        if name in limits and count > limits[name]:
            trial.broken(f"{name}: {count}, and the limit is {limits[name]:g}")
    trial.most("longest ordinary call", incident.longest_order_s, "s")
    for error in incident.orders.keys() - {PASSED}:
        trial.total(f"ordinary calls, {error}", incident.orders[error])
    for outcome, count in incident.outcomes.items():
        trial.total(f"the careless requests, {outcome}", count)
    if case.sees is not None and set(incident.outcomes) != {case.sees}:
        trial.broken(f"the careless user got {dict(incident.outcomes)} instead of {case.sees}")
