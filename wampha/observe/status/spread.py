"""Finds a node that has nearly all clients, or nearly none."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from wampha.base.problems import Problem
from wampha.base.status import NodeStatus

_CONNECTIONS_MIN: Final = 50  # fewer are no load, and may share a node by chance
_UNEVEN_SHARE: Final = 0.8  # a rolling restart leaves about 63 % on one of three nodes
_EMPTY_SHARE: Final = 0.25  # of a node's even share; an operator may give a smaller node half of it on purpose
_EVEN_SHARE_MIN: Final = 20  # chance leaves a node with under a quarter of so many once in 50,000 times
_REBALANCE: Final = "run `wampha rebalance` to move connected clients"


def uneven_spread(nodes: Iterable[NodeStatus]) -> list[tuple[str, Problem]]:
    """Return the name of such a node and a note, if there is one."""
    sharing = [node for node in nodes if _shares_clients(node)]
    if len(sharing) <= 1:
        return []
    total = sum(map(_connections, sharing))
    return _crowded_node(sharing, total) or _nearly_empty_node(sharing, total)


def _crowded_node(nodes: Sequence[NodeStatus], total: int) -> list[tuple[str, Problem]]:
    fullest = max(nodes, key=_connections)
    count = _connections(fullest)
    if count < _CONNECTIONS_MIN or count <= _UNEVEN_SHARE * total:
        return []
    message = (
        f"has {count} of {total} client connections, so its failure hits nearly all clients; "
        f"pass `shuffle` to the client libraries, or use a load balancer; {_REBALANCE}"
    )
    return [(fullest["name"], Problem("clients_uneven", message))]


def _nearly_empty_node(nodes: Sequence[NodeStatus], total: int) -> list[tuple[str, Problem]]:
    """Compare the connections per worker, because `wampha rebalance` evens out processes."""
    with_room = [node for node in nodes if not _refuses_clients(node)]
    if total < _CONNECTIONS_MIN or not with_room:
        return []
    emptiest = min(with_room, key=lambda node: _connections(node) / _workers(node))
    count = _connections(emptiest)
    even_share = total * _workers(emptiest) / sum(map(_workers, nodes))
    if even_share < _EVEN_SHARE_MIN or count >= _EMPTY_SHARE * even_share:
        return []
    message = (
        f"has only {count} of {total} client connections, because connected clients stay on their nodes; "
        f"check that clients can reach it; {_REBALANCE}"
    )
    return [(emptiest["name"], Problem("node_nearly_empty", message))]


def _shares_clients(node: NodeStatus) -> bool:
    """Return True if the node is ready, and seems to be meant for the same clients as the others."""
    if not node.get("ready") or not node.get("has_listeners", True):
        return False
    if node.get("role") != "observer" or node.get("has_remote_clients"):
        return True
    # A sidecar has the voters' configuration, so only its clients distinguish it from an added observer.
    return not node["has_seen_local_client"]


def _refuses_clients(node: NodeStatus) -> bool:
    return bool(node.get("full")) or any(each["kind"] == "memory_full" for each in node.get("problems", ()))


def _connections(node: NodeStatus) -> int:
    return node.get("connections", 0)


def _workers(node: NodeStatus) -> int:
    return node.get("workers", 1)
