"""Limit the memory of processes with a control group."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import pytest

_ROOT: Final = Path("/sys/fs/cgroup")
_EXIT_S: Final = 10.0  # for the children of a killed node


class MemoryGroup(NamedTuple):
    members: Path
    events: Path

    @property
    def prefix(self) -> list[str]:
        """The arguments that start the following command in this group."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.members)]

    def add(self, pid: int) -> None:
        """Move a process here. Only its further memory counts."""
        self.members.write_text(str(pid))

    def has_killed(self) -> bool:
        return "oom_kill 0" not in self.events.read_text().splitlines()


@contextmanager
def memory_group(limit: str) -> Iterator[MemoryGroup]:
    """Yield a new group without swap, with a limit such as "4M". Skip the test if this user cannot create one."""
    name = f"wampha-test-{os.getpid()}"
    if version_1 := re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text()):
        directory = _ROOT / "memory" / version_1[1] / name
        settings = {"memory.limit_in_bytes": limit, "memory.swappiness": "0", "memory.oom_control": "0"}
        events = directory / "memory.oom_control"
    else:
        directory = _ROOT / name
        settings = {"memory.max": limit, "memory.swap.max": "0"}
        events = directory / "memory.events"
    group = MemoryGroup(directory / "cgroup.procs", events)
    try:
        directory.mkdir()
        for file, value in settings.items():
            (directory / file).write_text(value)
    except OSError:
        pytest.skip("needs a writable cgroup with the memory controller")
    else:
        yield group
    finally:
        deadline = time.monotonic() + _EXIT_S
        with suppress(OSError):
            while group.members.read_text() and time.monotonic() < deadline:
                time.sleep(0.1)
            directory.rmdir()
