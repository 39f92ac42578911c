"""Add up the metrics of a node's workers. The first worker queries the others and reports the sum.

A counter must not fall when a worker exits, or jump when the first worker restarts. So the sum keeps the counts of
exited workers, and omits what other workers counted before this process started.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, cast

import msgspec

from wampha.admin.monitor import Monitor
from wampha.base.clock import Clock
from wampha.base.metrics import MEASURES, Counters, Distribution
from wampha.base.status import NodeStatus
from wampha.errors import Unavailable
from wampha.names.workers import node_of
from wampha.node.workers.plan import other_workers
from wampha.observe.job_metrics import QueueLoad
from wampha.observe.prometheus import Kind, Reading
from wampha.observe.status.workers import node_status
from wampha.routing.ports import Ledger
from wampha.routing.queries.cluster_queries import ClusterQueries, Question
from wampha.state.commands import Incarnation

_POLL_S: Final = 1.0  # between checks for new workers
_TOGETHER_S: Final = 10.0  # workers that start within this time count as started together
_Totals = Mapping[str, float]  # name -> value that only increases


class MetricsRequest(Question, frozen=True, tag="FiguresOf"):
    """A request for a worker's metrics."""


class WorkerMetrics(msgspec.Struct, frozen=True, array_like=True):
    status: dict[str, Any]  # decoding it as a `NodeStatus` would drop unknown fields
    sessions: list[tuple[str, str, str, int]]
    totals: dict[str, float]  # cumulative values
    calls: list[tuple[str, str, int, int]] = []
    job_loads: list[QueueLoad] = []


class NodeMetrics:
    """Answers requests for this worker's metrics, and in the first worker adds up those of all."""

    def __init__(
        self, *, ledger: Ledger, cluster_queries: ClusterQueries, monitor: Monitor, clock: Clock, standalone: bool
    ) -> None:
        self._standalone: Final = standalone
        self._clock: Final = clock
        self._started_at: Final = clock.now()
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._last: Final[dict[Incarnation, _Totals]] = {}  # each other worker's latest values
        self._baselines: Final[dict[Incarnation, _Totals]] = {}  # its baseline, excluded from the sum
        self._ended: Final[Any] = Counter()  # the contribution of exited workers

        def answer(_: MetricsRequest, reply: Callable[[WorkerMetrics], None]) -> None:
            monitor.read(lambda reading: reply(_worker_metrics(reading)))

        cluster_queries.answer_later(MetricsRequest, answer, answers=WorkerMetrics)

    def watch(self) -> None:
        """Every second, fetch the counters of the node's workers that this process has not seen yet.

        If such a worker started over 10 s before this process, the node's sum leaves out what it has counted until now.
        """
        self._clock.call_later(_POLL_S, self.watch)
        if new := [worker for worker in other_workers(self._ledger) if worker not in self._last]:
            self._ask(new, self._record)

    def _ask(self, workers: list[Incarnation], done: Callable[[Mapping[Incarnation, WorkerMetrics]], None]) -> None:
        if self._cluster_queries.stopped:  # worker 1 stays while the others drain, but gets no answers
            done({})
            return
        try:
            self._cluster_queries.ask(MetricsRequest(), lambda result: done(result.answers), nodes=workers)
        except Unavailable:  # too many requests are pending; use the last known values
            done({})

    def _record(self, answers: Mapping[Incarnation, WorkerMetrics]) -> None:
        for worker, figures in answers.items():
            if worker not in self._last:
                older = figures.status["uptime_s"] > self._clock.now() - self._started_at + _TOGETHER_S
                self._baselines[worker] = figures.totals if older else {}
            self._last[worker] = figures.totals

    def gather(self, reading: Reading, done: Callable[[Reading], None]) -> None:
        """Add the other workers' metrics to this process's `reading`, and pass the sum to `done`."""
        self._ask(other_workers(self._ledger), lambda answers: done(self._sum(reading, answers)))

    def _sum(self, reading: Reading, answers: Mapping[Incarnation, WorkerMetrics]) -> Reading:
        self._record(answers)
        for worker in [worker for worker in self._last if worker not in self._ledger.tables.up]:
            self._ended.update(_subtract(self._last.pop(worker), self._baselines.pop(worker)))
        total: Any = Counter(_totals(reading))
        total.update(self._ended)
        for worker, totals in self._last.items():
            total.update(_subtract(totals, self._baselines[worker]))
        sessions = Counter[Kind](reading.sessions)
        for figures in answers.values():
            sessions.update({(realm, transport, form): count for realm, transport, form, count in figures.sessions})
        statuses = [reading.status, *(cast("NodeStatus", figures.status) for figures in answers.values())]
        status = node_status(reading.status["name"], statuses, alone=self._standalone)
        calls = [*reading.calls, *(each for figures in answers.values() for each in figures.calls)]
        job_loads = [*reading.job_loads, *(each for figures in answers.values() for each in figures.job_loads)]
        return _reading(reading, status, sessions, total)._replace(
            calls=calls, stores=reading.stores, jobs=reading.jobs, job_loads=job_loads, sites=reading.sites
        )


def _subtract(totals: _Totals, baseline: _Totals) -> _Totals:
    return {name: value - baseline.get(name, 0) for name, value in totals.items()}


def _worker_metrics(reading: Reading) -> WorkerMetrics:
    sessions = [(*kind, count) for kind, count in reading.sessions.items()]
    status = {**reading.status, "counters": {}}
    return WorkerMetrics(status, sessions, _totals(reading), list(reading.calls), list(reading.job_loads))


# Cumulative values are flattened into one dict for adding: `counter/calls`, `call_duration_seconds/3`, ...

_LAG: Final = "reactor_lag"
_SUM: Final = "sum"


def _totals(reading: Reading) -> dict[str, float]:
    totals: dict[str, float] = {"cpu": reading.cpu_s}
    totals.update((f"counter/{name}", count) for name, count in reading.counters.values.items())
    for name, distribution in _distributions(reading):
        counts, total = distribution.reading()
        totals.update((f"{name}/{index}", count) for index, count in enumerate(counts))
        totals[f"{name}/{_SUM}"] = total
    for kind, by_label in reading.figures.items():
        totals.update((f"{kind}//{label}", count) for label, count in by_label.items())
    return totals


def _distributions(reading: Reading) -> Iterable[tuple[str, Distribution]]:
    return (*reading.counters.distributions.items(), (_LAG, reading.reactor_lag))


def _reading(own: Reading, status: NodeStatus, sessions: Mapping[Kind, int], total: _Totals) -> Reading:
    counters = Counters()
    counters.define(own.counters.extra)
    counters.extra_gauges.update(own.counters.extra_gauges)
    for name in counters.values:
        counters.values[name] = int(total[f"counter/{name}"])
    for name in MEASURES:
        _fill(counters.distributions[name], name, total)
    lag = Distribution(own.reactor_lag.bounds)
    _fill(lag, _LAG, total)
    figures: dict[str, dict[str, int]] = {kind: {} for kind in own.figures}
    for name, count in total.items():
        kind, found, label = name.partition("//")
        if found:
            figures[kind][label] = int(count)
    return Reading(
        status=status,
        counters=counters,
        reactor_lag=lag,
        round_trips={peer: each for peer, each in own.round_trips.items() if node_of(peer) == peer},
        sessions=sessions,
        figures=figures,
        cpu_s=total["cpu"],
    )


def _fill(distribution: Distribution, name: str, total: _Totals) -> None:
    distribution.counts[:] = [int(total[f"{name}/{index}"]) for index in range(len(distribution.counts))]
    distribution.sum = total[f"{name}/{_SUM}"]
