"""Choose the number of workers for `node.workers: auto` from the available CPUs and memory."""

from __future__ import annotations

import math
import os
from pathlib import Path
from typing import Final

from wampha.config.node import WORKERS_MAX
from wampha.system.cgroups import GROUPS, OWN, directories, number, read

BYTES_EACH: Final = 80 * 2**20  # memory of a worker with few clients, and of each extra process
_EXTRA_PROCESSES: Final = 2  # the parent and the spare process


def cores(groups: Path = GROUPS, own: Path = OWN, store_bytes: int = 0) -> int:
    """Return how many workers fit into this process's CPU and memory limits, from 1 to WORKERS_MAX.

    `groups` is the cgroup root, version 1 or 2, and `own` is the file that names this process's cgroup. A container
    sees its own cgroup as the root. Each worker needs `store_bytes` for its copy of the stored data.
    """
    count = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    for quota, period, memory in (*map(_limits_in, directories(groups, own)), _v1_limits(groups)):
        if quota > 0 and period > 0:
            count = min(count, math.ceil(quota / period))
        if memory > 0:
            count = min(count, (memory - _EXTRA_PROCESSES * BYTES_EACH) // (BYTES_EACH + store_bytes))
    return max(1, min(count, WORKERS_MAX))


def _limits_in(directory: Path) -> tuple[int, int, int]:
    quota, _, period = read(directory / "cpu.max").partition(" ")
    return number(quota), number(period), number(read(directory / "memory.max"))


def _v1_limits(groups: Path) -> tuple[int, int, int]:
    cpu = groups / "cpu"
    return (
        number(read(cpu / "cpu.cfs_quota_us")),
        number(read(cpu / "cpu.cfs_period_us")),
        number(read(groups / "memory" / "memory.limit_in_bytes")),
    )
