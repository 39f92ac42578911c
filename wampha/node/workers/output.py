"""Copy the workers' output, which is already formatted as log lines, into the parent's log."""

from __future__ import annotations

import contextlib
import json
import os
from collections import deque
from collections.abc import Callable
from typing import IO, Any, Final

from twisted.logger import FileLogObserver

from wampha.node.workers.counts import memory_file
from wampha.observe.logs.logs import AUTO, JSON, TEXT, Logs
from wampha.supervisor.output import LAST_LINES, LINE_BYTES_MAX
from wampha.system.logger import Logger


class SharedLogs(Logs):
    """The log of the workers' parent process. The workers' output is written to it too."""

    out: IO[Any] | None = None
    _log = Logger(namespace="wampha.node")
    _loss_file: int | None = None
    _reported_losses = 0

    def observer(self, out: IO[Any], *_: Any, **__: Any) -> FileLogObserver:
        self.out = out
        return super().observer(out)

    def worker_format(self, configured: str) -> str:
        """Return the log format for the workers. `auto` becomes text if the parent logs to a terminal, else JSON."""
        if configured != AUTO:
            return configured
        return TEXT if self.out is not None and getattr(self.out, "isatty", bool)() else JSON

    def add_worker_lines(self, lines: str) -> None:
        if not self.write(lines):  # twistd logs to syslog
            self._log.info("{lines}", lines=lines.rstrip())
        if self._loss_file is not None and self.lost != self._reported_losses:
            with contextlib.suppress(OSError):
                os.ftruncate(self._loss_file, self.lost)
                self._reported_losses = self.lost

    def share_losses(self) -> int:
        """Create a file in memory that shows the workers how many log lines the parent lost. Return its descriptor.

        The file's size in bytes is the number of lines lost since the parent's last successful write.
        """
        self._loss_file = memory_file("wampha-lost")
        return self._loss_file


class WorkerOutput:
    """Copies one worker's output into the parent's log, across restarts, and keeps the last lines for error reports."""

    def __init__(self, logs: SharedLogs) -> None:
        self._logs: Final = logs
        self._unfinished: Final[dict[int, bytes]] = {}  # the worker's descriptor -> incomplete line
        self.last: Final[deque[str]] = deque(maxlen=LAST_LINES)

    def add(self, descriptor: int, data: bytes, pause: Callable[[float], None]) -> None:
        """Log the complete lines in a chunk of a worker's output, and keep an unfinished line for the next call.

        `pause` would stop reading from the worker. It is unused, because the worker would then block on its output.
        """
        whole, end, rest = (self._unfinished.pop(descriptor, b"") + data).rpartition(b"\n")
        if len(rest) > LINE_BYTES_MAX:
            whole = whole + end + rest
            end = b"\n"
            rest = b""
        if end:
            self._write(whole)
        if rest:
            self._unfinished[descriptor] = rest

    def end(self) -> None:
        for line in self._unfinished.values():
            self._write(line)
        self._unfinished.clear()

    def _write(self, lines: bytes) -> None:
        text = lines.decode("utf-8", "backslashreplace")
        self._logs.add_worker_lines(f"{text}\n")
        self.last.extend(_message(line) for line in text.splitlines()[-LAST_LINES:] if line.strip())


def _message(line: str) -> str:
    """Return the message of a JSON log line, or the whole line if it is not one."""
    try:
        return str(json.loads(line)["message"])
    except (ValueError, TypeError, KeyError):
        return line.strip()
