"""Writes the log in a thread, because every destination can block: a file, a pipe, a socket, a terminal or syslog.

Without the thread, a disk snapshot, a hanging container log driver, Ctrl-S or `| less` would freeze the node.
"""

from __future__ import annotations

import errno
import os
import signal
import stat
import syslog
import time
from contextlib import suppress
from queue import SimpleQueue
from threading import Event, RLock, Thread
from typing import IO, Any, Final, cast

from twisted.python import syslog as twisted_syslog

UNREAD_BYTES_MAX: Final = 1 << 20  # about 5,000 lines
_RETRY_S: Final = 0.1  # after a failed write
_FLUSH_TIMEOUT_S: Final = 1.0
# A healthy disk takes a line within microseconds. The node waits for that, so a crash loses no line. It waits at most
# this long per second, and only once while the disk hangs.
_FILE_WAIT_S: Final = 0.02

_start_lock: Final = RLock()  # two threads may log their first lines at the same time


def _reactor() -> Any:
    from twisted.internet import reactor  # noqa: PLC0415 - the import installs a reactor, so `twistd` must come first

    return reactor


def is_reactor_running() -> bool:
    return bool(_reactor().running)


class LogQueue[Item]:
    """A queue of log output, limited to `UNREAD_BYTES_MAX`, with a thread that writes its items in order.

    Any thread may add items, and so may a signal handler that interrupts another `_put`. That is why this class uses
    `SimpleQueue` and `RLock`: both are reentrant.
    """

    _pid = 0  # of the process that has the thread; `twistd` forks when it becomes a daemon
    _error: OSError | None = None  # set while writes fail
    _flushed: Event | None = None  # of the last flush
    _is_file = False
    _waited_until = 0.0  # each wait for a file moves this ahead, by one second per `_FILE_WAIT_S`

    def _write(self, item: Item) -> Item | None:
        """Write an item, and return the part that remains, if any. Runs in the thread, and may block."""
        raise NotImplementedError

    def _put(self, item: Item, size: int) -> None:
        """Queue an item of `size` bytes for the thread. Raises OSError if the queue is full, or while writes fail.

        While the reactor is not running, wait up to a second until the item is written. For a regular file, also wait
        briefly at other times (`_FILE_WAIT_S`), so that a crash loses no line.
        """
        if self._pid != os.getpid():
            self._start_thread()
        if error := self._error:
            raise OSError(error.errno, error.strerror)
        with self._lock:
            if self._size + size > UNREAD_BYTES_MAX:
                raise OSError(errno.EAGAIN, "the disk hangs" if self._is_file else "the log reader is not reading")
            self._size += size
        self._queue.put((item, size))
        if self._flushed is not None and not self._flushed.is_set():  # after a timeout, do not wait for each line
            return
        if not is_reactor_running():  # during startup and shutdown, the process may fork or exit right after this line
            self._wait_until_written(_FLUSH_TIMEOUT_S)
        elif self._is_file and (now := time.monotonic()) > self._waited_until - 1:
            self._wait_until_written(_FILE_WAIT_S)
            self._waited_until = max(now, self._waited_until) + min(1, (time.monotonic() - now) / _FILE_WAIT_S)

    def _wait_until_written(self, timeout_s: float) -> None:
        if self._error is None:
            self._flushed = flushed = Event()
            self._queue.put(flushed)
            flushed.wait(timeout_s)

    def _start_thread(self) -> None:
        # The thread inherits this mask. So it never receives a signal that the main thread has blocked for later.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            with _start_lock:
                if self._pid != os.getpid():
                    self._queue: SimpleQueue[tuple[Item, int] | Event] = SimpleQueue()
                    self._lock = RLock()
                    self._size = 0
                    self._error = None
                    self._flushed = None
                    Thread(target=self._run, args=(self._queue,), name="log", daemon=True).start()
                    self._pid = os.getpid()
                    _reactor().addSystemEventTrigger("after", "shutdown", self._wait_until_written, _FLUSH_TIMEOUT_S)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _run(self, queue: SimpleQueue[tuple[Item, int] | Event]) -> None:
        while True:
            entry = queue.get()
            if isinstance(entry, Event):
                entry.set()
                continue
            self._write_fully(entry[0])
            with self._lock:
                self._size -= entry[1]

    def _write_fully(self, item: Item | None) -> None:
        """Write all of `item`. After an error, retry without end, because a named pipe can get a new reader."""
        while item is not None:
            try:
                item = self._write(item)
                self._error = None
            except BlockingIOError:  # another process has made the shared descriptor non-blocking
                time.sleep(_RETRY_S)
            except OSError as error:
                self._error = error
                if flushed := self._flushed:
                    flushed.set()
                time.sleep(_RETRY_S)


class LogPipe(LogQueue[bytes]):
    """A file object that queues the writes to a file, pipe, socket or terminal."""

    def __init__(self, out: IO[Any]) -> None:
        with suppress(OSError):  # if the reader is gone, the first write fails too
            out.flush()
        self._out: Final = out  # keeps the descriptor open
        self._descriptor = out.fileno()
        self._is_file = stat.S_ISREG(os.fstat(self._descriptor).st_mode)
        self._encoding: Final = getattr(out, "encoding", None) or "utf-8"

    def write(self, text: str | bytes) -> None:
        data = text.encode(self._encoding, "backslashreplace") if isinstance(text, str) else text
        self._put(data, len(data))

    def fileno(self) -> int:
        return self._descriptor

    def flush(self) -> None:
        """Do nothing, because the thread writes as soon as it can."""

    def _write(self, item: bytes) -> bytes | None:
        return item[os.write(self._descriptor, item) :] or None


def nonblocking(out: IO[Any] | LogPipe) -> Any:
    """Wrap `out` in a `LogPipe`, unless it is one already or has no descriptor."""
    try:
        return out if isinstance(out, LogPipe) else LogPipe(out)
    except (AttributeError, OSError, ValueError):  # not a real file, or closed
        return out


class SystemLog(twisted_syslog.SyslogObserver, LogQueue[tuple[int, str]]):
    """A replacement for Twisted's `SyslogObserver` that queues the lines."""

    _lost = 0

    def syslog(self, priority: int, line: str) -> None:
        """Queue a line. If the queue is full, drop it. The next queued line then starts with the number lost."""
        if self._lost:
            line = f"[wampha.observe] {self._lost} log lines were lost; next line: {line}"
        try:
            self._put((priority, line), len(line))
        except OSError:
            self._lost += 1
        else:
            self._lost = 0

    def _write(self, item: tuple[int, str]) -> None:
        with suppress(ValueError):  # the line contains a NUL or a lone surrogate
            syslog.syslog(*item)


def install_syslog() -> None:
    """Make `twistd --syslog` use `SystemLog`. `twistd` looks the class up only after creating the service."""
    cast(Any, twisted_syslog).SyslogObserver = SystemLog
