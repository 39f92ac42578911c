"""Ranks the states of one problem, so that its entry in the status history keeps the gravest one."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import Any

from wampha.base.status import ClusterReport
from wampha.observe.status.quorum import is_refused, joining_nodes, lacks_majority, unreachable_nodes


class _Absence(IntEnum):
    JOINING = 0
    SILENT = 1
    REFUSED = 2
    DOWN = 3


def gravity(problem: Mapping[str, Any], status: ClusterReport) -> int:
    """Rank an entry of `cluster_problems(status)`. Higher is graver, but only among the states of the same problem."""
    kind = problem["kind"]
    if kind == "node_absent":
        return _absence(problem["node"], status).value
    if kind == "no_quorum" and lacks_majority(status):
        return len(unreachable_nodes(status).intersection(status["voters"]))
    if kind == "not_ready":  # its reason is the outage's cause while others are down, and later only a step of recovery
        return len(unreachable_nodes(status))
    if kind == "replication_lag":
        return next(node["lag"] for node in status["nodes"] if node["name"] == problem["node"])
    return 0


def _absence(name: str, status: ClusterReport) -> _Absence:
    if name in status.get("missing", ()):
        return _Absence.SILENT
    if name in joining_nodes(status):
        return _Absence.JOINING
    if is_refused(name, status):
        return _Absence.REFUSED
    return _Absence.DOWN
