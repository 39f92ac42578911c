"""Allocate loopback ports for test nodes, safely across parallel test processes.

Each process takes ports from its own block, below the ephemeral range, so nothing else takes a port before the bind.
Tests that need a fixed port share one lock for all fixed ports.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import socket
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

# Browsers and Node.js refuse the Fetch standard's "bad ports", of which 10080 is the highest.
# Linux's ephemeral ports start at 32768.
PORTS: Final = range(10_250, 32_768)
_BLOCK: Final = 250  # more ports than any single test uses
_FOLDER: Final = Path(tempfile.gettempdir())
_lock: Final = threading.Lock()
_block = range(0)  # this process's block, once reserved
_next: Iterator[int] = iter(())  # cycles through that block
_LISTENS: Final = "0A"  # a state in /proc/net/tcp


def free_ports(count: int) -> list[int]:
    """Return distinct, unused loopback ports that will not be handed out again soon."""
    global _block, _next  # noqa: PLW0603 - what a process owns
    with _lock:
        if not _block:
            _block = _own_block()
            _next = itertools.cycle(_block)
        free = (port for port in itertools.islice(_next, _BLOCK) if _is_free(port))
        found = list(itertools.islice(free, count))
    assert len(found) == count, f"nearly all ports of this process of tests are in use\n{holders()}"
    return found


def holders() -> str:
    """List the processes that listen on this process's ports, such as nodes left by an interrupted run."""
    ports = dict(_listening())
    lines = []
    for link in Path("/proc").glob("[0-9]*/fd/*"):
        try:
            port = ports.get(os.readlink(link))
            if port in _block:
                command = link.parents[1].joinpath("cmdline").read_text(errors="replace").replace("\0", " ")
                lines.append(f"port {port}: process {link.parents[1].name}, {command}")
        except OSError:  # the process has exited or belongs to another user
            continue
    return "\n".join(sorted(lines))


def holder(client: socket.socket, processes: Iterable[int]) -> int | None:
    """Return the process that holds the other end of an IPv4 TCP connection, or None if none of them does."""
    near, far = (f":{port:04X}" for _, port in (client.getsockname(), client.getpeername()))
    for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, *_, inode = line.split()[:10]
        if local.endswith(far) and remote.endswith(near):
            for process in processes:
                for link in Path(f"/proc/{process}/fd").glob("*"):
                    with suppress(OSError):  # it was closed meanwhile
                        if os.readlink(link) == f"socket:[{inode}]":
                            return process
    return None


def _listening() -> Iterator[tuple[str, int]]:
    """Return the /proc descriptor names of listening sockets with their ports, or nothing without /proc."""
    for table in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")):
        for line in table.read_text().splitlines()[1:] if table.exists() else ():
            _, address, _, state, *_, inode = line.split()[:10]
            if state == _LISTENS:
                yield f"socket:[{inode}]", int(address.rpartition(":")[2], 16)


def _own_block() -> range:
    """Reserve a block of ports until this process exits."""
    for first in range(PORTS.start, PORTS.stop - _BLOCK, _BLOCK):
        try:
            file = os.open(_FOLDER / f"wampha-ports-{first}.lock", os.O_RDWR | os.O_CREAT, 0o600)
        except PermissionError:
            continue  # the block belongs to another user
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(file)
            continue
        return range(first, first + _BLOCK)
    raise AssertionError("too many processes run tests at once: they have all ports")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # ignore TIME_WAIT, as nodes do
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@contextmanager
def fixed_ports() -> Iterator[None]:
    """Hold the machine-wide lock for fixed ports, waiting for other tests to release it."""
    file = os.open(_FOLDER / f"wampha-fixed-ports-{os.getuid()}.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
    finally:
        os.close(file)


@contextmanager
def somebody_on(port: int) -> Iterator[None]:
    """Occupy the port with another listener."""
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind(("127.0.0.1", port))
        other.listen()
        yield
