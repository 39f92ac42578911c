"""Unix sockets that a program has left behind when it was killed: nobody can bind their paths."""

from __future__ import annotations

import contextlib
import os
import socket
import stat
from collections.abc import Iterable

from wampha.config.endpoints import bind_address


def remove_dead_sockets(endpoints: Iterable[str]) -> None:
    """Remove the socket at the path of each endpoint if nobody listens there; anything else stays."""
    for endpoint in endpoints:
        place = bind_address(endpoint)
        if place is not None and place.path is not None and _is_dead(place.path):
            with contextlib.suppress(OSError):  # then binding it says why
                os.unlink(place.path)


def _is_dead(path: str) -> bool:
    try:
        if not stat.S_ISSOCK(os.stat(path).st_mode):
            return False
        with socket.socket(socket.AF_UNIX) as client:
            client.setblocking(False)
            client.connect(path)
    except ConnectionRefusedError:
        return True
    except OSError:  # such as a queue that is full: somebody is there
        return False
    return False
