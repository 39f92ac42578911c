"""Receive a worker's status in the parent process, which acts as its service manager (`node/systemd.py`)."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Sequence
from typing import Any, Final, Protocol

from twisted.internet.interfaces import IReadDescriptor
from zope.interface import implementer

from wampha.base.clock import Clock, ThreadPool
from wampha.observe.logs.logs import Logs
from wampha.system.logger import Logger

SILENCE_S: Final = 30  # watchdog timeout for a worker, like WatchdogSec in the systemd unit
STARTING_S: Final = 300  # until its first message; a small CPU share or a cold disk makes a start slow
LOG_LEVELS: Final = "X_WAMPHA_LOG_LEVELS"  # an extension that only workers send
_MICROSECONDS: Final = 1_000_000
_TICK_S: Final = 1.0
_MESSAGE_BYTES_MAX: Final = 4096
_SESSIONS: Final = re.compile(r"(\w+) ([0-9]+) session\(s\)")  # of `Lifecycle.condition`


def merge_conditions(conditions: Sequence[str]) -> str | None:
    """Sum the sessions in lines like `serving 5 session(s)`. Return None if a line differs in form or first word."""
    found = [_SESSIONS.fullmatch(condition) for condition in conditions]
    stages = {each and each[1] for each in found}
    if len(stages) != 1 or None in stages:
        return None
    return f"{stages.pop()} {sum(int(each[2]) for each in found if each)} session(s)"


class Supervisor(Protocol):
    def on_silent(self) -> None:
        """Handle a worker that has been silent for SILENCE_S, or for STARTING_S before its first message."""

    def on_stopping(self, within_s: float) -> None:
        """Handle a worker's report that it is stopping and needs up to `within_s`."""


@implementer(IReadDescriptor)
class WorkerReports:
    """The socket that receives one worker's sd_notify messages. Twisted's datagram port would add its own log lines."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, path: str, supervisor: Supervisor, *, logs: Logs, clock: Clock, disk: ThreadPool) -> None:
        """`logs` is the parent's log. It adopts the log levels that an operator sets in the worker."""
        self._path: Final = path
        self._supervisor: Final = supervisor
        self._logs: Final = logs
        self._clock: Final = clock
        self._disk: Final = disk
        self._checking = False  # a thread checks that the socket's file exists
        self._reactor: Any = None
        self._socket: socket.socket
        self._ticks = 0  # since the last message; unlike clock time, ticks exclude pauses of this process
        self._running = False
        self.ready = False  # the current process has reported READY
        self.has_served = False  # this or an earlier process has
        self.heard = False  # the current process has sent a message, so its signal handlers are installed
        self.condition = "it is starting"

    def listen(self, reactor: Any) -> None:
        """Bind the socket, and start the timer that calls `Supervisor.on_silent` if the worker stops sending."""
        self._reactor = reactor
        self._socket = self._bind()
        reactor.addReader(self)
        self._tick()

    def _bind(self) -> socket.socket:
        made = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        made.setblocking(False)  # macOS has no SOCK_NONBLOCK
        made.bind(self._path)
        return made

    def _bind_if_deleted(self) -> socket.socket | None:
        """Bind and return a new socket if its file was deleted, as by a /tmp cleanup. Otherwise return None.

        Without the file, the worker cannot report, and the parent would consider it blocked. Runs in a thread.
        """
        if os.path.exists(self._path):
            return None
        self._ticks = 0
        try:
            os.makedirs(os.path.dirname(self._path), mode=0o700, exist_ok=True)
            return self._bind()
        except OSError:  # the next tick tries again
            return None

    def _on_checked(self, made: socket.socket | None) -> None:
        self._checking = False
        if made is None:
            return
        self._reactor.removeReader(self)
        self._socket.close()
        self._socket = made
        self._reactor.addReader(self)
        self._log.warn(
            "{path} was deleted; restart this node soon, because a restarted worker could not find the other workers",
            path=self._path,
        )

    def variables(self) -> dict[str, str]:
        """Return the environment variables that make the worker report to this socket."""
        return {"NOTIFY_SOCKET": self._path, "WATCHDOG_USEC": str(SILENCE_S * _MICROSECONDS)}

    def on_start(self) -> None:
        self.ready = False
        self.heard = False
        self.condition = "it is starting"
        self._ticks = 0
        self._running = True

    def on_exit(self) -> None:
        self.ready = False
        self.heard = False
        self._running = False
        self.condition = "it has exited"

    # ---- IReadDescriptor

    def fileno(self) -> int:
        return self._socket.fileno()

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        return "reports of a worker"

    def connectionLost(self, reason: object) -> None:  # noqa: N802 - Twisted's name
        self._socket.close()

    def doRead(self) -> None:  # noqa: N802 - Twisted's name
        """Read one sd_notify message, and apply its readiness, status line, log levels and stop timeout."""
        try:
            datagram = self._socket.recv(_MESSAGE_BYTES_MAX)
        except OSError:
            return
        self._ticks = 0
        self.heard = True
        for line in datagram.decode("utf-8", "replace").splitlines():
            key, _, value = line.partition("=")
            if key == "READY":
                self.ready = self.has_served = True
            elif key == "STATUS":
                self.condition = value
            elif key == LOG_LEVELS:
                self._logs.apply_level_overrides(value)
            elif key == "EXTEND_TIMEOUT_USEC":
                self._supervisor.on_stopping(int(value) / _MICROSECONDS)

    def _tick(self) -> None:
        if self._running and not self._checking:
            self._checking = True
            if not self._disk.run(self._bind_if_deleted, self._on_checked):
                self._checking = False
        self._ticks += 1
        if self._running and self._ticks > (SILENCE_S if self.heard else STARTING_S):
            self._ticks = 0
            self._supervisor.on_silent()
        self._clock.call_later(_TICK_S, self._tick)
