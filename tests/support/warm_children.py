"""Let a forked node start its workers and class components as forks too, without their second of imports.

The node gets a helper process, which is a copy of the node from before its start. Each child is a fork of the helper.
It is still a child of the node, and still runs `launch.py`, with the same descriptors and variables. Only the `exec` of
a new interpreter is left out.
"""

from __future__ import annotations

import ctypes
import fcntl
import json
import os
import runpy
import signal
import socket
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NoReturn

_MODULES: Final = frozenset(("wampha.node.workers.process", "wampha.components.run_class"))
_REQUEST_BYTES_MAX: Final = 1 << 20
_DESCRIPTORS_MAX: Final = 64
_PR_SET_CHILD_SUBREAPER: Final = 36  # makes a process adopt its orphaned descendants
_LIBC: Final = ctypes.CDLL(None)
_EXECUTE: Final = os.execvp
_SPAWN: Final = os.posix_spawnp  # Twisted starts processes with this function


def install(reopen_streams: Callable[[], None]) -> None:
    """Fork the helper, and redirect this process's launches to it. Call this before a reactor or a thread exists."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if os.fork() == 0:
        ours.close()
        _run(*_serve(theirs), reopen_streams)
    theirs.close()
    os.posix_spawnp = _Spawner(ours.detach()).spawn  # type: ignore[assignment]


class _Spawner:
    """The node's side of the connection to its helper."""

    def __init__(self, connection: int) -> None:
        self._connection: Final = connection
        self._variables: Final = _for_interpreter(os.environ)

    def spawn(self, path: Any, arguments: Sequence[Any], environment: Mapping[Any, Any], **options: Any) -> int:
        """Start a process like `os.posix_spawnp`, and return its pid."""
        command = list(map(os.fsdecode, arguments))
        variables = {os.fsdecode(name): os.fsdecode(value) for name, value in environment.items()}
        if _MODULES.isdisjoint(command) or _for_interpreter(variables) != self._variables:
            return _SPAWN(path, arguments, environment, **options)
        descriptors = _inherited(options["file_actions"])
        request = {"command": command, "environment": variables, "folder": os.getcwd(), "numbers": list(descriptors)}
        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            with socket.socket(fileno=os.dup(self._connection)) as helper:
                socket.send_fds(helper, [json.dumps(request).encode()], list(descriptors.values()))
                return int(helper.recv(32))
        finally:
            _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def _for_interpreter(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that only a new interpreter reads. The output of a fork is always unbuffered."""
    names = (name for name in environment if name.startswith(("PYTHON", "LD_")) and name != "PYTHONUNBUFFERED")
    return {name: environment[name] for name in names}


def _inherited(actions: Iterable[Sequence[int]]) -> dict[int, int]:
    """Return the descriptors that a child gets from these file actions, as its number -> the node's number."""
    table = {}
    for number in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):  # the descriptor of the listing is already closed
            if os.get_inheritable(number):
                table[number] = number
    for action, number, *target in actions:
        if action == os.POSIX_SPAWN_DUP2:
            table[target[0]] = table.get(number, number)
        else:
            table.pop(number, None)
    return table


def _serve(requests: socket.socket) -> tuple[dict[str, Any], list[int]]:
    """Fork for each request, until the node has exited. In the fork, return the request and its descriptors."""
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, _DESCRIPTORS_MAX)
        if not message:
            os._exit(0)
        if _fork_orphan(requests):
            return json.loads(message), descriptors
        for descriptor in descriptors:
            os.close(descriptor)


def _fork_orphan(requests: socket.socket) -> bool:
    """Fork a process for the requester to adopt, and answer with its pid. Return True in the fork, once adopted."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        if between := os.fork():
            theirs.close()
            os.waitpid(between, 0)  # the new process is now a child of the requester
            requests.send(ours.recv(32))
            return False
        if child := os.fork():
            theirs.send(b"%d" % child)
            os._exit(0)
        requests.close()
        ours.close()
        theirs.recv(1)  # returns when the server closes its end
        return True


def _run(request: dict[str, Any], descriptors: list[int], reopen_streams: Callable[[], None]) -> NoReturn:
    """Set up this fork like a spawned process, and run `launch.py` in it."""
    first_free = 1 + max(*request["numbers"], *descriptors)
    copies = [fcntl.fcntl(descriptor, fcntl.F_DUPFD, first_free) for descriptor in descriptors]
    for descriptor in descriptors:
        os.close(descriptor)
    for copy, number in zip(copies, request["numbers"], strict=True):
        os.dup2(copy, number)
        os.close(copy)
    reopen_streams()
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    os.execvp = _run_module  # type: ignore[assignment]
    _, _, _, *sys.argv = request["command"]  # python -I -S launch.py ...
    runpy.run_path(sys.argv[0], run_name="__main__")
    raise AssertionError("launch.py executes its command, or exits")


def _run_module(_python: str, command: Sequence[str]) -> NoReturn:
    """Run `python -m MODULE ...` in this process."""
    os.execvp = _EXECUTE
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # as a new interpreter does
        signal.signal(number, signal.SIG_IGN)
    sys.argv = list(command[command.index("-m") + 1 :])
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    sys.exit()
