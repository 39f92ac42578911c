"""Remove Unix socket files that a killed process left behind, because they block binding to their paths."""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from collections.abc import Iterable

from wampha.config.endpoints import bind_address


def remove_dead_sockets(endpoints: Iterable[str]) -> None:
    """Delete each endpoint's Unix socket file if no process listens on it. Leave other kinds of file alone."""
    for endpoint in endpoints:
        address = bind_address(endpoint)
        if address is not None and address.path is not None and _is_dead(address.path):
            with contextlib.suppress(OSError):  # the later bind reports the problem
                os.unlink(address.path)


def _is_dead(path: str) -> bool:
    try:
        if not stat.S_ISSOCK(os.stat(path).st_mode):
            return False
        with socket.socket(socket.AF_UNIX) as client:
            client.setblocking(False)
            client.connect(path)
    except ConnectionRefusedError:
        return True
    except OSError:  # for example a full backlog, which means that a process listens
        return False
    return False
