"""The admin socket: commands that change a running node, for who may open the file, and on no network.

POST /drain                      as SIGTERM: answered at once, then clients are sent away, and the process ends
POST /reload                     as SIGHUP; what has changed, what waits for a restart, or what is wrong, as JSON
POST /log-level?level=debug      until the process ends

What the monitoring port answers is answered here, too, and what `lists.py` and `kills.py` have.
"""

from __future__ import annotations

import os
import socket
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Protocol

from twisted.internet import defer
from twisted.logger import InvalidLogLevelError

from wampha.errors import StartError
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.observe.http import HttpRequest, Respond, Routes, Server, json, text
from wampha.sockets import cannot_listen
from wampha.twisted_internals import stop_listening

SOCKET: Final = "admin.sock"
LOOK_S: Final = 10.0  # between two looks whether our socket is still there
_PATIENCE_S: Final = 1.0  # for somebody to take our connection, when we see whether anybody listens
_ACCEPTED, _BAD_REQUEST, _CONFLICT = 202, 400, 409


class Level(Protocol):
    """What sets the level of the log (`logs.Logs`)."""

    def set(self, level: str) -> None:
        """Show lines of this level and above; raises InvalidLogLevelError."""


class Admin:
    """The socket of one process."""

    _log = Logger(namespace="wampha.admin")

    def __init__(
        self,
        *,
        folder: Path,
        routes: Routes,
        drain: Callable[[], None],
        reload: Callable[[], defer.Deferred[dict[str, Any]]],
        level: Level,
        counters: Counters,
        reactor: Any,
    ) -> None:
        """`reload` fires with what came of it, and whether it is `done`; `routes` are added to those of this file."""
        self.path: Final = folder / SOCKET
        self._drain: Final = drain
        self._reload: Final = reload
        self._level: Final = level
        self._reactor: Final = reactor
        own: Routes = {
            "/drain": {"POST": self._on_drain},
            "/reload": {"POST": self._on_reload},
            "/log-level": {"POST": self._on_log_level},
        }
        self._server: Final = Server({**routes, **own}, counters, reactor)
        self._port: Any = None
        self._next: Any = None  # look whether it is there
        self._stopped = False

    # ---- the socket

    def listen(self) -> None:
        """Make the socket, for this user only; raises StartError, with a sentence, if another process has it.

        One that a process has left behind is replaced.
        """
        self._make_way()
        self._try()
        mask = os.umask(0o177)  # else it would be everybody's for a moment
        try:
            self._port = self._reactor.listenUNIX(str(self.path), self._server, mode=0o600)
        finally:
            os.umask(mask)
        self._next = self._reactor.callLater(LOOK_S, self._look)

    def _look(self) -> None:
        """Whoever tidies up, or stops another service with the same folder, leaves a node that nobody can talk to."""
        if os.path.lexists(self.path):
            self._next = self._reactor.callLater(LOOK_S, self._look)
            return
        port, self._port = self._port, None
        (stop_listening(port) if port else defer.succeed(None)).addCallback(lambda _: self._listen_again())

    def _listen_again(self) -> None:
        if self._stopped:
            return
        try:
            self.path.parent.mkdir(mode=0o700, exist_ok=True)
            self.listen()
        except (OSError, StartError):  # as long as there is no room, or nobody may write
            self._next = self._reactor.callLater(LOOK_S, self._look)
        else:
            self._log.warn("{path} had been removed, and is there again", path=str(self.path))

    def _try(self) -> None:
        """What Twisted cannot bind it does not close."""
        with socket.socket(socket.AF_UNIX) as probe:
            try:
                probe.bind(str(self.path))
            except OSError as problem:
                raise StartError(f"node.run_dir: {cannot_listen(f'unix:{self.path}', problem)}") from None
        self.path.unlink()

    def _make_way(self) -> None:
        try:
            mode = self.path.lstat().st_mode
        except FileNotFoundError:
            return
        except OSError as problem:
            raise StartError(f"node.run_dir: {cannot_listen(f'unix:{self.path}', problem)}") from None
        if not stat.S_ISSOCK(mode):
            raise StartError(f"node.run_dir: {self.path} is in the way, and is no socket; remove it")
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(_PATIENCE_S)
            try:
                probe.connect(str(self.path))
            except (ConnectionRefusedError, FileNotFoundError):
                self.path.unlink(missing_ok=True)
            except OSError as problem:
                raise StartError(f"node.run_dir: {self.path} cannot be used: {problem}") from None
            else:
                raise StartError(
                    f"node.run_dir: another node listens on {self.path}; if it is this one, started twice, leave it or "
                    "stop it first, else give each node its own folder"
                )

    def stop(self) -> defer.Deferred[Any]:
        """Listen no longer, and remove the socket; fires when that is done."""
        self._stopped = True
        if self._next is not None and self._next.active():
            self._next.cancel()
        self._server.cut()
        port, self._port = self._port, None
        return stop_listening(port) if port else defer.succeed(None)

    # ---- what it does

    def _on_drain(self, _: HttpRequest, tell: Respond) -> None:
        self._log.info("told to drain")
        tell(text("This node sends its clients away and stops.", _ACCEPTED))
        self._reactor.callLater(0, self._drain)

    def _on_reload(self, _: HttpRequest, tell: Respond) -> None:
        self._reload().addCallback(lambda what: tell(json(what, 200 if what["done"] else _CONFLICT)))

    def _on_log_level(self, asked: HttpRequest, tell: Respond) -> None:
        level = asked.query.get("level", "")
        try:
            self._level.set(level)
        except InvalidLogLevelError:
            tell(text("The level should be debug, info, warn, error or critical.", _BAD_REQUEST))
        else:
            self._log.info("the log shows {least} and above from here on", least=level)
            tell(text(f"The log shows {level} and above."))
