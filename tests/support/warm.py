"""Start Python programs as forks of a process that has preloaded their imports, at a tenth of the cost.

The caller becomes their parent, as with `subprocess.Popen`. A fork cannot have a command prefix or its own interpreter
variables. Only a node may have its own PYTHONPATH, which gets its own server.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import importlib.util
import io
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
import time
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, AnyStr, Final

NODES: Final = 2  # number of fork servers, so that every cluster has nodes with different hash seeds
SHOWN_WARNINGS: Final = "default,ignore:'asyncio.iscoroutinefunction' is deprecated:DeprecationWarning:txaio.tx"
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
# A node imports these only when it starts, or when its configuration needs them.
_NODE: Final = (
    *_TWISTD,
    *("wampha.node", "wampha.node.node", "wampha.node.runner", "wampha.node.workers.service"),
    *("wampha.extensions.components.components", "wampha.extensions.web.server"),
    *("wampha.config.crossbar.load", "wampha.cli.launch.start"),
    *("wampha.links.resolver", "wampha.cli.launch.run", "twisted.cred.strcred", "encodings.idna"),
)
TWISTED_CLIENTS: Final = ("autobahn.twisted.component", "twisted.internet.epollreactor", "xconn.async_client")
ASYNCIO_CLIENTS: Final = ("autobahn.asyncio.component", "swampyer", "xconn.async_client")
_COMMANDS: Final = (
    "twisted.internet.epollreactor",
    *(f"wampha.cli.client.{name}" for name in ("bench", "call", "pub", "register", "sub")),
    *(f"wampha.cli.operate.{name}" for name in ("admin", "backup", "kill", "lists", "problems", "restore", "status")),
    *(f"wampha.cli.configure.{name}" for name in ("check", "convert", "keys", "may")),
    *("wampha.config.load", "encodings.idna"),
)
# Earlier releases lack some of our modules, and `make test` installs no client library but Autobahn.
_OPTIONAL: Final = ("wampha.", "swampyer", "xconn.")
_BIN: Final = Path(sys.executable).parent

_REQUEST_BYTES_MAX: Final = 1 << 20
_PR_SET_CHILD_SUBREAPER: Final = 36
_SYS_PIDFD_OPEN: Final = 434
_CLONE_NEWNET: Final = 0x40000000
_CLONE_NEWNS: Final = 0x20000
_MS_BIND: Final = 0x1000
_MS_REC_SLAVE: Final = 0x4000 | 0x80000  # keeps new mounts inside the mount namespace
_NETWORK: Final = "/proc/thread-self/ns/net"
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
# Servers run in this namespace. In a test's namespace they would end with that test.
_HOME: Final = os.open(_NETWORK, os.O_RDONLY)
_ONE_AT_A_TIME: Final = threading.Lock()


def pidfd_open(pid: int) -> int:
    """Replace `os.pidfd_open`, which the Python of conda-forge lacks."""
    return _call("syscall", _SYS_PIDFD_OPEN, pid, 0)


def adopt_orphans(adopts: bool) -> None:
    """Choose if this process becomes the parent of each descendant whose own parent exits."""
    _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, int(adopts), 0, 0, 0)


class Fork:
    """A child process; the methods are those of `subprocess.Popen`."""

    def __init__(self, pid: int) -> None:
        self.pid: Final = pid
        self.returncode: int | None = None
        self._end: Final = pidfd_open(pid)  # becomes readable when the process exits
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


class Popen(subprocess.Popen[AnyStr]):
    """A `subprocess.Popen` that forks `python SCRIPT`, `twistd` and `wampha`. It starts other commands as usual.

    A fork always has its own session and unbuffered output. It never inherits standard input, and it ignores the
    interpreter's variables in `env`, such as PYTHONPATH.
    """

    def __init__(self, command: Sequence[str | Path], *, imports: Sequence[str] = TWISTED_CLIENTS, **options: Any):
        """`imports` are the modules to preload for a script."""
        self._imports: Final = imports
        super().__init__(list(map(str, command)), **options)

    def _execute_child(self, *arguments: Any) -> None:
        command, folder, environment, pipes = arguments[0], arguments[5], arguments[6], arguments[10:16]
        if command[0] == sys.executable and command[1].endswith(".py"):
            server, command, is_node = _server(0, self._imports, ""), command[1:], False
        elif command[0] in (str(_BIN / "twistd"), str(_BIN / "wampha")):
            is_node = _is_node(command)
            server = _server(0, _NODE) if is_node else _server(0, _COMMANDS, "")
        else:
            super()._execute_child(*arguments)  # type: ignore[misc]  # a private method
            return
        given, _, _, out, _, errors = pipes  # -1: inherit
        descriptors = [1 if out == -1 else out, 2 if errors == -1 else errors, *([] if given == -1 else [given])]
        self.pid = _fork(server, command, Path(folder or "."), descriptors, environment, forks_children=is_node)
        self._child_created = True
        self._close_pipe_fds(*pipes)  # type: ignore[attr-defined]  # a private method


def twistd(
    arguments: Sequence[str],
    folder: Path,
    log: int,
    environment: Mapping[str, str],
    *,
    number: int = 0,
    script: Sequence[str] = (),
    **options: Any,
) -> Fork:
    """Run `twistd` in `folder`, writing to the descriptor `log`. `number` selects the fork server.

    `script` is a Python script with its first arguments, which runs `twistd` in turn. `options` are those of `_fork`.
    """
    path = environment.get("PYTHONPATH")
    is_ours = path == os.environ.get("PYTHONPATH")
    server = _server(number % NODES, _NODE) if is_ours else _server(0, _NODE, path=path)
    return Fork(_fork(server, [*script, str(_BIN / "twistd"), *arguments], folder, [log, log], environment, **options))


def is_for_interpreter(variable: str) -> bool:
    """Return True if a node with this variable needs a new interpreter."""
    return variable.startswith(("PYTHON", "LD_")) and variable != "PYTHONPATH"


def wampha(
    arguments: Sequence[str], folder: Path, environment: Mapping[str, str], *, given: int, out: int, errors: int
) -> Fork:
    """Run the `wampha` command in `folder`, with the descriptor `given` as standard input."""
    command = [str(_BIN / "wampha"), *arguments]
    is_node = _is_node(command)
    server = _server(0, _NODE) if is_node else _server(0, _COMMANDS, "")
    return Fork(_fork(server, command, folder, [out, errors, given], environment, forks_children=is_node))


def _is_node(command: Sequence[str]) -> bool:
    return command[0].endswith("twistd") or command[1] in ("run", "start")


def run(
    command: Sequence[str | Path], timeout_s: float, given: str = "", **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run a command with `given` as its input, and capture its output. `options` are those of `Popen`."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with Popen[str](command, text=True, **pipes, **options) as process:
        try:
            out, errors = process.communicate(given, timeout_s)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, out, errors)


def _fork(
    server: socket.socket,
    command: Sequence[str],
    folder: Path,
    descriptors: Sequence[int],
    environment: Mapping[str, str] | None,
    *,
    forks_children: bool = False,
    etc: Path | None = None,
) -> int:
    """Run a Python script with its arguments on the network of this thread, and without a terminal. Return its pid.

    `descriptors` are standard output, standard error and optionally standard input. With `forks_children`, a node's
    workers and class components are forks too (`warm_children.py`). The files in `etc` replace those in /etc.
    """
    request = {
        "command": list(command),
        "folder": str(folder.absolute()),
        "environment": dict(environment or os.environ),
        "forks_children": forks_children,
        "etc": list(map(str, etc.iterdir())) if etc else [],
    }
    network = os.open(_NETWORK, os.O_RDONLY)
    try:
        with _ONE_AT_A_TIME:
            adopt_orphans(True)
            try:
                socket.send_fds(server, [json.dumps(request).encode()], [network, *descriptors])
                return int(server.recv(32))
            finally:
                adopt_orphans(False)
    finally:
        os.close(network)


@cache
def _server(
    _number: int, modules: Sequence[str], shown_warnings: str = SHOWN_WARNINGS, path: str | None = None
) -> socket.socket:
    """Connect to a new process that has imported `modules` and ends with this one. `path` is its PYTHONPATH."""
    variables = {"PYTHONUNBUFFERED": "1", "PYTHONWARNINGS": shown_warnings, **({"PYTHONPATH": path} if path else {})}
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-P", __file__, str(theirs.fileno()), str(_HOME), *modules],
            cwd="/",  # in the checkout, nodes would start their children with other options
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

    (txaio.use_asyncio if "autobahn.asyncio.component" in modules else txaio.use_twisted)()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # ignore warnings from libraries
        for module in modules:
            with suppress(*([ModuleNotFoundError] if module.startswith(_OPTIONAL) else [])):
                importlib.import_module(module)
        if "wampha.tap" in modules:
            _fill_caches()
    assert "twisted.internet.reactor" not in sys.modules


def _fill_caches() -> None:
    """Do the work that every node would repeat: load twistd's plugins, and let msgspec analyze the message classes."""
    import msgspec
    from twisted.application.service import IServiceMaker
    from twisted.plugin import getPlugins

    list(getPlugins(IServiceMaker))
    classes = msgspec.Struct.__subclasses__()
    for each in classes:
        classes += each.__subclasses__()
        with suppress(TypeError, NameError):  # some classes are never decoded
            msgspec.msgpack.Decoder(each)


def _serve(requests: socket.socket) -> dict[str, Any]:
    """Fork for each request and answer with the new pid. In the fork, return the request."""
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
                request: dict[str, Any] = json.loads(message)
                _become(request, *descriptors)
                return request
            os.write(writing, str(child).encode())
            os._exit(0)
        os.waitpid(between, 0)  # the new process is now a child of the requester
        requests.send(os.read(reading, 32))
        for descriptor in (reading, writing, *descriptors):
            os.close(descriptor)


def _become(request: dict[str, Any], network: int, out: int, errors: int, given: int | None = None) -> None:
    """Set up this fork like a newly started process."""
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
    _reopen_streams()
    if request["etc"]:
        _replace_in_etc(request["etc"])


def _reopen_streams() -> None:
    """Replace the standard streams. The old objects assume that their files are of the same kind as the server's."""
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)
    out, errors = (io.FileIO(number, "w", closefd=False) for number in (1, 2))
    sys.stdout = sys.__stdout__ = io.TextIOWrapper(out, errors=sys.stdout.errors, write_through=True)
    sys.stderr = sys.__stderr__ = io.TextIOWrapper(errors, errors=sys.stderr.errors, write_through=True)


def _enter(network: int) -> None:
    """Enter the given network namespace, unless this process is already in it."""
    if os.fstat(network).st_ino != os.stat(_NETWORK).st_ino:
        _call("setns", network, _CLONE_NEWNET)
    os.close(network)


def _replace_in_etc(files: Sequence[str]) -> None:
    """Mount these files over those in /etc, for this process only, as `ip netns exec` does."""
    _call("unshare", _CLONE_NEWNS)
    _call("mount", b"", b"/", None, ctypes.c_ulong(_MS_REC_SLAVE), None)
    for file in map(Path, files):
        _call("mount", bytes(file), bytes("/etc" / Path(file.name)), None, ctypes.c_ulong(_MS_BIND), None)


def _call(function: str, *arguments: Any) -> int:
    result: int = getattr(_LIBC, function)(*arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), function)
    return result


def _exit_without_teardown(statuses: Sequence[object]) -> None:
    """Exit now if the program has ended with a status. Freeing all modules would copy every shared page."""
    if statuses and isinstance(statuses[0], int):
        with suppress(OSError, ValueError, AttributeError):  # the regular exit reports an unusable stream
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(statuses[0])


def _save_coverage_often() -> None:
    """Save this fork's coverage twice a second, and before it sends itself a signal. A signal ends most nodes."""
    measurement, kill = sys.modules["coverage"].Coverage.current(), os.kill

    def save_forever() -> None:
        while True:
            time.sleep(0.5)
            measurement.save()

    def save_and_kill(pid: int, number: int) -> None:
        if pid == os.getpid():
            measurement.save()
        kill(pid, number)

    os.kill = save_and_kill
    threading.Thread(target=save_forever, daemon=True).start()


def _load_children() -> Any:
    """Import `warm_children.py` by its path. The package `tests` may be missing from `sys.path`."""
    spec: Any = importlib.util.spec_from_file_location("warm_children", Path(__file__).with_name("warm_children.py"))
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def main(descriptor: int, home: int, modules: Sequence[str]) -> None:
    """Serve fork requests until the caller is gone. Each fork runs its requested program."""
    statuses: list[object] = []
    atexit.register(_exit_without_teardown, statuses)  # the first handler runs last
    _enter(home)
    gc.disable()
    _import(modules)
    gc.enable()
    gc.collect()
    gc.freeze()  # a collection in a fork would write to, and so copy, every page that it shares with this process
    request = _serve(socket.socket(fileno=descriptor))
    if "COVERAGE_PROCESS_CONFIG" in os.environ:  # set by `make coverage`
        _save_coverage_often()
    try:
        if request["forks_children"]:
            _load_children().install(_reopen_streams)
        sys.argv[:] = request["command"]
        sys.path.insert(0, str(Path(sys.argv[0]).parent))
        runpy.run_path(sys.argv[0], run_name="__main__")
    except SystemExit as ended:
        statuses.append(ended.code or 0)
        raise
    statuses.append(0)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
