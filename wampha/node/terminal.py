"""Detect that a node's terminal has closed, so that the node can stop like other programs.

A closing terminal sends SIGHUP, which is also the signal to reload. SIGHUP stops the node only if its terminal has just
closed.
"""

from __future__ import annotations

import os
import select
import signal
from typing import Final

from wampha.base.clock import Clock

POLL_S: Final = 1.0
# The shell forwards SIGHUP at once. A later SIGHUP, to a node that outlived its terminal, means a reload.
RECENT_S: Final = 5.0


class Terminal:
    def __init__(self, file: int, clock: Clock) -> None:
        """`file` is a descriptor of the terminal, and must stay open."""
        self._clock: Final = clock
        self._poll: Final = select.poll()
        self._poll.register(file, 0)  # poll always reports hang-ups
        self._seen_at = clock.now()
        self._check()

    def _check(self) -> None:
        if not self._poll.poll(0):
            self._seen_at = self._clock.now()
            self._clock.call_later(POLL_S, self._check)

    def has_just_closed(self) -> bool:
        """Return True if the terminal closed within the last few seconds."""
        return bool(self._poll.poll(0)) and self._clock.now() - self._seen_at < RECENT_S


def own_terminal(clock: Clock) -> Terminal | None:
    """Return this process's terminal, or None if it has none or ignores SIGHUP, as under `nohup`."""
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        return None
    try:
        return Terminal(_open(), clock)
    except OSError:
        return None


def has_terminal() -> bool:
    try:
        os.close(_open())
    except OSError:
        return False
    return True


def _open() -> int:
    return os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
