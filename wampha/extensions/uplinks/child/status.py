"""Collect this uplink's counters and problems, and report them to its node (protocol rule 647)."""

from __future__ import annotations

import asyncio
import math
import sys
import time
from collections import Counter
from collections.abc import Callable
from typing import Final

from wampha.components.reports import line_of
from wampha.extensions.uplinks.reports import LOSSES, Kind, Progress, Report, Trouble

_INTERVAL_S: Final = 0.5  # between two reports of the counters
_LOSS_INTERVAL_S: Final = 10.0  # between two reports of one route's losses, because the node logs each
_MESSAGE_CHARACTERS_MAX: Final = 400  # a message may quote the other site, and the node splits a very long line

_Key = tuple[Kind, str]  # a problem's kind and subject


def _print(report: Report) -> None:
    sys.stdout.buffer.write(line_of(report))
    sys.stdout.buffer.flush()


class Status:
    """All that the node shows about this process."""

    def __init__(self, send: Callable[[Report], None] = _print, now: Callable[[], float] = time.monotonic) -> None:
        self.counts: Final = Counter[str]()
        self.backlogs: Final[dict[str, Callable[[], tuple[int, float]]]] = {}  # route -> its bytes, and their age
        self.problems: Final[dict[_Key, str]] = {}  # -> message; a loss stays until the next one replaces it
        self.lines: Final[dict[str, bool]] = {}  # a connection to the other site -> True while it has a session
        self._loss_sent_at: Final[dict[_Key, float]] = {}
        self._unsent_losses: Final[set[_Key]] = set()
        self.is_ready = False
        self._send: Final = send
        self._now: Final = now
        self._progress = Progress()  # the last one sent

    def report(self, kind: Kind, subject: str, message: str | None) -> None:
        """Set a problem, or clear it with None. Each call for a loss counts as a new loss."""
        key = (kind, subject)
        if message is None:
            if self.problems.pop(key, None) is not None:
                self._unsent_losses.discard(key)
                self._send(Trouble(kind, subject, None))
            return
        message = message[:_MESSAGE_CHARACTERS_MAX]
        is_new = self.problems.get(key) != message
        self.problems[key] = message
        if kind in LOSSES:
            self._unsent_losses.add(key)
            self._send_losses(_LOSS_INTERVAL_S)
        elif is_new:
            self._send(Trouble(kind, subject, message))

    def on_line(self, name: str, is_up: bool) -> None:
        self.lines[name] = is_up

    def on_ready(self) -> None:
        """Report that a predecessor may stop."""
        self.is_ready = True
        self.send_changes()

    async def run(self) -> None:
        """Report the changes regularly, and once more when this is canceled."""
        try:
            while True:
                await asyncio.sleep(_INTERVAL_S)
                self.send_changes()
        finally:
            self._send_losses(0.0)
            self.send_changes()

    def send_changes(self) -> None:
        self._send_losses(_LOSS_INTERVAL_S)
        backlogs = [read() for read in self.backlogs.values()]
        progress = Progress(
            is_ready=self.is_ready,
            is_up=bool(self.lines) and all(self.lines.values()),
            backlog_bytes=sum(size for size, _ in backlogs),
            backlog_age_s=round(max((age_s for _, age_s in backlogs), default=0.0), 1),
            counts=dict(self.counts),
        )
        if progress != self._progress:
            self._progress = progress
            self._send(progress)

    def _send_losses(self, interval_s: float) -> None:
        now = self._now()
        for key in sorted(self._unsent_losses):
            if now - self._loss_sent_at.get(key, -math.inf) >= interval_s:
                self._unsent_losses.remove(key)
                self._loss_sent_at[key] = now
                self._send(Trouble(*key, self.problems[key]))
