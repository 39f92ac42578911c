"""Extrapolate from measured clusters to clusters that are too large for this machine.

Every cost is linear in the number of nodes: a fixed part plus a part per node.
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
    """A linear cost: `fixed`, plus `each` per node."""

    fixed: float
    each: float

    def at(self, nodes: int) -> float:
        """Return the cost for this number of nodes."""
        return self.fixed + self.each * nodes


def line_through(costs: Mapping[int, float]) -> Line:
    """Fit a line to the measurements, given as number of nodes -> cost."""
    slope, intercept = linear_regression(list(costs), list(costs.values()))
    return Line(intercept, slope)


def error_at_the_end(costs: Mapping[int, float]) -> float:
    """Fit a line without the largest cluster, and return its relative error for that cluster."""
    largest = max(costs)
    line = line_through({nodes: cost for nodes, cost in costs.items() if nodes != largest})
    return line.at(largest) / costs[largest] - 1


@dataclass(frozen=True)
class Parameters:
    """The measured inputs of the model."""

    idle_mb: float  # a node without clients
    session_kib: float  # a session, on its own node
    subscription_kib: float  # a subscription, on its own node
    foreign_kib: float  # a subscription, on each other node
    busiest_us: Line  # CPU time of one SUBSCRIBE on the busiest node, the leader


def node_memory_gb(parameters: Parameters, nodes: int, sessions: int) -> float:
    """Return the memory per node."""
    own = sessions / nodes
    kib = own * (parameters.session_kib + parameters.subscription_kib) + (sessions - own) * parameters.foreign_kib
    return (parameters.idle_mb * 1e6 + kib * 1024) / 1e9


def subscriptions_per_s(parameters: Parameters, nodes: int) -> float:
    """Return the cluster's maximum subscriptions per second, which its busiest node limits."""
    return 1e6 / parameters.busiest_us.at(nodes)


def back_after_s(parameters: Parameters, nodes: int, sessions: int) -> float:
    """Return the minimum time for a dead node's clients to resubscribe on other nodes."""
    return sessions / nodes / subscriptions_per_s(parameters, nodes)


def is_enough(costs: Sequence[float]) -> bool:
    """Return True if there are enough cluster sizes to fit a line and check it."""
    return len(costs) >= 3
