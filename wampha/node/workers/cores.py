"""Choose the number of workers for `node.workers: auto` from the available CPUs and memory."""

from __future__ import annotations

import math
import os
from pathlib import Path
from typing import Final

from wampha.config.schema import WORKERS_MAX

_GROUPS: Final = Path("/sys/fs/cgroup")
_OWN: Final = Path("/proc/self/cgroup")
_V2_PREFIX: Final = "0::/"  # precedes the process's cgroup path in `_OWN`
_BYTES_EACH: Final = 80 * 2**20  # memory of a worker with few clients, and of each extra process
_EXTRA_PROCESSES: Final = 2  # the parent and the spare process


def cores(groups: Path = _GROUPS, own: Path = _OWN) -> int:
    """Return how many workers fit into this process's CPU and memory limits, from 1 to WORKERS_MAX.

    `groups` is the cgroup root, version 1 or 2, and `own` is the file that names this process's cgroup. A container
    sees its own cgroup as the root.
    """
    count = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    for quota, period, memory in (*_v2_limits(groups, own), _v1_limits(groups)):
        if quota > 0 and period > 0:
            count = min(count, math.ceil(quota / period))
        if memory > 0:
            count = min(count, memory // _BYTES_EACH - _EXTRA_PROCESSES)
    return max(1, min(count, WORKERS_MAX))


def _v2_limits(groups: Path, own: Path) -> list[tuple[int, int, int]]:
    """Return the CPU quota, CPU period and memory limit of this process's cgroup and of each ancestor."""
    paths = [line.removeprefix(_V2_PREFIX) for line in _read(own).splitlines() if line.startswith(_V2_PREFIX)]
    group = Path(*paths)
    return [_limits_in(groups / each) for each in (group, *group.parents)]


def _limits_in(directory: Path) -> tuple[int, int, int]:
    quota, _, period = _read(directory / "cpu.max").partition(" ")
    return _number(quota), _number(period), _number(_read(directory / "memory.max"))


def _v1_limits(groups: Path) -> tuple[int, int, int]:
    cpu = groups / "cpu"
    return (
        _number(_read(cpu / "cpu.cfs_quota_us")),
        _number(_read(cpu / "cpu.cfs_period_us")),
        _number(_read(groups / "memory" / "memory.limit_in_bytes")),
    )


def _read(file: Path) -> str:
    try:
        return file.read_text().strip()
    except (OSError, ValueError):
        return ""


def _number(text: str) -> int:
    """Parse a limit. Return 0, meaning unlimited, for `max`, -1 or an empty string."""
    return int(text) if text.isdecimal() else 0
