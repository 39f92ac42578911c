"""Signal and inspect Unix process groups."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path


def signal_group(group: int, number: int) -> bool:
    """Send a signal to a process group. Return False if no process got it."""
    try:
        os.killpg(group, number)
    except (ProcessLookupError, PermissionError):  # macOS raises the second for a group of zombies
        return False
    return True


def has_members(group: int) -> bool:
    """Return True if a process of the group runs."""
    if sys.platform != "linux":
        return signal_group(group, 0)
    # Linux also signals zombies, which a container may never reap.
    for process in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            state, _, its_group = Path(f"/proc/{process}/stat").read_bytes().rpartition(b")")[2].split()[:3]
            if int(its_group) == group and state != b"Z":
                return True
    return False
