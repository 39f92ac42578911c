"""Sums the rates of topics and procedures over all nodes, and derives each procedure's failures and latency.

`routing/tracing/traffic_meter.py` measures them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import accumulate
from typing import Any, Final, NamedTuple

import attrs

from wampha.routing.queries.cluster_queries import QueryResult, Question
from wampha.routing.router import Router
from wampha.routing.tracing.traffic_meter import BUCKETS, DURATIONS_S, ENDED, FAILED, MICROSECONDS, PROCEDURES, TOPICS

_RATES_MAX: Final = 1000  # a node reports this many of its busiest topics, and as many procedures
_PERCENTILE: Final = 0.95
_NO_FIGURES: Final = dict.fromkeys(("failed_per_s", "failed_share", "mean_s", "p95_s"))

_ByKind = dict[str, dict[int, float]]  # kind -> subscription or registration id -> messages per second


class RatesOf(Question, frozen=True, tag="RatesOf"):
    """Asks a node for the messages per second of its busiest topics and procedures.

    Nodes measure only on request, so the answer is None until the node has measured for a second.
    """


class Rates(NamedTuple):
    """The cluster's publications per second by subscription id, and calls per second by registration id."""

    by_kind: dict[str, Counter[int]] | None  # None: not requested, or not measured yet
    complete: bool = True  # False: a row that is not listed may have traffic too
    missing: tuple[str, ...] = ()  # nodes whose clients are not counted

    def of(self, kind: str, row_id: int) -> float | None:
        """Return the messages per second of a subscription or registration id, or None if unknown.

        `kind` is TOPICS or PROCEDURES. A procedure without a callee has the id 0.
        """
        if self.by_kind is None or not row_id or not (self.complete or row_id in self.by_kind[kind]):
            return None
        return round(self.by_kind[kind][row_id], 2)

    def mean_s(self, row_id: int) -> float | None:
        """Return the mean duration of a procedure's calls, or None if none is known to have ended."""
        if self.by_kind is None or not (ended := self.by_kind[ENDED][row_id]):
            return None
        return round(self.by_kind[MICROSECONDS][row_id] / ended / 1e6, 6)

    def added_to(self, kind: str, found: dict[str, Any]) -> dict[str, Any]:
        """Return a copy of the topic or procedure list `found`, with each row's messages per second as `per_s`.

        Procedures also get the figures of their ended calls.
        """
        rows = [{**row, "per_s": self.of(kind, row["id"])} for row in found[kind]]
        if kind == PROCEDURES:
            rows = [row | self._call_figures(row["id"]) for row in rows]
        return {**found, kind: rows, "missing": list(dict.fromkeys((*found["missing"], *self.missing)))}

    def _call_figures(self, row_id: int) -> dict[str, float | None]:
        """Return a procedure's failures and durations. Each is None if it is unknown, or if no call has ended.

        `p95_s` is the limit of the histogram bucket that holds the 95th percentile. It is None beyond the last limit.
        """
        if self.by_kind is None or not (ended := self.by_kind[ENDED][row_id]):
            return {**_NO_FIGURES, "failed_per_s": self.of(FAILED, row_id)}
        within = zip(DURATIONS_S, accumulate(self.by_kind[bucket][row_id] for bucket in BUCKETS), strict=False)
        return {
            "failed_per_s": round(self.by_kind[FAILED][row_id], 2),
            "failed_share": round(self.by_kind[FAILED][row_id] / ended, 4),
            "mean_s": self.mean_s(row_id),
            "p95_s": next((bound for bound, calls in within if round(calls / ended, 9) >= _PERCENTILE), None),
        }


NO_RATES: Final = Rates(None)


@attrs.define(eq=False, repr=False)
class ClusterRates:
    """Collects the message rates of topics and procedures from all nodes, and reports this node's rates to them."""

    _router: Router

    def __attrs_post_init__(self) -> None:
        self._router.cluster_queries.answer(RatesOf, self._answer, answers=_ByKind | None)

    def ask(self, callback: Callable[[Rates], None]) -> None:
        """Call `callback` with the message rates summed over all nodes, at once or later.

        Raises Unavailable if too many queries are pending.
        """
        self._router.cluster_queries.ask(RatesOf(), lambda result: callback(_summed(result)))

    def _answer(self, _: RatesOf) -> _ByKind | None:
        meter = self._router.traffic_meter
        if not meter.measure():
            return None
        return {kind: meter.busiest(kind, _RATES_MAX) for kind in (TOPICS, PROCEDURES)} | meter.call_figures(_RATES_MAX)


def _summed(result: QueryResult) -> Rates:
    answers = list(result.answers.values())
    if not answers or None in answers:
        return Rates(None, missing=result.missing)
    by_kind = {kind: Counter[int]() for kind in (TOPICS, PROCEDURES, ENDED, FAILED, MICROSECONDS, *BUCKETS)}
    for answer in answers:
        for kind, total in by_kind.items():
            total.update(answer.get(kind, {}))
    complete = all(len(rates) < _RATES_MAX for answer in answers for rates in answer.values())
    return Rates(by_kind, complete, result.missing)
