"""Read the limits of this process's Linux control group (cgroup), in version 1 or 2."""

from __future__ import annotations

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

GROUPS: Final = Path("/sys/fs/cgroup")
OWN: Final = Path("/proc/self/cgroup")
_MACHINE: Final = Path("/proc/meminfo")
_UNLIMITED: Final = 2**60  # version 1 shows a larger number in place of `max`


class Memory(NamedTuple):
    """A cgroup's memory limit, and the bytes left until the kernel kills or throttles. Page cache counts as free."""

    limit: int
    free: float


def directories(groups: Path, own: Path, controller: str = "") -> list[Path]:
    """Return the directories of this process's cgroup and of its ancestors. Name a `controller` for version 1.

    In a container, only the last may exist: it sees its own cgroup as the root.
    """
    lines = (line.split(":", 2) for line in read(own).splitlines())
    group = Path(*[line[-1].lstrip("/") for line in lines if line[1:] and controller in line[1].split(",")][:1])
    return [groups / controller / each for each in (group, *group.parents)]


def memory_limits(groups: Path = GROUPS, own: Path = OWN, machine: Path = _MACHINE) -> Iterator[Memory]:
    """Yield each memory limit that applies to this process. All processes below a limit share it."""
    for directory in directories(groups, own):
        if limit := min(filter(None, (number(read(directory / f"memory.{n}")) for n in ("max", "high"))), default=0):
            used = _table(directory / "memory.stat")
            swap_max = read(directory / "memory.swap.max")
            swap = int(swap_max) - number(read(directory / "memory.swap.current")) if swap_max.isdecimal() else math.inf
            swap = 0 if read(machine.parent / "sys/vm/swappiness") == "0" else swap
            yield _memory(limit, sum(used.get(key, 0) for key in ("anon", "shmem", "sock")), swap, machine)
    for directory in directories(groups, own, "memory"):
        used = _table(directory / "memory.stat")  # its limit includes those of parents that a container cannot see
        limit = used.get("hierarchical_memory_limit") or number(read(directory / "memory.limit_in_bytes"))
        if 0 < limit < _UNLIMITED:
            swap = used.get("hierarchical_memsw_limit", math.inf) - limit - used.get("total_swap", 0)
            swap = 0 if read(directory / "memory.swappiness") == "0" else swap
            yield _memory(limit, used.get("total_rss", 0) + used.get("total_shmem", 0), swap, machine)


def all_memory_limits() -> Iterator[Memory]:
    """Yield the limits of `memory_limits`, and the machine's own memory."""
    yield from memory_limits()
    if "MemAvailable:" in (kib := _table(_MACHINE)):
        yield Memory(kib["MemTotal:"] * 1024, (kib["MemAvailable:"] + kib.get("SwapFree:", 0)) * 1024)


def _memory(limit: int, used: int, swap_allowed: float, machine: Path) -> Memory:
    return Memory(limit, limit - used + max(0, min(swap_allowed, _table(machine).get("SwapFree:", 0) * 1024)))


def _table(file: Path) -> dict[str, int]:
    return {words[0]: number(words[1]) for words in map(str.split, read(file).splitlines()) if words[1:]}


def read(file: Path) -> str:
    try:
        return file.read_text().strip()
    except (OSError, ValueError):
        return ""


def number(text: str) -> int:
    """Parse a limit. Return 0, meaning unlimited, for `max`, -1 or an empty string."""
    return int(text) if text.isdecimal() else 0
