"""The log file of `twistd --logfile`. Tools like logrotate may move, truncate or delete it while the node writes.

SIGUSR1 starts a new file. If the current file is still at its path, it gets a numeric suffix, as it does at the size
limit. A file that was moved away is not renamed, and neither are /dev/null, /dev/stdout and named pipes.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import Any, Final, cast

from twisted.python import logfile

from wampha.observe.logs.queue import LogPipe
from wampha.system.logger import Logger


class LogFile(logfile.LogFile):
    """A replacement for Twisted's `LogFile` that tolerates external rotation."""

    _log = Logger(namespace="wampha.observe")
    _has_failed = False  # the last rotation failed, and the warning was logged

    def _openFile(self) -> None:  # noqa: N802 - Twisted's name
        # O_RDWR, because opening a named pipe write-only blocks until it has a reader.
        # O_APPEND, because a write after logrotate's `copytruncate` would otherwise leave a hole of zeros.
        is_new = not os.path.exists(self.path)
        file = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT, self.defaultMode or 0o666)
        if is_new and self.defaultMode is not None:
            with suppress(OSError):  # the file system may not support modes
                os.fchmod(file, self.defaultMode)
        self._file = open(file, "ab", 0)  # noqa: SIM115 - it stays open
        self.size = os.fstat(file).st_size
        self.closed = False

    def shouldRotate(self) -> bool:  # noqa: N802 - Twisted's name
        """Return True if the file has reached the size limit. Check its real size, since it may have been truncated."""
        if self.size >= self.rotateLength:
            self.size = os.fstat(self.fileno()).st_size
        return bool(self.size >= self.rotateLength)

    def fileno(self) -> int:
        return self._file.fileno()

    def rotate(self) -> None:
        """Start a new file, unless the log is a pipe or device. On failure, keep the current file and warn once."""
        current = os.fstat(self.fileno())
        at_path = None
        if not stat.S_ISREG(current.st_mode) or self._is_descriptor_link():
            return
        with suppress(OSError):
            at_path = os.stat(self.path)
        file = self._file
        self.defaultMode = stat.S_IMODE(current.st_mode)  # the new file keeps the permissions
        try:
            if at_path is not None and os.path.samestat(at_path, current):
                self._shift_files()
            self._openFile()
        except OSError as error:
            if not self._has_failed:
                self._has_failed = True  # set first, because logging the warning calls this method again
                self._log.warn(
                    "cannot rotate the log file, so the current file stays in use: {path}: {error}",
                    path=error.filename,
                    error=error.strerror,
                )
        else:
            self._has_failed = False
            file.close()

    def _is_descriptor_link(self) -> bool:
        """Return True if the path is a link to an open descriptor, such as /dev/stdout."""
        return self.path.startswith(("/dev/", "/proc/")) and os.path.islink(self.path)

    def _shift_files(self) -> None:
        """Rename the current file to `.1`, after increasing the number of each older file."""
        free = 1
        while os.path.exists(f"{self.path}.{free}"):
            free += 1
        for number in range(free, 1, -1):
            os.rename(f"{self.path}.{number - 1}", f"{self.path}.{number}")
        os.rename(self.path, f"{self.path}.1")


class QueuedLogFile(LogPipe):
    """A `LogFile` that a thread writes and rotates. It has the methods that `twistd` calls."""

    def __init__(self, file: LogFile) -> None:
        super().__init__(cast(Any, file))
        self._file: Final = file
        self._must_rotate = False

    @classmethod
    def fromFullPath(cls, path: str) -> QueuedLogFile:  # noqa: N802 - Twisted's name
        return cls(LogFile.fromFullPath(path))  # type: ignore[no-untyped-call]  # untyped in Twisted

    def rotate(self) -> None:
        """Ask the writer thread to start a new log file. It does so even while writes fail, since that may fix them."""
        self._must_rotate = True
        with suppress(OSError):  # the thread is busy, and rotates before its next attempt
            self.write(b"")

    def _write(self, item: bytes) -> bytes | None:
        file = self._file
        if self._must_rotate or file.shouldRotate():
            self._must_rotate = False
            file.rotate()
            self._descriptor = file.fileno()
        rest = super()._write(item)
        file.size += len(item) - len(rest or b"")
        return rest


def install() -> None:
    """Make `twistd` use `QueuedLogFile`. `twistd` looks the class up only after creating the service."""
    cast(Any, logfile).LogFile = QueuedLogFile
