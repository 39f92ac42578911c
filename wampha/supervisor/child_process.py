"""Launch child processes, and run the guard process that kills them if the node dies."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol

from twisted.internet import defer
from twisted.internet.error import ProcessDone
from twisted.internet.protocol import ProcessProtocol
from twisted.python.failure import Failure

from wampha.base.clock import Cancellable, Clock
from wampha.supervisor.guard import HEARTBEAT_TIMEOUT_S
from wampha.supervisor.launch import OPEN_FILES, SEARCH_PATH
from wampha.supervisor.output import Output
from wampha.system.logger import Logger
from wampha.transport.connection_limits import INITIAL_DESCRIPTORS

SUCCESS: Final = "exited successfully"
_PIPES_TIMEOUT_S: Final = 0.5  # the longest wait for pipes that a descendant outside the process group holds open
_GUARD_RESTART_S: Final = 0.5
_HEARTBEAT_S: Final = 0.5  # between heartbeats to the guard
_HEARTBEATS_MIN: Final = 5  # within `Lease.grace_s`
_POLL_S: Final = 0.02  # without a lease; an overloaded node may hold the next one only briefly

_DIRECTORY: Final = Path(__file__).parent
# Isolated and without `site`, Python ignores the PYTHONPATH meant for the command, and starts three times faster.
_PYTHON: Final = (sys.executable, "-I", "-S")
_SYSTEMD_VARIABLES: Final = (
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "LISTEN_FDS",
    "LISTEN_PID",
    "LISTEN_FDNAMES",
)


# Changes to the node's environment for a child. None removes a variable.
Variables = Mapping[str, str | None]
# Lets a child keep the node's raised limit on open files. Programs that run in our own reactor never use `select`.
ALL_OPEN_FILES: Final[Variables] = {OPEN_FILES: None}


def hidden_variables(inherited: Collection[str] | None) -> Variables:
    """Return environment changes that hide the node's variables from a child, except those named in `inherited`.

    Each hidden name maps to None. If `inherited` itself is None, the child inherits everything.
    """
    return {} if inherited is None else dict.fromkeys(os.environ.keys() - set(inherited))


def python_command(module: str) -> tuple[str, ...]:
    """Return the command line that runs `module` with this Python interpreter.

    It keeps the current directory off `sys.path`, where its files could shadow standard modules. The exception is a
    source checkout, since wampha may be importable only from there.
    """
    try:
        is_checkout = os.path.samefile(_DIRECTORY.parents[1], os.curdir)
    except OSError:  # the current directory was deleted
        is_checkout = False
    return (sys.executable, *(() if is_checkout else ("-P",)), "-m", module)


class Lease(Protocol):
    @property
    def serving(self) -> bool:
        """Return True while this node serves. Meanwhile, no other node may take over its `run: one` components."""

    @property
    def grace_s(self) -> float:
        """Return the time for which those components may keep running after this node has stopped serving."""


class Launcher:
    """Starts child processes that are killed when the current process dies."""

    def __init__(self, reactor: Any, clock: Clock, lease: Lease | None, files: Sequence[int] = ()) -> None:
        """All children inherit the file descriptors in `files`."""
        self._reactor: Final = reactor
        self._clock: Final = clock
        self._files: Final[Mapping[int, str | int]] = {0: "w", 1: "r", 2: "r", **{file: file for file in files}}
        self.guard: Final = Guard(reactor, clock, lease)

    def launch(self, command: Sequence[str], directory: str, environment: Variables) -> ProcessRun:
        """Run a command in the node's environment, modified by `environment`. Raises OSError."""
        own = {key: value for key, value in os.environ.items() if key not in _SYSTEMD_VARIABLES}
        own[OPEN_FILES] = str(INITIAL_DESCRIPTORS)
        variables = {key: value for key, value in {**own, **environment}.items() if value is not None}
        if "PATH" in own and "PATH" not in variables:
            variables[SEARCH_PATH] = own["PATH"]
        run = ProcessRun(self._clock, self.guard)
        self._reactor.spawnProcess(
            run,
            _PYTHON[0],
            [*_PYTHON, str(_DIRECTORY / "launch.py"), str(os.getpid()), directory, *command],
            env=variables,
            childFDs=self._files,
            # Don't pass `path`: Twisted would then fork, which is slow for a large node.
        )
        return run


class ProcessRun(ProcessProtocol):
    """A single run of a child process, from start to exit."""

    transport: Any

    def __init__(self, clock: Clock, guard: Guard) -> None:
        self._clock: Final = clock
        self._guard: Final = guard
        self._output: Output | None = None
        self._on_exit: Callable[[str], None] = lambda how: None
        self._resume_timer: Cancellable | None = None
        self._close_timer: Cancellable | None = None
        self.pid = 0

    def make_exclusive(self) -> None:
        self._guard.mark_exclusive(self.pid)

    def begin(self, stdin: str, output: Output, on_exit: Callable[[str], None], *, exclusive: bool) -> None:
        """Write `stdin` to the process and close its input. On exit, call `on_exit` with a description of the exit.

        `output` gets what the process prints. An `exclusive` process may run on only one node. The guard process kills
        it once this node has not served for `Lease.grace_s`.
        """
        if exclusive:
            self.make_exclusive()
        self._output = output
        self._on_exit = on_exit
        if stdin:
            self.transport.write(stdin.encode())
        self.transport.closeStdin()

    def keep_as_spare(self, on_lost: Callable[[], None]) -> None:
        """Leave the process waiting for input, for a fast start later. Call `on_lost` if it exits before `begin`."""
        self._on_exit = lambda how: on_lost()

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.pid = self.transport.pid
        self._guard.add(self.pid)

    def childDataReceived(self, childFD: int, data: bytes) -> None:  # noqa: N802, N803 - Twisted's names
        if self._output is not None:
            self._output.add(childFD, data, self._pause)

    def signal(self, number: int) -> None:
        """Send a signal to the process. SIGTERM and SIGKILL go to its whole process group.

        Other signals must not: a component that a worker is just starting is still in the worker's group, and the
        SIGHUP for a reload would kill it.
        """
        if number in (signal.SIGTERM, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, number)
                return
        with contextlib.suppress(ProcessLookupError, PermissionError):  # it has not created its group yet
            os.kill(self.pid, number)

    def processExited(self, reason: Failure) -> None:  # noqa: N802 - Twisted's name
        """Kill the exited process's remaining descendants (its group), which could interfere with the next run."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)
        self._close_timer = self._clock.call_later(_PIPES_TIMEOUT_S, self.transport.loseConnection)

    def processEnded(self, reason: Failure) -> None:  # noqa: N802 - Twisted's name
        for timer in (self._close_timer, self._resume_timer):
            if timer is not None:
                timer.cancel()
        self._guard.remove(self.pid)
        if self._output is not None:
            self._output.end()
        self._on_exit(_describe_exit(reason))

    def _pause(self, seconds: float) -> None:
        """Stop reading the process's output for a while. The process blocks once its pipe is full."""
        if self._resume_timer is None:
            self.transport.pauseProducing()
            self._resume_timer = self._clock.call_later(seconds, self._resume)

    def _resume(self) -> None:
        self._resume_timer = None
        self.transport.resumeProducing()


def _describe_exit(reason: Failure) -> str:
    end: Any = reason.value
    if isinstance(end, ProcessDone):
        return SUCCESS
    number = end.signal
    if number is None:
        return f"ended with status {end.exitCode}"
    names = {each.value: each.name for each in signal.Signals}  # most real-time signals have none
    return f"was ended by {names.get(number, f'signal {number}')}"


class Guard(ProcessProtocol):
    """The pipe to the process that kills the children if the node dies (`guard.py`). It starts with the first child."""

    transport: Any

    _log = Logger(namespace="wampha.components")

    def __init__(self, reactor: Any, clock: Clock, lease: Lease | None) -> None:
        self._reactor: Final = reactor
        self._clock: Final = clock
        self._lease: Final = lease
        self._groups: Final[set[int]] = set()
        self._exclusive: Final[set[int]] = set()
        self._heartbeat: Cancellable | None = None
        self._directories: Final[list[str]] = []
        self._running = False
        self._ended: defer.Deferred[None] | None = None  # set by `stop`; fires when the guard has exited

    def remove_on_exit(self, directory: str) -> None:
        """Have the guard delete a directory when this process exits."""
        self._directories.append(directory)
        if self._running:
            self._send(directory)

    def add(self, group: int) -> None:
        """Have the guard kill a process group when this process exits."""
        self._groups.add(group)
        if self._running:
            self._send(f"+{group}")
        else:
            self._spawn()

    def mark_exclusive(self, group: int) -> None:
        """Have the guard process kill a process group as soon as this node has not served for `Lease.grace_s`.

        If this node is silent, the group is gone before another node starts the same `run: one` component.
        """
        self._exclusive.add(group)
        if self._running:
            self._send_exclusive(group)
        if self._heartbeat is None:
            self._send_heartbeat()

    @property
    def _grace_s(self) -> float:
        return self._lease.grace_s if self._lease else HEARTBEAT_TIMEOUT_S

    def _send_exclusive(self, group: int) -> None:
        self._send(f"={self._grace_s}")  # it can change when a standalone node creates a cluster
        self._send(f"!{group}")

    def _send_heartbeat(self) -> None:
        self._heartbeat = None
        if self._exclusive and self._ended is None:
            is_serving = self._lease is None or self._lease.serving
            interval_s = min(_HEARTBEAT_S, self._grace_s / _HEARTBEATS_MIN)
            self._heartbeat = self._clock.call_later(interval_s if is_serving else _POLL_S, self._send_heartbeat)
            if self._running and is_serving:
                self._send("")

    def remove(self, group: int) -> None:
        """Make the guard process forget a process group that has exited, so that it never kills that group id."""
        self._groups.discard(group)
        self._exclusive.discard(group)
        if self._running:
            self._send(f"-{group}")

    def stop(self) -> defer.Deferred[None]:
        """Stop the guard process, which first kills the remaining process groups and deletes its directories.

        The Deferred fires when the guard has exited.
        """
        gone: defer.Deferred[None] = defer.Deferred()
        if self._running:
            self._ended = gone
            self.transport.closeStdin()
        else:
            gone.callback(None)
        return gone

    def _spawn(self) -> None:
        command = [*_PYTHON, str(_DIRECTORY / "guard.py")]
        try:
            # The guard prints only if it is broken; that output goes to the node's stderr.
            self._reactor.spawnProcess(self, command[0], command, env=None, childFDs={0: "w", 1: 2, 2: 2})
        except OSError as error:
            self._log.warn(
                "cannot start the guard process, so child processes may outlive this node: {error}", error=error
            )
            return
        self._running = True
        for group in self._groups:
            self._send(f"+{group}")
        for group in self._exclusive:
            self._send_exclusive(group)
        for directory in self._directories:
            self._send(directory)

    def _send(self, line: str) -> None:
        self.transport.write(f"{line}\n".encode())

    def processEnded(self, reason: Failure) -> None:  # noqa: N802 - Twisted's name
        self._running = False
        if self._ended is not None:
            ended = self._ended
            self._ended = None
            ended.callback(None)
        else:
            self._log.warn(
                "the process that cleans up after components has exited: {reason}", reason=reason.getErrorMessage()
            )
            self._clock.call_later(_GUARD_RESTART_S, self._restart)

    def _restart(self) -> None:
        if self._groups and not self._running:
            self._spawn()
