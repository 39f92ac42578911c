"""Keeps the last ten minutes of the dashboard's plots, so that they are not empty when the dashboard opens."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs
import msgspec

from wampha.names.workers import node_of
from wampha.observe.http import HttpRequest, Respond, Routes
from wampha.observe.shared_answers import SharedAnswers
from wampha.observe.status import StatusSource
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Cancellable, Clock

_INTERVAL_S: Final = 10
_SAMPLES_MAX: Final = 61  # ten minutes, about 10 kB
_COUNTERS: Final = ("events_delivered", "publications", "calls")


class HistoryOf(Question, frozen=True, tag="HistoryOf"):
    """Asks a node for the recent values that the dashboard plots."""


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """A node's plotted values at one time. Counters are running totals, from which the dashboard computes rates."""

    at_ms: int  # Unix time, rounded so that the samples of all nodes line up
    sessions: int
    behind: int  # log entries that not all nodes have applied yet
    busy_s: float  # total time that the event loop has been busy
    counters: tuple[int, int, int]  # totals of `_COUNTERS`


@attrs.define(eq=False, repr=False)
class History:
    """Samples this node's status, and serves the samples of all nodes at `/history`."""

    _node: StatusSource
    _cluster_queries: ClusterQueries
    _shared_answers: SharedAnswers
    _clock: Clock
    _samples: deque[Sample] = attrs.field(factory=lambda: deque(maxlen=_SAMPLES_MAX), init=False)
    _timer: Cancellable | None = attrs.field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._cluster_queries.answer(HistoryOf, lambda _: list(self._samples), answers=list[Sample])

    def start(self) -> None:
        """Start sampling every ten seconds, at the same wall-clock times as the other nodes."""
        wait_s = _INTERVAL_S - self._clock.wall_ms() / 1000 % _INTERVAL_S
        if wait_s < 1:  # the timer may fire slightly early by the wall clock; avoid a second sample for this time
            wait_s += _INTERVAL_S
        self._timer = self._clock.call_later(wait_s, self._sample)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def routes(self) -> Routes:
        return {"/history": {"GET": self._on_request}}

    def _sample(self) -> None:
        status = self._node.status()
        counters = status["counters"]
        events, publications, calls = (counters.get(name, 0) for name in _COUNTERS)
        self._samples.append(
            Sample(
                at_ms=round(self._clock.wall_ms() / 1000 / _INTERVAL_S) * _INTERVAL_S * 1000,
                sessions=status["sessions"],
                behind=status["lag"] + status["barrier_lag"],
                busy_s=status["turns"]["total_s"],
                counters=(events, publications, calls),
            )
        )
        self.start()

    def _on_request(self, _: HttpRequest, respond: Respond) -> None:
        self._shared_answers.ask("/history", self._query, respond)

    def _query(self, callback: Callable[[dict[str, Any]], None]) -> None:
        self._cluster_queries.ask(HistoryOf(), partial(_on_result, callback))


def _on_result(callback: Callable[[dict[str, Any]], None], result: QueryResult) -> None:
    by_node: dict[str, dict[int, list[Sample]]] = {}  # node -> time -> one sample per worker
    for owner, samples in result.answers.items():
        by_time = by_node.setdefault(node_of(owner.name), {})
        for sample in samples:
            by_time.setdefault(sample.at_ms, []).append(sample)
    callback({"nodes": {node: [_merge(by_time[at]) for at in sorted(by_time)] for node, by_time in by_node.items()}})


def _merge(samples: Sequence[Sample]) -> Sample:
    """Merge a node's workers' samples of one time: sum the counts, average `busy_s`, take the largest `behind`."""
    if len(samples) == 1:
        return samples[0]
    events, publications, calls = (sum(sample.counters[index] for sample in samples) for index in range(3))
    return Sample(
        at_ms=samples[0].at_ms,
        sessions=sum(sample.sessions for sample in samples),
        behind=max(sample.behind for sample in samples),
        busy_s=sum(sample.busy_s for sample in samples) / len(samples),
        counters=(events, publications, calls),
    )
