"""The file of a journal: its frames, and the thread that writes them, since a disk may make one wait.

    "wampha journal 1\\n", then frames:
    length of the content (4), CRC-32 of all behind it (4), kind (1), milliseconds since 1970 (8), content

What was being written when the power went has another length or sum. With it the file ends.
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
PIECE, END, COMMAND = range(3)  # of a snapshot; behind its last piece, with the index up to which it went; since then
INDEX_BYTES: Final = 8

_SYNC_S: Final = 1.0  # from what was written first to the command that brings it to the disk
_FRAME_MAX: Final = 16 * 2**20  # far above the largest piece: more is damage
_KIND_AND_TIME: Final = struct.Struct(">BQ")
_LENGTH_AND_CRC: Final = struct.Struct(">II")

_Data = bytes | bytearray


class Frame(NamedTuple):
    """One of a file."""

    kind: int
    time_ms: int
    content: bytes


def pack(frame: Frame) -> bytes:
    """Its bytes."""
    checked = _KIND_AND_TIME.pack(frame.kind, frame.time_ms) + frame.content
    return _LENGTH_AND_CRC.pack(len(frame.content), zlib.crc32(checked)) + checked


def frames(file: IO[bytes]) -> Iterator[Frame]:
    """Those behind the head; afterwards the file stands behind the last one that is whole."""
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
    """Writes into a file, and beside it the one that is to take its place.

    What is asked for is done in that order. After a failure nothing more is written until another file took the place.
    The attributes are for any thread to read.
    """

    def __init__(self, path: Path, file: IO[bytes], snapshot_bytes: int) -> None:
        """`file` is the one at `path`, and stands at its end; raises RuntimeError if the system has no thread left."""
        self.length = file.tell()  # in bytes
        self.snapshot_bytes = snapshot_bytes  # with how many the file began
        self.failure: str | None = None  # why nothing is written
        self.replaced = 0  # how often another file took the place
        self._path: Final = path
        self._new_path: Final = path.with_name(f"{path.name}.new")
        self._new_path.unlink(missing_ok=True)  # of a process that was killed
        self._file: IO[bytes] | None = file
        self._next: IO[bytes] | None = None
        self._queued = self._written = 0  # bytes; each is written by one thread only
        self._tasks: Final[SimpleQueue[tuple[Callable[[_Data], None], _Data] | None]] = SimpleQueue()
        self._thread: Final = Thread(target=self._work, name="wampha_journal", daemon=True)
        self._thread.start()

    @property
    def queued_bytes(self) -> int:
        """How many bytes are yet to be written."""
        return self._queued - self._written

    def append(self, data: _Data) -> None:
        """Write behind what there is."""
        self._queue(self._append, data)

    def begin(self) -> None:
        """Begin another file; whether that fails is to be seen from now on."""
        self.failure = None
        self._queue(self._begin, HEAD)

    def fill(self, data: _Data) -> None:
        """Write into that one."""
        self._queue(self._fill, data)

    def replace(self) -> None:
        """Let it take the place of the former one."""
        self._queue(self._replace, b"")

    def close(self, within_s: float) -> bool:
        """Write what is left; False if that takes too long, and then it may still be written."""
        self._tasks.put(None)
        self._thread.join(within_s)
        return not self._thread.is_alive()

    def _queue(self, task: Callable[[_Data], None], data: _Data) -> None:
        self._queued += len(data)
        self._tasks.put((task, data))

    # ---- in the thread

    def _work(self) -> None:
        unsynced: float | None = None  # when something was written that may not be on the disk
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
                with suppress(OSError):  # it tries once more to write what it could not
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
        if self._next is not None:  # it was given up; what it has not written yet would come into the new one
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
            raise OSError("somebody else has moved or changed it")


def open_private(path: Path, mode: str) -> IO[bytes]:
    """Open a file in binary; one that is made is for this user only."""
    return open(path, mode, opener=lambda name, flags: os.open(name, flags, 0o600))


def sync_directory(directory: Path) -> None:
    """Let the disk know which files there are."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
