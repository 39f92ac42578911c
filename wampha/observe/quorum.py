"""Whether the cluster can decide anything, by what its nodes say (`cluster_status.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def absent_nodes(status: Mapping[str, Any]) -> list[str]:
    """Voters and other nodes that should be there and are not."""
    there = {node["name"] for node in status["nodes"]}
    return sorted({*status.get("missing", ()), *status.get("voters", ())} - there)


def _linked(status: Mapping[str, Any]) -> set[str]:
    """Who runs, since some node has a link to it."""
    return {peer for node in status["nodes"] for peer, link in node.get("links", {}).items() if link.get("up")}


def joining_nodes(status: Mapping[str, Any]) -> set[str]:
    """Those that are absent and run: they are no members, and so were not asked."""
    return _linked(status).intersection(absent_nodes(status)).difference(status.get("missing", ()))


def no_quorum_reason(status: Mapping[str, Any]) -> str | None:
    """A sentence that says why nothing can be decided; None if something can."""
    voters = status.get("voters", ())
    away = set(absent_nodes(status)) - _linked(status)
    missing = [voter for voter in voters if voter in away]
    if voters and len(missing) >= len(voters) - len(voters) // 2:
        return f"{len(missing)} of {len(voters)} voters are missing: nothing can be decided until a majority is back"
    if status.get("cluster") and not status.get("leader"):
        needed = f", for which {' and '.join(missing)} may have to be back" if missing else ""
        return f"nobody leads: nothing can be decided until somebody is elected{needed}"
    return None
