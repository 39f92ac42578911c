"""Listen on a Unix socket without file access in the event loop, which a hanging disk would block.

The caller runs `bind_private` in a thread, and later removes the socket's file in a thread.
"""

from __future__ import annotations

import os
import socket
import tempfile
from typing import Any, Final

from twisted.internet import tcp, unix

_PATH_BYTES: Final = 90  # for a directory; systems allow 104 to 108 bytes, including the socket's name


def bind_private(path: str) -> socket.socket:
    """Return a listening Unix socket that only this user can connect to. Raises OSError, and may block."""
    made = socket.socket(socket.AF_UNIX)
    try:
        made.bind(path)
        os.chmod(path, 0o600)  # nothing can connect before `listen`
        made.listen(socket.SOMAXCONN)
        made.setblocking(False)
    except OSError:
        made.close()
        raise
    return made


class BoundPort(unix.Port):
    """A listening port on a socket from `bind_private`. Unlike Twisted's port, it never touches the socket's file."""

    def __init__(self, bound: socket.socket, factory: Any, reactor: Any) -> None:
        super().__init__(bound.getsockname(), factory, reactor=reactor)
        factory.doStart()
        self.socket = bound
        self.connected = True
        self.numberAccepts = 100
        self.fileno = bound.fileno  # type: ignore[method-assign]  # as Twisted does
        self.startReading()  # type: ignore[no-untyped-call]  # of Twisted

    def connectionLost(self, reason: Any) -> None:  # noqa: N802 - Twisted's name
        tcp.Port.connectionLost(self, reason)  # type: ignore[no-untyped-call]  # of Twisted


def private_directory(parent: str | None = None) -> str:
    """Create a directory that only this user can enter, and return its path. Raises OSError.

    Create it in `parent`, else the temporary directory, else /tmp: the first that is short enough for socket paths.
    """
    if parent is None or not _fits(parent):
        parent = tempfile.gettempdir()
    # The guard recognizes a directory by its leading slash, and components have another working directory.
    return os.path.abspath(tempfile.mkdtemp(prefix="wampha-", dir=parent if _fits(parent) else "/tmp"))


def _fits(parent: str) -> bool:
    return len(os.fsencode(os.path.abspath(parent))) <= _PATH_BYTES - len("/wampha-12345678")


def escaped(text: str) -> str:
    """Escape colons and backslashes for a Twisted endpoint description."""
    return text.replace("\\", "\\\\").replace(":", "\\:")
