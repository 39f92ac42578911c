"""Merges the statuses of a node's workers, and replaces their names in lists, so that operators see only nodes.

Each worker is a cluster member and reports separately (`wampha/names/workers.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from wampha.base.problems import Problem
from wampha.base.status import ClusterReport, LinkStatus, NodeStatus, TurnsStatus, gauge_summaries, merged
from wampha.names.workers import VOTERS, has_workers, node_of, nodes_in, worker_name
from wampha.observe.status.quorum import linked_nodes


def merge_cluster_status(found: ClusterReport) -> ClusterReport:
    """Return the cluster status with each node's workers merged into one entry.

    If all voters are workers of this node, the result describes a standalone node.
    """
    voters = found["voters"]
    local_name = found["node"]
    alone = has_workers(voters) and nodes_in(voters) == [node_of(local_name)]
    groups: dict[str, list[NodeStatus]] = {}
    for status in found["nodes"]:
        groups.setdefault(node_of(status["name"]), []).append(status)
    leader = found.get("leader")
    linked = linked_nodes(found)
    report: ClusterReport = {
        **found,
        "node": node_of(local_name),
        "leader": None if leader is None else node_of(leader),
        "missing": [name for name in nodes_in(found["missing"]) if name not in groups],
        "nodes": [
            node_status(name, groups[name], alone=alone, timed_out=found["missing"], linked=linked)
            for name in sorted(groups)
        ],
    }
    if alone:
        report["cluster"] = None
        report["voters"] = []
        report["leader"] = None
        report.pop("slow_nodes", None)
    return report


def node_status(
    name: str,
    statuses: Sequence[NodeStatus],
    *,
    alone: bool = False,
    timed_out: Collection[str] = (),
    linked: Collection[str] = (),
) -> NodeStatus:
    """Merge the statuses of a node's workers into the status of the node, by the rules in `NodeStatus`.

    `alone` is True for a standalone node, and `timed_out` names the members that did not answer. `linked` names
    the processes to which some member has a link.
    """
    by_name = {status["name"]: status for status in statuses}
    first = by_name.get(name, statuses[0])
    node = merged(NodeStatus, [first, *(status for status in statuses if status is not first)])
    node["name"] = name
    if alone:
        node["links"] = {}
        node["role"] = "single"
    else:
        node["links"] = _links(name, statuses)
    member_names = [member.partition("/")[0] for member in first.get("members", ())]
    node["nodes"] = len(nodes_in(member_names)) or first["nodes"]
    if config := first.get("config"):
        differing = {node_of(other): parts for other, parts in config["differing"].items() if node_of(other) != name}
        node["config"] = {**config, "differing": differing}
    if "gauges" in node:
        node["extensions"] = node["extensions"] | gauge_summaries(node["gauges"])
    count = first.get("workers", 1)
    if count == 1 and len(statuses) == 1:
        return node
    in_use = [status for status in statuses if status["connections"] or status is first]
    node["turns"] = merged(TurnsStatus, [status["turns"] for status in in_use])
    process_count = max(count, VOTERS) if alone else count  # a standalone node may have further ones that only vote
    absent = [number for number in range(1, process_count + 1) if worker_name(name, number) not in by_name]
    down = []
    for number in absent:
        cause = _absence(worker_name(name, number), timed_out, linked)
        down.append(Problem("worker_down", f"worker {number} {cause}", str(number)))
    _merge_problems(node, down, statuses)
    lacks_journal = alone and any(number <= VOTERS for number in absent)
    if lacks_journal and (storage := node.get("storage")):
        node["storage"] = {**storage, "erased": 0}  # that worker's files may have all deleted data
    lacks_worker = any(number <= count for number in absent)
    node["ready"] = not lacks_worker and all(status["ready"] for status in statuses)
    return node


def _merge_problems(node: NodeStatus, down: Sequence[Problem], statuses: Sequence[NodeStatus]) -> None:
    """Give the node the problems about its absent workers, and then those that the other workers report."""
    reasons = [problem.message for problem in down]
    problems = [problem._asdict() for problem in down]
    for status in statuses:
        reasons += status.get("reasons", ())
        problems += status.get("problems", ())
    node["reasons"] = list(dict.fromkeys(reasons))
    node["problems"] = problems


def _absence(worker: str, timed_out: Collection[str], linked: Collection[str]) -> str:
    """Explain why a worker has sent no status. One that still copies the tables has links, but is no member."""
    if worker in timed_out:
        return "did not answer in time"
    if worker in linked:
        return "is catching up; see its log"
    return "is not running"


def _links(name: str, statuses: Sequence[NodeStatus]) -> dict[str, LinkStatus]:
    """Merge the link statuses of node `name`'s workers into one entry for each other node."""
    found: dict[str, list[LinkStatus]] = {}
    for status in statuses:
        for peer, link in status["links"].items():
            found.setdefault(node_of(peer), []).append(link)
    return {node: merged(LinkStatus, found[node]) for node in sorted(found) if node != name}


def use_node_names(found: dict[str, Any]) -> dict[str, Any]:
    """Replace worker names with node names in a list of sessions, topics or procedures."""
    return {key: _renamed(key, value) for key, value in found.items()}


def _renamed(key: str, value: Any) -> Any:
    if key == "node":
        return node_of(value)
    if key in ("nodes", "missing"):
        return nodes_in(value)
    if isinstance(value, list):
        return [use_node_names(each) if isinstance(each, dict) else each for each in value]
    return value
