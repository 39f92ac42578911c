"""The differences between the supported systems: Linux, and macOS for development.

Windows must be able to import this module, so that it gets a message instead of a traceback.
"""

from __future__ import annotations

import os
import sys
from typing import Final

_IS_LINUX: Final = sys.platform == "linux"
_IS_MACOS: Final = sys.platform == "darwin"

CAN_RESERVE_PORTS: Final = _IS_LINUX  # two sockets with SO_REUSEADDR can bind one address, if only one listens
CAN_DIE_WITH_PARENT: Final = _IS_LINUX  # PR_SET_PDEATHSIG
SOCKET_PATH_BYTES_MAX: Final = 103 if _IS_MACOS else 107
# On macOS, Twisted uses `select`, which cannot watch higher descriptors (FD_SETSIZE).
DESCRIPTORS_MAX: Final = 1024 if _IS_MACOS else None
MORE_DESCRIPTORS_ADVICE: Final = (
    "use Linux for a higher limit on open files"
    if _IS_MACOS
    else "raise the limit on open files (ulimit -n, LimitNOFILE)"
)


def exit_on_windows() -> None:
    """Exit with advice on Windows. Call this before importing a module that only Unix has."""
    if sys.platform == "win32":
        sys.exit("wampha: the router and its commands do not run on Windows; use WSL 2 or Docker")


def sync_data(descriptor: int) -> None:
    """Write a file's content to its disk. macOS has only `fsync`, which may leave it in the disk's cache."""
    getattr(os, "fdatasync", os.fsync)(descriptor)


def comparable_name(name: str) -> str:
    """Return one spelling for all names of the same file. By default, macOS ignores case."""
    return name.casefold() if _IS_MACOS else name
