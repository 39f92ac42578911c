"""Start Python programs as forks of a process that has preloaded their imports, at a tenth of the cost.

The caller becomes their parent, as with `subprocess.Popen`. A fork cannot have a command prefix or its own interpreter
variables. Only a node may have its own PYTHONPATH, which gets its own server.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import warnings
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, Final

NODES: Final = 3  # number of fork servers, so that the nodes of a cluster have different hash seeds
_TWISTD: Final = (
    "twisted.internet.epollreactor",
    "twisted.scripts._twistd_unix",
    "twisted.scripts.twistd",
    "twisted.plugins.wampha_plugin",
    "twisted.plugins.autobahn_twistd",  # twistd imports all plugins, whichever one it runs
    "twisted.trial.itrial",
    "twisted.words.iwords",
    "wampha.tap",
)
_NODE: Final = "wampha.node.node"  # the first release does not have it
_CLIENTS: Final = ("autobahn.twisted.component", "twisted.internet.epollreactor", "xconn.async_client")
_COMMANDS: Final = (
    "twisted.internet.epollreactor",
    *(f"wampha.cli.{name}" for name in ("call", "pub", "register", "sub")),
)

_REQUEST_BYTES_MAX: Final = 1 << 20
_PR_SET_CHILD_SUBREAPER: Final = 36  # makes a process adopt its orphaned descendants
_CLONE_NEWNET: Final = 0x40000000
_NETWORK: Final = "/proc/thread-self/ns/net"
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# Servers run in this namespace. In a test's namespace they would end with that test.
_HOME: Final = os.open(_NETWORK, os.O_RDONLY)
_ONE_AT_A_TIME: Final = threading.Lock()


class Fork:
    """A child process; the methods are those of `subprocess.Popen`."""

    def __init__(self, pid: int) -> None:
        self.pid: Final = pid
        self.returncode: int | None = None
        self._end: Final = os.pidfd_open(pid)  # becomes readable when the process exits
        self._lock: Final = threading.Lock()

    def poll(self) -> int | None:
        """Return the exit status (negative for a signal), or None while it runs."""
        with self._lock:
            if self.returncode is None:
                ended, status = os.waitpid(self.pid, os.WNOHANG)
                if ended:
                    self.returncode = os.waitstatus_to_exitcode(status)
                    os.close(self._end)
            return self.returncode

    def wait(self, timeout: float) -> int:
        """Wait for the end; raises subprocess.TimeoutExpired."""
        if self.poll() is None:
            select.select([self._end], [], [], timeout)
        status = self.poll()
        if status is None:
            raise subprocess.TimeoutExpired(str(self.pid), timeout)
        return status

    def send_signal(self, number: int) -> None:
        """Send a signal, if it runs."""
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        """Send SIGTERM if the process is running."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL if the process is running."""
        self.send_signal(signal.SIGKILL)


def twistd(
    arguments: Sequence[str], folder: Path, log: int, environment: Mapping[str, str] | None = None, *, number: int = 0
) -> Fork:
    """Run `twistd` in `folder`, writing to the descriptor `log`. `number` selects the fork server."""
    command = [str(Path(sys.executable).with_name("twistd")), *arguments]
    path = (environment or os.environ).get("PYTHONPATH")
    is_ours = path == os.environ.get("PYTHONPATH")
    server = _server(number % NODES, (*_TWISTD, _NODE)) if is_ours else _server(0, _TWISTD, path=path)
    return _fork(server, command, folder, log, log, environment=environment)


def is_for_interpreter(variable: str) -> bool:
    """Return True if a node with this variable needs a new interpreter."""
    return variable.startswith(("PYTHON", "LD_")) and variable != "PYTHONPATH"


def wampha(
    arguments: Sequence[str], folder: Path, environment: Mapping[str, str], *, given: int, out: int, errors: int
) -> Fork:
    """Run the `wampha` command in `folder`, with the descriptor `given` as standard input."""
    command = [str(Path(sys.executable).with_name("wampha")), *arguments]
    server = _server(0, (*_TWISTD, _NODE)) if arguments[0] in ("run", "start") else _server(0, _COMMANDS, "")
    return _fork(server, command, folder, out, errors, given=given, environment=environment)


def run_client(command: Sequence[str], timeout_s: float) -> subprocess.CompletedProcess[str]:
    """Run a script that uses Autobahn on Twisted to its end."""
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as errors:
        process = _fork(_server(0, _CLIENTS), command, Path.cwd(), out.fileno(), errors.fileno())
        try:
            status = process.wait(timeout_s)
        except BaseException:
            process.kill()
            process.wait(timeout_s)
            raise
        out.seek(0)
        errors.seek(0)
        return subprocess.CompletedProcess(command, status, out.read(), errors.read())


def _fork(
    server: socket.socket,
    command: Sequence[str],
    folder: Path,
    out: int,
    errors: int,
    *,
    given: int | None = None,
    environment: Mapping[str, str] | None = None,
) -> Fork:
    """Run a Python script with its arguments on the network of this thread, and without a terminal."""
    request = {"command": list(command), "folder": str(folder), "environment": dict(environment or os.environ)}
    network = os.open(_NETWORK, os.O_RDONLY)
    try:
        with _ONE_AT_A_TIME:
            _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                descriptors = [out, errors, network] if given is None else [out, errors, network, given]
                socket.send_fds(server, [json.dumps(request).encode()], descriptors)
                return Fork(int(server.recv(32)))
            finally:
                _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
    finally:
        os.close(network)


@cache
def _server(
    _number: int, modules: Sequence[str], shown_warnings: str = "default", path: str | None = None
) -> socket.socket:
    """Connect to a new process that has imported `modules` and ends with this one. `path` is its PYTHONPATH."""
    variables = {"PYTHONUNBUFFERED": "1", "PYTHONWARNINGS": shown_warnings, **({"PYTHONPATH": path} if path else {})}
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(theirs.fileno()), str(_HOME), *modules],
            cwd=Path(__file__).parents[2],
            pass_fds=[theirs.fileno(), _HOME],
            stdin=subprocess.DEVNULL,
            start_new_session=True,
            env={**os.environ, **variables},
        )

    def end() -> None:
        ours.close()
        process.wait()

    atexit.register(end)
    return ours


# ---- code that runs in the servers and their forks


def _import(modules: Sequence[str]) -> None:
    """Import these modules but no reactor, whose descriptors cannot be shared between processes."""
    import txaio

    txaio.use_twisted()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # ignore warnings from libraries
        for module in modules:
            importlib.import_module(module)
    assert "twisted.internet.reactor" not in sys.modules


def _serve(requests: socket.socket) -> list[str]:
    """Fork for each request and answer with the new pid. In the fork, return the command."""
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 4)
        if not message:
            os._exit(0)  # an orderly exit would take a fifth of the time of the imports
        reading, writing = os.pipe()
        between = os.fork()
        if between == 0:
            child = os.fork()
            if child == 0:
                requests.close()
                os.close(reading)
                os.close(writing)
                return _become(json.loads(message), *descriptors)
            os.write(writing, str(child).encode())
            os._exit(0)
        os.waitpid(between, 0)  # the new process is now a child of the requester
        requests.send(os.read(reading, 32))
        for descriptor in (reading, writing, *descriptors):
            os.close(descriptor)


def _become(request: dict[str, Any], out: int, errors: int, network: int, given: int | None = None) -> list[str]:
    """Set up this fork like a newly started process, and return its command."""
    os.setsid()
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    _enter(network)
    os.dup2(out, 1)
    os.dup2(errors, 2)
    os.close(out)
    os.close(errors)
    if given is not None:
        os.dup2(given, 0)
        os.close(given)
    command: list[str] = request["command"]
    return command


def _enter(network: int) -> None:
    """Enter the given network namespace, unless this process is already in it."""
    if os.fstat(network).st_ino != os.stat(_NETWORK).st_ino and _LIBC.setns(network, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")
    os.close(network)


def main(descriptor: int, home: int, modules: Sequence[str]) -> None:
    """Serve fork requests until the caller is gone. Each fork runs its requested program."""
    _enter(home)
    gc.disable()
    _import(modules)
    gc.enable()
    gc.collect()
    gc.freeze()  # a collection in a fork would write to, and so copy, every page that it shares with this process
    sys.argv[:] = _serve(socket.socket(fileno=descriptor))
    sys.path.insert(0, str(Path(sys.argv[0]).parent))
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
