"""Give each component a private Unix socket, which logs it in with its configured identity.

Only the node's user can enter the sockets' directory. Each run of a component gets a new socket, so processes left from
an earlier run cannot connect.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

import attrs
from twisted.internet import defer

from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, LoginRequest, Method, RandomSource, Steps
from wampha.components.processes import ChildProcesses
from wampha.errors import SessionRefused
from wampha.routing.access.auth_procedures import COMPONENT
from wampha.transport.listeners import now

_PATH_BYTES: Final = 90  # for the directory; systems allow 104 to 108 bytes, including the socket's name


class Identity(ListenerAuth):
    """Logs in any client that asks for `realm` with one fixed identity, whichever authentication methods it offers."""

    resumes = False  # a detached session would hold registrations that the component's next run needs

    def __init__(self, *, realm: str, role: str, authid: str) -> None:
        super().__init__({})
        self._method: Final = _FixedLogin(realm, Grant(authid, role, COMPONENT, "static"))

    def choose(self, authmethods: Sequence[str] | None, recognised: bool = False) -> Method:
        return self._method


class _FixedLogin:
    def __init__(self, realm: str, grant: Grant) -> None:
        self._realm: Final = realm
        self._grant: Final = grant

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Admit the client without credentials if it asks for the component's realm. Otherwise raise SessionRefused."""
        if request.realm != self._realm:
            raise SessionRefused(
                "wamp.error.no_such_realm", f"This component may join {self._realm!r}, not {request.realm!r}."
            )
        return self._grant
        yield  # a generator, like all methods

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        """Return no credential digests to recheck. A change of identity restarts the component anyway."""
        return ()


class ListenerPort(Protocol):
    """The part of `transport.listener.Listener` that a component's socket needs."""

    def listen(self) -> defer.Deferred[Any]: ...

    def stop(self) -> defer.Deferred[Any]: ...

    def force_close(self) -> None: ...


class PrivateListeners(Protocol):
    def private(self, endpoint: str, listener_auth: ListenerAuth) -> ListenerPort:
        """Create a listener for a Twisted endpoint description, without binding it."""


@attrs.define(eq=False, repr=False)
class ComponentSockets:
    """Creates the sockets of a node's components, and their directory on first use."""

    _listeners: PrivateListeners
    _children: ChildProcesses
    _parent: str | None = None  # see `private_directory`
    _directory: Path | None = attrs.field(default=None, init=False)
    _count: int = attrs.field(default=0, init=False)

    def open(self, identity: Identity) -> ComponentSocket:
        """Listen on a new socket that logs clients in as `identity`. Raises OSError or StartError."""
        if self._directory is None or not os.path.isdir(self._directory):  # a cleanup job may have deleted it
            self._directory = Path(private_directory(self._parent))
            self._children.remove_on_exit(str(self._directory))
        self._count += 1
        path = self._directory / str(self._count)
        port = self._listeners.private(f"unix:{escaped(str(path))}:mode=600:lockfile=0", identity)
        now(port.listen())
        return ComponentSocket(str(path), port)

    def remove(self) -> None:
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)
            self._directory = None


@attrs.define(eq=False)
class ComponentSocket:
    """The Unix socket for one run of a component."""

    path: str
    _port: ListenerPort

    def close(self) -> None:
        """Stop listening, and abort the socket's connections."""
        self._port.stop()
        self._port.force_close()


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
