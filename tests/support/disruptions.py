"""Read the closes, pauses and refusals that a node has counted."""

from __future__ import annotations

from wampha.base.disruptions import Share
from wampha.base.metrics import Counters


def disruption_counts(counters: Counters) -> dict[str, int]:
    return {tally.reason.kind: tally.total for tally in counters.problems.disruptions.fresh()}


def largest_share(counters: Counters, kind: str) -> Share:
    (tally,) = (each for each in counters.problems.disruptions.fresh() if each.reason.kind == kind)
    return tally.shares[0]
