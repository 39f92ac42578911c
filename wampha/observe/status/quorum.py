"""Derives from the cluster status (`cluster_status.py`) which nodes are absent and whether there is a quorum."""

from __future__ import annotations

from wampha.base.status import ClusterReport


def absent_nodes(status: ClusterReport) -> list[str]:
    """Return the names that should have an entry in the cluster status, as voters or members, but have none."""
    reporting = {node["name"] for node in status["nodes"]}
    return sorted({*status.get("missing", ()), *status.get("voters", ())} - reporting)


def linked_nodes(status: ClusterReport) -> set[str]:
    """Return the nodes to which some node in the status has a working link. They are therefore running."""
    return {peer for node in status["nodes"] for peer, link in node.get("links", {}).items() if link.get("up")}


def unreachable_nodes(status: ClusterReport) -> set[str]:
    """Return the absent nodes to which no node in the status has a link."""
    return set(absent_nodes(status)) - linked_nodes(status)


def joining_nodes(status: ClusterReport) -> set[str]:
    """Return the voters that another node has a link to, but that are not members yet, and so were not queried."""
    return linked_nodes(status).intersection(absent_nodes(status)).difference(status.get("missing", ()))


def is_refused(name: str, status: ClusterReport) -> bool:
    """Return True if a node in the status reports that its link to the node `name` was refused."""
    return any(node.get("links", {}).get(name, {}).get("refusal") for node in status["nodes"])


def lacks_majority(status: ClusterReport) -> bool:
    """Return True if too many voters are unreachable for a quorum."""
    voters = status.get("voters", ())
    missing = unreachable_nodes(status).intersection(voters)
    return bool(voters) and len(missing) >= len(voters) - len(voters) // 2


def no_quorum_reason(status: ClusterReport) -> str | None:
    """Return a message if the status shows too many voters down for a quorum, or no leader. Otherwise None."""
    voters = status.get("voters", ())
    down = unreachable_nodes(status)
    missing = [voter for voter in voters if voter in down]
    if lacks_majority(status):
        count = f"{len(missing)} of {len(voters)} voters are missing"
        if all(node.get("needs_all_voters") for node in status["nodes"]):
            return f"{count}: a new cluster starts only when all run, and an existing one needs a majority"
        return f"{count}: the cluster has no quorum until a majority is back"
    if status.get("cluster") and not status.get("leader"):
        needed = f"; the election may need {' and '.join(missing)}" if missing else ""
        return f"no leader: the cluster cannot commit changes until one is elected{needed}"
    return None
