"""A model of clusters that are larger than this machine can run, from what was measured on those that it can.

Every cost is a straight line over the number of nodes: a part that is always there, and a part for each node.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import linear_regression
from typing import Final

ASSUMPTIONS: Final = (
    "costs grow linearly with the number of nodes",
    "clients are spread evenly, and each node has its own core of this speed",
    "each session subscribes to one topic of its own",
    "the network is not a bottleneck",
)


@dataclass(frozen=True)
class Line:
    """A cost of `fixed`, and `each` for every node."""

    fixed: float
    each: float

    def at(self, nodes: int) -> float:
        """The cost with so many nodes."""
        return self.fixed + self.each * nodes


def line_through(costs: Mapping[int, float]) -> Line:
    """The line that fits best what was measured: number of nodes -> cost."""
    slope, intercept = linear_regression(list(costs), list(costs.values()))
    return Line(intercept, slope)


def error_at_the_end(costs: Mapping[int, float]) -> float:
    """How far the line through all but the largest cluster misses that one, as a part of what was measured there."""
    largest = max(costs)
    line = line_through({nodes: cost for nodes, cost in costs.items() if nodes != largest})
    return line.at(largest) / costs[largest] - 1


@dataclass(frozen=True)
class Parameters:
    """What was measured."""

    idle_mb: float  # a node without clients
    session_kib: float  # at the session's own node
    subscription_kib: float  # likewise
    foreign_kib: float  # a subscription at each other node
    busiest_us: Line  # CPU time of one SUBSCRIBE at the node that has most to do with it, the leader


def node_memory_gb(parameters: Parameters, nodes: int, sessions: int) -> float:
    """What each of the nodes holds."""
    own = sessions / nodes
    kib = own * (parameters.session_kib + parameters.subscription_kib) + (sessions - own) * parameters.foreign_kib
    return (parameters.idle_mb * 1e6 + kib * 1024) / 1e9


def subscriptions_per_s(parameters: Parameters, nodes: int) -> float:
    """How many subscriptions a second the whole cluster can take: as many as its busiest node."""
    return 1e6 / parameters.busiest_us.at(nodes)


def back_after_s(parameters: Parameters, nodes: int, sessions: int) -> float:
    """How long the clients of one dead node need at least to subscribe again elsewhere."""
    return sessions / nodes / subscriptions_per_s(parameters, nodes)


def is_enough(costs: Sequence[float]) -> bool:
    """Whether there are sizes enough for a line and a check of it."""
    return len(costs) >= 3
