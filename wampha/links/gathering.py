"""Decides when the messages for other nodes are written, so that a busy node sends many in one write.

A write costs both nodes about as much as routing a message. A client's burst is divided among all links, so writing
after each read would send nearly each message alone. A quiet node still writes before it polls its sockets again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.base.clock import Clock

DELAY_S: Final = 0.003  # after this time, the end of the current read writes the messages
BUSY_READS: Final = 4  # in one event-loop iteration; further input is then probably waiting


class Gathering:
    """The wait of new messages for the rest of this node's waiting input."""

    def __init__(self, clock: Clock, write: Callable[[], None]) -> None:
        self._clock: Final = clock
        self._write: Final = write
        self._is_scheduled = False
        self._reads = 0  # in this event-loop iteration
        self._until = 0.0

    def on_read(self) -> None:
        """Write now or schedule that. Called after each read from a socket while messages are waiting."""
        self._reads += 1
        now = self._clock.now()
        if not self._is_scheduled:
            self._is_scheduled = True
            self._until = now + DELAY_S
            self._clock.call_soon(self._on_iteration_end)
        elif now >= self._until:
            self._until = now + DELAY_S
            self._write()

    def _on_iteration_end(self) -> None:
        is_busy = self._reads >= BUSY_READS
        self._reads = 0
        if is_busy:  # the timer lets the event loop poll first
            self._clock.call_later(0, self._clock.call_soon, self._on_iteration_end)
        else:
            self._is_scheduled = False
            self._write()
