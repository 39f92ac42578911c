"""Give a node a memory limit, as a container has."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from bench.rig.errors import BenchError
from tests.support.nodes import NodeProcess
from wampha.system import cgroups


@contextmanager
def memory_limit(node: NodeProcess, size: int, first: str = "true") -> Iterator[None]:
    """Let the node start in its own cgroup, without swap. The shell command `first` runs there before it."""
    is_v2 = (cgroups.GROUPS / "cgroup.controllers").exists()
    parent = cgroups.GROUPS if is_v2 else cgroups.directories(cgroups.GROUPS, cgroups.OWN, "memory")[0]
    group = parent / f"wampha-bench-{os.getpid()}-{node.name}"
    try:
        group.mkdir()
    except OSError as error:
        raise BenchError(f"Cannot create the cgroup {group}: {error.strerror}. Run this as root.") from None
    try:
        (group / ("memory.max" if is_v2 else "memory.limit_in_bytes")).write_text(str(size))
        with suppress(PermissionError):  # a kernel without swap lacks the file
            (group / ("memory.swap.max" if is_v2 else "memory.swappiness")).write_text("0")
        node.prefix[:0] = ["sh", "-c", f'echo $$ > "$0" && {first} && exec "$@"', str(group / "cgroup.procs")]
        yield
    finally:
        if node.running():
            node.kill()
        group.rmdir()
