"""Where a component comes in: a Unix socket of its own, on which it is who its section says.

There is a new socket for each life of a component, in a folder that only the node's user can enter. So whoever connects
there is the component, and what is left of a former life finds no way in.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

from twisted.internet import defer

from wampha.auth.listener_methods import ListenerAuth, Method
from wampha.auth.steps import Grant, LoginRequest, RandomSource, Steps
from wampha.errors import SessionRefused
from wampha.routing.access.auth_procedures import COMPONENT
from wampha.transport.listeners import now

_PATH_BYTES: Final = 90  # of the folder: systems allow 104 to 108 with the socket's name


class Identity(ListenerAuth):
    """Lets in everybody, as one who is known already, by whatever method they offer."""

    resumes = False  # the next life of a component, here or elsewhere, needs what its session has

    def __init__(self, *, realm: str, role: str, authid: str) -> None:
        super().__init__({})
        self._method: Final = _Known(realm, Grant(authid, role, COMPONENT, "static"))

    def choose(self, authmethods: Sequence[str] | None, recognised: bool = False) -> Method:
        return self._method


class _Known:
    def __init__(self, realm: str, grant: Grant) -> None:
        self._realm: Final = realm
        self._grant: Final = grant

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Grant at once, in its realm only."""
        if claim.realm != self._realm:
            raise SessionRefused(
                "wamp.error.no_such_realm", f"This component may join {self._realm!r}, not {claim.realm!r}."
            )
        return self._grant
        yield  # a generator, like all methods

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Nobody asks: a component is started again when its section has changed."""
        return ()


class Door(Protocol):
    """`transport.listener.Listener`."""

    def listen(self) -> defer.Deferred[Any]: ...

    def stop(self) -> defer.Deferred[Any]: ...

    def cut(self) -> None: ...


Listen = Callable[[str, ListenerAuth], Door]  # Twisted endpoint, and who comes in there


class Sockets:
    """The folder of a node with the sockets of its components; it is there while there are some."""

    def __init__(self, listen: Listen, made: Callable[[str], None], place: str | None = None) -> None:
        """`made` is told of a new folder, which is to be removed when this process dies; `place`: `private_folder`."""
        self._listen: Final = listen
        self._made: Final = made
        self._place: Final = place
        self._folder: Path | None = None
        self._count = 0

    def open(self, identity: Identity) -> Entrance:
        """A new one; raises OSError or StartError."""
        if self._folder is None or not os.path.isdir(self._folder):  # somebody may have tidied up
            self._folder = Path(private_folder(self._place))
            self._made(str(self._folder))
        self._count += 1
        path = self._folder / str(self._count)
        door = self._listen(f"unix:{_escaped(path)}:mode=600:lockfile=0", identity)
        now(door.listen())
        return Entrance(str(path), door)

    def remove(self) -> None:
        """No component is left."""
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)
            self._folder = None


class Entrance:
    """One socket, for one life of a component."""

    def __init__(self, path: str, door: Door) -> None:
        self.path: Final = path
        self._door: Final = door

    def close(self) -> None:
        """Let nobody in any more, and nobody stay."""
        self._door.stop()
        self._door.cut()


def private_folder(place: str | None = None) -> str:
    """A new folder for this user only, in `place` or, if that is long, where temporary files are; raises OSError."""
    if place is None or not _fits(place):
        place = tempfile.gettempdir()
    # Absolute: the guard tells folders by their first octet, and components run somewhere else.
    return os.path.abspath(tempfile.mkdtemp(prefix="wampha-", dir=place if _fits(place) else "/tmp"))


def _fits(place: str) -> bool:
    return len(os.fsencode(os.path.abspath(place))) <= _PATH_BYTES - len("/wampha-12345678")


def _escaped(path: Path) -> str:
    """In a description of an endpoint, colons and backslashes mean something."""
    return str(path).replace("\\", "\\\\").replace(":", "\\:")
