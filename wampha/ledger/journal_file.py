"""The journal's file format, and the thread that writes the file so that a slow disk cannot block the node.

The file starts with the line "wampha journal 1". Frames follow, with these fields (sizes in bytes):

    content length (4), CRC-32 of the remaining fields (4), kind (1), milliseconds since 1970 (8), content

A frame that was torn by a power failure has a wrong length or checksum. Reading stops at that frame.
"""

from __future__ import annotations

import os
import struct
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from queue import Empty, SimpleQueue
from threading import Thread
from typing import IO, Final, NamedTuple

FORMAT: Final = 1
NAME: Final = b"wampha journal "
HEAD: Final = b"%s%d\n" % (NAME, FORMAT)
PIECE, END, COMMAND = range(3)  # frame kinds: snapshot piece, snapshot end with its log index, later command
INDEX_BYTES: Final = 8

_SYNC_S: Final = 1.0  # maximum time between a write and its fdatasync
_FRAME_MAX: Final = 16 * 2**20  # far above the largest snapshot piece; a longer frame means damage
_KIND_AND_TIME: Final = struct.Struct(">BQ")
_LENGTH_AND_CRC: Final = struct.Struct(">II")

_Data = bytes | bytearray


class Frame(NamedTuple):
    """A journal record."""

    kind: int
    time_ms: int
    content: bytes


def pack(frame: Frame) -> bytes:
    checked = _KIND_AND_TIME.pack(frame.kind, frame.time_ms) + frame.content
    return _LENGTH_AND_CRC.pack(len(frame.content), zlib.crc32(checked)) + checked


def frames(file: IO[bytes]) -> Iterator[Frame]:
    """Yield the records from the file's current position, and leave the position after the last complete one."""
    while True:
        begin = file.tell()
        head = file.read(_LENGTH_AND_CRC.size)
        if len(head) == _LENGTH_AND_CRC.size:
            length, checksum = _LENGTH_AND_CRC.unpack(head)
            checked = file.read(_KIND_AND_TIME.size + length) if length <= _FRAME_MAX else b""
            if len(checked) == _KIND_AND_TIME.size + length and zlib.crc32(checked) == checksum:
                kind, time_ms = _KIND_AND_TIME.unpack_from(checked)
                yield Frame(kind, time_ms, checked[_KIND_AND_TIME.size :])
                continue
        file.seek(begin)
        return


class JournalWriter:
    """Appends to the journal file in a background thread, and writes the new file during a rewrite.

    Operations run in the order of the calls. After a failure, appends are dropped until a new file has replaced the old
    one. Any thread may read the public attributes.
    """

    def __init__(self, path: Path, file: IO[bytes], snapshot_bytes: int) -> None:
        """Start the thread, or raise RuntimeError. `file` must be the open file at `path`, positioned at its end."""
        self.length = file.tell()  # in bytes
        self.snapshot_bytes = snapshot_bytes  # size of the file up to the end of its snapshot
        self.failure: str | None = None  # the error that stopped writing
        self.replaced = 0  # number of completed rewrites
        self._path: Final = path
        self._new_path: Final = path.with_name(f"{path.name}.new")
        self._new_path.unlink(missing_ok=True)  # left over if a process was killed
        self._file: IO[bytes] | None = file
        self._next: IO[bytes] | None = None
        self._queued = self._written = 0  # byte counts; only one thread changes each
        self._tasks: Final[SimpleQueue[tuple[Callable[[_Data], None], _Data] | None]] = SimpleQueue()
        self._thread: Final = Thread(target=self._work, name="wampha_journal", daemon=True)
        self._thread.start()

    @property
    def queued_bytes(self) -> int:
        return self._queued - self._written

    def append(self, data: _Data) -> None:
        """Queue data to append to the current journal file."""
        self._queue(self._append, data)

    def begin(self) -> None:
        """Start the file that will replace the journal, and clear `failure` so that it shows this attempt's result."""
        self.failure = None
        self._queue(self._begin, HEAD)

    def fill(self, data: _Data) -> None:
        """Queue data to append to the file that will replace the journal."""
        self._queue(self._fill, data)

    def replace(self) -> None:
        """Queue the last step of a rewrite: sync the new file, and atomically rename it over the journal."""
        self._queue(self._replace, b"")

    def close(self, within_s: float) -> bool:
        """Finish the queued writes and stop the thread. Return False on timeout; the thread then continues to write."""
        self._tasks.put(None)
        self._thread.join(within_s)
        return not self._thread.is_alive()

    def _queue(self, task: Callable[[_Data], None], data: _Data) -> None:
        self._queued += len(data)
        self._tasks.put((task, data))

    # ---- in the writer thread

    def _work(self) -> None:
        unsynced: float | None = None  # time of the oldest write that is not synced yet
        while True:
            left_s = None if unsynced is None else unsynced + _SYNC_S - time.monotonic()
            if left_s is not None and left_s <= 0:
                self._guarded(self._sync, b"")
                unsynced = left_s = None
            try:
                task = self._tasks.get(timeout=left_s)
            except Empty:
                continue
            if task is None:
                self._guarded(self._sync, b"")
                self._close_files()
                return
            self._guarded(*task)
            self._written += len(task[1])
            unsynced = unsynced or time.monotonic()

    def _guarded(self, task: Callable[[_Data], None], data: _Data) -> None:
        try:
            task(data)
        except OSError as error:
            self.failure = error.strerror or str(error)
            self._close_files()

    def _close_files(self) -> None:
        for file in (self._file, self._next):
            if file is not None:
                with suppress(OSError):  # closing retries the failed write
                    file.close()
        self._file = self._next = None
        with suppress(OSError):
            self._new_path.unlink(missing_ok=True)

    def _append(self, data: _Data) -> None:
        if self._file is not None:
            self._file.write(data)
            self._file.flush()
            self.length += len(data)

    def _begin(self, data: _Data) -> None:
        if self._next is not None:  # an abandoned rewrite: its buffered data must not end up in the new file
            self._next.close()
        self._next = open_private(self._new_path, "wb")
        self._next.write(data)

    def _fill(self, data: _Data) -> None:
        if self._next is not None:
            self._next.write(data)

    def _replace(self, _: _Data) -> None:
        if self._next is None:
            return
        self._next.flush()
        os.fsync(self._next.fileno())
        self._new_path.replace(self._path)
        sync_directory(self._path.parent)
        old, self._file, self._next = self._file, self._next, None
        if old is not None:
            old.close()
        self.length = self.snapshot_bytes = self._file.tell()
        self.failure = None
        self.replaced += 1

    def _sync(self, _: _Data) -> None:
        if self._file is None:
            return
        os.fdatasync(self._file.fileno())
        on_disk, ours = os.stat(self._path), os.fstat(self._file.fileno())
        if not os.path.samestat(on_disk, ours) or ours.st_size != self.length:
            raise OSError("another process has moved or changed the file")


def open_private(path: Path, mode: str) -> IO[bytes]:
    """Open a binary file. If this creates the file, only the current user can access it."""
    return open(path, mode, opener=lambda name, flags: os.open(name, flags, 0o600))


def sync_directory(directory: Path) -> None:
    """Flush a directory's entries to the disk, so that a new or renamed file survives a power failure."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
