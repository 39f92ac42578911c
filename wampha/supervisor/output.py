"""Copy a child process's output into the node's log, with rate limits and with control characters escaped."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

from wampha.base.clock import Clock
from wampha.system.logger import Logger

# A chained traceback has a few hundred lines. Much more output than that would drown the rest of the log.
PRINTED_LINES_MAX: Final = 1000  # logged per period
PERIOD_S: Final = 10.0
LINE_BYTES_MAX: Final = 8192  # longer lines are split
PRINTED_BYTES_MAX: Final = 4 * 1024 * 1024  # read per period; costs the node about 10 ms per second
LAST_LINES: Final = 5  # enough for the exception at the end of a traceback

_COLOURS: Final = re.compile(r"\x1b\[[0-9;]*m")
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]")


class Output(Protocol):
    @property
    def last(self) -> deque[str]:
        """Return the last non-empty lines that the child process printed, for the log message about its exit."""

    def add(self, descriptor: int, data: bytes, pause: Callable[[float], None]) -> None:
        """Handle data from the child's stdout (1) or stderr (2). Call `pause(seconds)` to stop reading for a while."""

    def end(self) -> None:
        """Flush incomplete lines after the process has exited."""


class OutputLog:
    """Logs the output of one child process, across its restarts."""

    _log = Logger(namespace="wampha.components")

    def __init__(self, name: str, clock: Clock) -> None:
        self._name: Final = name
        self._clock: Final = clock
        self._unfinished: Final[dict[int, bytes]] = {}  # the child's descriptor -> incomplete line
        self._period_start = -PERIOD_S  # start of the current period
        self._lines = 0  # in this period, including suppressed lines
        self._bytes = 0
        self.last: Final[deque[str]] = deque(maxlen=LAST_LINES)

    def add(self, descriptor: int, data: bytes, pause: Callable[[float], None]) -> None:
        """Log the complete lines in a chunk of the child's output, and keep an unfinished line for the next call.

        Per `PERIOD_S`, only count the lines beyond `PRINTED_LINES_MAX`. Beyond `PRINTED_BYTES_MAX`, call `pause` to
        stop reading until the period ends.
        """
        self._roll_period()
        self._bytes += len(data)
        *lines, rest = (self._unfinished.pop(descriptor, b"") + data).split(b"\n")
        for line in lines:
            self._log_line(line)
        while len(rest) > LINE_BYTES_MAX:
            self._log_line(rest[:LINE_BYTES_MAX])
            rest = rest[LINE_BYTES_MAX:]
        if rest:
            self._unfinished[descriptor] = rest
        if self._bytes > PRINTED_BYTES_MAX:
            pause(max(0.0, self._period_start + PERIOD_S - self._clock.now()))

    def end(self) -> None:
        """Log incomplete lines and the number of suppressed lines, after the process has exited."""
        for line in self._unfinished.values():
            self._log_line(line)
        self._unfinished.clear()
        self._end_period()

    def _roll_period(self) -> None:
        if self._clock.now() - self._period_start >= PERIOD_S:
            self._end_period()
            self._period_start = self._clock.now()
            self._bytes = 0

    def _end_period(self) -> None:
        if self._lines > PRINTED_LINES_MAX:
            self._log.warn(
                "{component}: {count} lines were not logged, because it printed more than {most} in {period:.0f} s",
                component=self._name,
                count=self._lines - PRINTED_LINES_MAX,
                most=PRINTED_LINES_MAX,
                period=PERIOD_S,
                asked=True,
            )
        self._lines = 0

    def _log_line(self, line: bytes) -> None:
        for at in range(0, len(line), LINE_BYTES_MAX):
            text = printable(line[at : at + LINE_BYTES_MAX])
            if not text:
                continue
            if text.strip(" \t^~"):  # skip the markers that Python prints under a faulty expression
                self.last.append(text.strip())
            self._lines += 1
            if self._lines <= PRINTED_LINES_MAX:
                # The limit here is per child, so `asked` bypasses the log's own limit on similar lines.
                self._log.info("{component}: {line}", component=self._name, line=text, asked=True)


def printable(line: bytes) -> str:
    """Decode a line, remove its colours, and escape control characters that could affect a terminal."""
    text = _COLOURS.sub("", line.decode("utf-8", "backslashreplace").rstrip())
    return _CONTROLS.sub(lambda found: found[0].encode("unicode_escape").decode(), text)
