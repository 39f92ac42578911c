"""Name a node's workers: the processes that each serve some of its clients, and are each a cluster member.

The first worker has the node's name. Worker N is called `worker-N.NODE`, which is also valid in a certificate.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

VOTERS: Final = 3  # in a standalone node with workers; if it has only two, an extra process just votes
_PLACEHOLDER_ADDRESS: Final = re.compile(r"worker-[0-9]+:1")
_WORKER_NAME: Final = re.compile(r"worker-(?:[2-9]|[1-9][0-9])\.(.+)", re.DOTALL)


def processes(count: int, *, standalone: bool) -> int:
    """Return how many worker processes to start: `count`, but at least three if standalone, since three vote."""
    return max(count, VOTERS) if standalone else count


def worker_name(node: str, number: int) -> str:
    """Return the member name of a node's worker. Workers are numbered from 1."""
    return node if number == 1 else f"worker-{number}.{node}"


def worker_directory(number: int) -> str:
    """Return the name of the directory in `node.data_dir` with the journal of a standalone node's worker 2 or 3."""
    return f"worker-{number}"


def node_of(name: str) -> str:
    """Return the name of the node that a member belongs to. The member may be a worker or the node itself."""
    found = _WORKER_NAME.fullmatch(name)
    return found[1] if found else name


def number_of(name: str) -> int:
    """Return the worker number in a member name. The node's own name is worker 1."""
    return int(name.partition(".")[0].removeprefix("worker-")) if _WORKER_NAME.fullmatch(name) else 1


def socket_address(number: int) -> str:
    """Return the placeholder that worker `number` announces instead of `host:port` if it has no TCP port for peers.

    Only the other workers of its node can reach such a worker, through a Unix socket.
    """
    return f"worker-{number}:1"


def shown_address(address: str) -> str:
    """Return a member's address for display, or an empty string if it is a worker's placeholder address."""
    return "" if _PLACEHOLDER_ADDRESS.fullmatch(address) else address


def has_workers(names: Iterable[str]) -> bool:
    """Return True if any of these member names belongs to a node's second or later worker."""
    return any(node_of(name) != name for name in names)


def nodes_in(names: Iterable[str]) -> list[str]:
    """Return the names of the nodes that these members belong to, each once, in order of first appearance."""
    return list(dict.fromkeys(map(node_of, names)))
