"""Identifies a node's machine, and finds a machine whose failure would stop the cluster."""

from __future__ import annotations

import hashlib
import os
import socket
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from wampha.base.problems import Problem
from wampha.base.status import ClusterReport, NodeStatus

VARIABLE: Final = "WAMPHA_MACHINE"  # not a setting: all nodes share one file
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


@cache
def own_machine() -> NodeStatus:
    """Return the name of this machine. Unless the operator has named it, also return an id.

    The id is the kernel's, because containers on one machine differ in host name, and cloned machines may not.
    """
    if name := os.environ.get(VARIABLE):
        return {"machine": name}
    identity = name = socket.gethostname()
    with suppress(OSError):
        identity = _BOOT_ID.read_text()
    return {"machine": name, "machine_id": hashlib.blake2b(identity.encode(), digest_size=8).hexdigest()}


def machine_with_majority(status: ClusterReport) -> Problem | None:
    """Describe the machine that runs a majority of several voters, or return None.

    If no node is known to run elsewhere, that is only a note, and only for a machine that the operator has named.
    """
    voters = status.get("voters", ())
    machines: dict[str, list[NodeStatus]] = {}  # id or name -> nodes
    for node in status["nodes"]:
        if "machine" in node:
            machines.setdefault(node.get("machine_id", node["machine"]), []).append(node)
    for nodes in machines.values():
        names = [node["name"] for node in nodes if node["name"] in voters]
        if len(names) > max(1, len(voters) // 2) and (len(machines) > 1 or "machine_id" not in nodes[0]):
            message = (
                f"the machine {nodes[0]['machine']} runs {len(names)} of {len(voters)} voters ({', '.join(names)}), so "
                "its failure stops the cluster; move voters to other machines, one at a time. On Kubernetes, uncordon "
                "or add a machine, and delete one of these pods"
            )
            return Problem("machine_has_majority" if len(machines) > 1 else "single_machine", message)
    return None
