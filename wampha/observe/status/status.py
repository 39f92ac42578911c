"""Builds parts of a node's status, and the JSON line that the node logs on SIGUSR2."""

from __future__ import annotations

import hashlib
import os
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, Protocol

import attrs
import msgspec

from wampha.base.clock import Clock
from wampha.base.status import NodeStatus
from wampha.routing.proposals.singletons import REALM as SINGLETONS
from wampha.state.machine import Machine
from wampha.state.snapshot import Encoder
from wampha.state.tables import Tables

_PROCESS: Final = Path("/proc/self")
_PIECES_MAX: Final = 10  # snapshot pieces hashed per event-loop iteration, which takes less than 10 ms


class StatusSource(Protocol):
    """The node whose status is reported (`node.Node`)."""

    def status(self) -> NodeStatus: ...


class MachineHolder(Protocol):
    """An object, normally the ledger, whose `machine` has the replicated tables and may be replaced at any time."""

    @property
    def machine(self) -> Machine: ...


def table_sizes(tables: Tables) -> NodeStatus:
    """Return the cluster's numbers of routes (subscribed topics or patterns) and registrations, without a scan."""
    return {
        "routes": sum(len(index) for index in tables.routes.values()),
        "registrations": sum(len(index) for realm, index in tables.registrations.items() if realm != SINGLETONS),
    }


@attrs.define(eq=False, repr=False)
class StatusReport:
    """Adds a digest of the replicated tables to the node's status, so that operators can check that nodes agree.

    Nodes that applied the same log up to the same index have the same digest, unless a rollback has cost one of them
    its hints (decision 30). Large tables are hashed over many event-loop iterations.
    """

    _node: StatusSource
    _ledger: MachineHolder
    _clock: Clock
    _callbacks: deque[Callable[[dict[str, Any]], None]] = attrs.field(factory=deque, init=False)

    def ask(self, callback: Callable[[dict[str, Any]], None]) -> None:
        """Call `callback` with the node's status and the digest of its tables, at once or later.

        Concurrent requests are served one after another, and each gets a newly computed digest.
        """
        self._callbacks.append(callback)
        if len(self._callbacks) == 1:
            self._start()

    def _start(self) -> None:
        encoder = self._ledger.machine.begin_snapshot("digest")
        self._hash_batch(self._node.status(), encoder, hashlib.blake2b(digest_size=8))

    def _hash_batch(self, status: NodeStatus, encoder: Encoder, digest: hashlib.blake2b) -> None:
        for _ in range(_PIECES_MAX):
            piece = encoder.piece()
            if piece is None:
                self._finish({**status, "digest": digest.hexdigest()})
                return
            digest.update(piece)
        self._clock.call_later(0, self._hash_batch, status, encoder, digest)

    def _finish(self, status: dict[str, Any]) -> None:
        self._callbacks.popleft()(status)
        if self._callbacks:
            self._start()


def process_usage() -> NodeStatus:
    """Return the PID, resident memory and number of open file descriptors, or {} if they cannot be read."""
    try:
        pages, files = int((_PROCESS / "statm").read_text().split()[1]), _count_descriptors()
    except OSError:  # there is no /proc, or no file descriptor is left to read it
        return {}
    return {"pid": os.getpid(), "resident_bytes": pages * os.sysconf("SC_PAGE_SIZE"), "file_descriptors": files}


def _count_descriptors() -> int:
    """Count the open descriptors. Linux 6.2 and later report the count as the directory's size, which is faster."""
    directory = _PROCESS / "fd"
    return directory.stat().st_size or len(os.listdir(directory))


def to_json_line(status: dict[str, Any]) -> str:
    return msgspec.json.encode(status).decode()
