"""Sums the messages per second of topics and procedures over all nodes. `routing/traffic_meter.py` measures them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import attrs

from wampha.routing.cluster_queries import QueryResult, Question
from wampha.routing.router import Router
from wampha.routing.traffic_meter import PROCEDURES, TOPICS

_RATES_MAX: Final = 1000  # a node reports this many of its busiest topics, and as many procedures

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

        `kind` is TOPICS or PROCEDURES.
        """
        if self.by_kind is None or not (self.complete or row_id in self.by_kind[kind]):
            return None
        return round(self.by_kind[kind][row_id], 2)

    def added_to(self, kind: str, found: dict[str, Any]) -> dict[str, Any]:
        """Return a copy of the topic or procedure list `found`, with each row's messages per second as `per_s`."""
        rows = [{**row, "per_s": self.of(kind, row["id"])} for row in found[kind]]
        return {**found, kind: rows, "missing": list(dict.fromkeys((*found["missing"], *self.missing)))}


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
        return {kind: meter.busiest(kind, _RATES_MAX) for kind in (TOPICS, PROCEDURES)} if meter.measure() else None


def _summed(result: QueryResult) -> Rates:
    answers = list(result.answers.values())
    if not answers or None in answers:
        return Rates(None, missing=result.missing)
    by_kind = {kind: Counter[int]() for kind in (TOPICS, PROCEDURES)}
    for answer in answers:
        for kind, total in by_kind.items():
            total.update(answer.get(kind, {}))
    complete = all(len(rates) < _RATES_MAX for answer in answers for rates in answer.values())
    return Rates(by_kind, complete, result.missing)
