"""Recognizes the problems that belong to a planned stop of a node, as in a rolling restart.

They still fail `wampha status`, because scripts wait for it before they stop the next node. But the dashboard and the
history show them as one planned event.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from wampha.base.clock import Clock
from wampha.base.node_stages import Stage
from wampha.base.problems import Problem
from wampha.base.status import ClusterReport
from wampha.names.workers import node_of
from wampha.observe.status.quorum import no_quorum_reason

PLANNED_STOP: Final = "planned_stop"  # the kind of a `PastProblem` that is no fault, but a node's clean stop
RETURN_S: Final = 120.0  # a node that is not ready this long after its stop is a problem
STOPPING: Final = (Stage.DRAINING.value, Stage.LEAVING.value)
_STATUS_AGE_S: Final = 2.0  # a status can be this old, and so show a node as it was before its stop
_LINK_KINDS: Final = frozenset({"link_down", "link_detour"})  # their subject is the other node
EFFECTS_OF_A_STOP: Final = _LINK_KINDS | {"node_absent", "not_ready", "worker_down", "replication_lag"}


class PlannedStops:
    """The nodes that have left the cluster cleanly, and have not been ready since."""

    def __init__(self, clock: Clock) -> None:
        self._stopped_at: Final[dict[str, float]] = {}  # node -> its first stop, so that repeated ones extend nothing
        self._clock: Final = clock

    def on_gone(self, member: str, reason: str) -> None:
        """Begin a planned stop, or end it after a crash. Called when a member has left or died."""
        if reason != "left":
            self._stopped_at.pop(node_of(member), None)
        elif member == node_of(member):  # a further worker can stop without its node
            self._stopped_at.setdefault(member, self._clock.now())

    def update(self, status: ClusterReport) -> None:
        """Forget the nodes that are ready again, and those that the cluster no longer expects."""
        ready = {node["name"] for node in status["nodes"] if node.get("ready")}
        expected = {*status.get("voters", ()), *(node["name"] for node in status["nodes"])}
        for name, stopped_at in list(self._stopped_at.items()):
            age_s = self._clock.now() - stopped_at
            is_back = name in ready and age_s > _STATUS_AGE_S
            is_removed = name not in expected and age_s > RETURN_S
            if is_back or is_removed:
                del self._stopped_at[name]

    def recent(self) -> list[str]:
        """Return the nodes whose time to return is not over yet."""
        since = self._clock.now() - RETURN_S
        return sorted(name for name, stopped_at in self._stopped_at.items() if stopped_at > since)


def nodes_in_planned_stop(status: ClusterReport) -> set[str]:
    """Return the nodes that are stopping or have just stopped. No stop counts as planned if the cluster cannot work."""
    if no_quorum_reason(status):
        return set()
    stopping = (node["name"] for node in status["nodes"] if node.get("stage") in STOPPING)
    return {*stopping, *status.get("stopped", ())}


def stop_mark(node: str | None, problem: Problem, stopped: Collection[str]) -> Mapping[str, Any]:
    """Return the further key for a problem of `node` that the stop of a node in `stopped` explains, or no key."""
    if problem.kind in EFFECTS_OF_A_STOP and node in stopped:
        return {"planned_stop": node}
    if problem.kind in _LINK_KINDS and node_of(problem.subject) in stopped:
        return {"planned_stop": node_of(problem.subject)}
    return {}
