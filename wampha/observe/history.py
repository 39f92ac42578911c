"""The last ten minutes of what the status page plots, so that it does not begin when it is opened."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from wampha.names.workers import node_of
from wampha.observe.http import HttpRequest, Respond, Routes
from wampha.observe.shared_answers import SharedAnswers
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Cancellable, Clock

_EVERY_S: Final = 10
_SAMPLES_MAX: Final = 61  # ten minutes, some 10 kB
_COUNTERS: Final = ("events_delivered", "publications", "calls")


class HistoryOf(Question, frozen=True, tag="HistoryOf"):
    """What were your figures lately?"""


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """Figures of a node at one moment; the page makes rates of those that only grow."""

    at_ms: int  # since 1970; the same for all nodes' samples of that moment
    sessions: int
    behind: int  # entries of the log not yet applied everywhere
    busy_s: float  # that its reactor has worked since it began
    counters: tuple[int, int, int]  # `_COUNTERS`, since it began


class History:
    """Of one node, and by questions of all."""

    def __init__(
        self,
        *,
        status: Callable[[], Mapping[str, Any]],
        cluster_queries: ClusterQueries,
        shared_answers: SharedAnswers,
        clock: Clock,
    ) -> None:
        """`status` is what the node says of itself."""
        self._status: Final = status
        self._cluster_queries: Final = cluster_queries
        self._shared_answers: Final = shared_answers
        self._clock: Final = clock
        self._samples: Final[deque[Sample]] = deque(maxlen=_SAMPLES_MAX)
        self._timer: Cancellable | None = None
        cluster_queries.answer(HistoryOf, lambda _: list(self._samples), answers=list[Sample])

    def start(self) -> None:
        """Take samples from now on, at the same moments as the other nodes."""
        wait_s = _EVERY_S - self._clock.wall_ms() / 1000 % _EVERY_S
        if wait_s < 1:  # the two clocks differ a little, and this moment has its sample
            wait_s += _EVERY_S
        self._timer = self._clock.call_later(wait_s, self._sample)

    def stop(self) -> None:
        """Take no more."""
        if self._timer is not None:
            self._timer.cancel()

    def routes(self) -> Routes:
        """What can be asked."""
        return {"/history": {"GET": self._tell}}

    def _sample(self) -> None:
        status = self._status()
        counters = status["counters"]
        events, publications, calls = (counters.get(name, 0) for name in _COUNTERS)
        self._samples.append(
            Sample(
                at_ms=round(self._clock.wall_ms() / 1000 / _EVERY_S) * _EVERY_S * 1000,
                sessions=status["sessions"],
                behind=status["lag"] + status["barrier_lag"],
                busy_s=status["turns"]["total_s"],
                counters=(events, publications, calls),
            )
        )
        self.start()

    def _tell(self, _: HttpRequest, tell: Respond) -> None:
        self._shared_answers.ask("/history", self._ask, tell)

    def _ask(self, told: Callable[[dict[str, Any]], None]) -> None:
        self._cluster_queries.ask(HistoryOf(), partial(_tell_all, told))


def _tell_all(told: Callable[[dict[str, Any]], None], all_of: QueryResult) -> None:
    by_node: dict[str, dict[int, list[Sample]]] = {}  # those of its workers at each moment
    for owner, samples in all_of.answers.items():
        moments = by_node.setdefault(node_of(owner.name), {})
        for sample in samples:
            moments.setdefault(sample.at_ms, []).append(sample)
    told({"nodes": {node: [_one(moments[at]) for at in sorted(moments)] for node, moments in by_node.items()}})


def _one(samples: Sequence[Sample]) -> Sample:
    """What the workers of a node have told of one moment, as one."""
    if len(samples) == 1:
        return samples[0]
    events, publications, calls = (sum(sample.counters[place] for sample in samples) for place in range(3))
    return Sample(
        at_ms=samples[0].at_ms,
        sessions=sum(sample.sessions for sample in samples),
        behind=max(sample.behind for sample in samples),
        busy_s=sum(sample.busy_s for sample in samples) / len(samples),
        counters=(events, publications, calls),
    )
