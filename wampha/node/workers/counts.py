"""Counts of connections and logins that a node's workers share in memory, so that limits hold for simultaneous clients.

Each worker writes its own table and reads those of the others. There is no lock, so a blocked worker delays no other.
To take a slot, a worker first publishes its new count and then reads the others. Of two workers that race for the last
slot, at least one sees the other and gives it up.

An entry is one aligned 64-bit word, a fingerprint of the key and its count, so a reader never sees half of an update.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import tempfile
import threading
from typing import Final

NODE_STOPS: Final = b"the node stops"  # the only key in the parent's table, which follows those of the workers
_ROWS: Final = 2**15
_ROW_ENTRIES_MAX: Final = 8  # a key that finds its row full counts at its own worker only
_TABLE_ENTRIES: Final = _ROWS * _ROW_ENTRIES_MAX
_TABLE_BYTES: Final = _TABLE_ENTRIES * 8
_COUNT_BITS: Final = 24
_COUNT_MASK: Final = 2**_COUNT_BITS - 1


def memory_file(name: str) -> int:
    """Create an empty file that is on no disk, and return its descriptor."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    descriptor, path = tempfile.mkstemp(dir="/dev/shm")  # Python was built against an old C library
    os.unlink(path)
    return descriptor


def create_tables(workers: int) -> int:
    """Create shared memory in which each worker counts its connections and logins. Return its file descriptor."""
    descriptor = memory_file("wampha-counts")
    os.ftruncate(descriptor, workers * _TABLE_BYTES)
    return descriptor


def clear_table(descriptor: int, worker: int) -> None:
    """Reset the shared connection and login counts of a worker that has exited. Workers are numbered from 1."""
    with mmap.mmap(descriptor, _TABLE_BYTES, offset=(worker - 1) * _TABLE_BYTES) as table:
        table.write(bytes(_TABLE_BYTES))


class WorkerCounts:
    """A worker's access to all workers' counts of connections and logins in progress, which are in shared memory.

    It implements `throttle.SharedCounts`.
    """

    def __init__(self, descriptor: int, worker: int, secret: str) -> None:
        """`secret` salts the hash of keys, so that clients cannot choose colliding ones. All workers use the same."""
        self._entries: Final = memoryview(mmap.mmap(descriptor, 0)).cast("Q")
        self._own: Final = (worker - 1) * _TABLE_ENTRIES
        self._others: Final = [start for start in range(0, len(self._entries), _TABLE_ENTRIES) if start != self._own]
        self._secret: Final = secret.encode()
        self._write_order: Final = threading.Lock()

    def publish(self, key: bytes, count: int) -> None:
        row, mark = self._locate(key)
        start = self._own + row
        marks = [entry >> _COUNT_BITS for entry in self._entries[start : start + _ROW_ENTRIES_MAX]]
        wanted = mark if mark in marks else 0
        if wanted in marks:
            with self._write_order:  # the processor must not move later reads before this write
                self._entries[start + marks.index(wanted)] = mark << _COUNT_BITS | count if count else 0

    def elsewhere(self, key: bytes) -> int:
        row, mark = self._locate(key)
        return sum(
            entry & _COUNT_MASK
            for table in self._others
            for entry in self._entries[table + row : table + row + _ROW_ENTRIES_MAX]
            if entry >> _COUNT_BITS == mark
        )

    def _locate(self, key: bytes) -> tuple[int, int]:
        """Hash `key`. Return the offset of its bucket in a table, and the non-zero fingerprint that identifies it."""
        digest = int.from_bytes(hashlib.blake2b(self._secret + key, digest_size=8).digest())
        return digest % _ROWS * _ROW_ENTRIES_MAX, digest >> _COUNT_BITS or 1
