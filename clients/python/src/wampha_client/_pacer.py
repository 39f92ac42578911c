"""Send the backlog of an outage no faster than the node reads it."""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from wampha_client._scope import Loop, Undo

_STEP_S: Final = 0.05
_AHEAD_S: Final = 2 * _STEP_S  # of the node, so that the backlog ends no later than without a pacer


class Rate(NamedTuple):
    """A session's rate limit."""

    per_s: float
    burst: float


class Pacer[T]:
    """The messages after a login that the node's rate limit would delay anyway.

    The node reads in order, so they wait here instead, where a catch-up and a token's renewal can overtake them.
    It holds nothing once that backlog has ended.
    """

    def __init__(self, loop: Loop, send: Callable[[T], None]) -> None:
        self._held: Final[deque[T]] = deque()
        self._loop: Final = loop
        self._send: Final = send
        self._rate: Rate | None = None  # until the backlog has ended
        self._due = 0.0  # when the node's whole allowance is available again
        self._room = 0.0  # the number of further messages that may join the backlog; 0 before it
        self._stop_timer: Undo = lambda: None

    @property
    def is_behind(self) -> bool:
        return bool(self._held)

    def start(self, announced: list[float] | None) -> None:
        """Start to count messages. Called at the login."""
        self._rate = Rate(*announced) if announced else None

    def on_moved(self, announced: list[float] | None) -> None:
        """Leave the backlog to the session's new node, if that has another rate."""
        if self._rate is not None and list(self._rate) != announced:
            self.finish()

    def spread(self, send_backlog: Callable[[], None]) -> None:
        """Run the function that sends the backlog, and hold the messages that exceed the allowance."""
        self._room = math.inf
        send_backlog()
        if self._rate is not None:
            self._room = 2 * len(self._held) + self._rate.burst
            self._proceed(self._rate)

    def send(self, message: T) -> None:
        """Send a message in its turn. Leave a backlog that does not end to the node, whose limit may be new."""
        if self._rate is None or not self._room:
            self._pass(message)
            return
        self._held.append(message)
        self._room -= 1
        if self._room <= 0:
            self.finish()

    def finish(self) -> None:
        """Send all held messages at once, and hold no further ones."""
        while self._held:
            self._pass(self._held.popleft())
        self.discard()

    def discard(self) -> None:
        self._rate = None
        self._held.clear()
        self._stop_timer()

    def _proceed(self, rate: Rate) -> None:
        due_max = time.monotonic() + (rate.burst - 1) / rate.per_s + _AHEAD_S
        while self._held and self._due <= due_max:
            self._pass(self._held.popleft())
        if self._held:
            self._stop_timer = self._loop.later(_STEP_S, lambda: self._proceed(rate))
        else:
            self.finish()

    def _pass(self, message: T) -> None:
        if self._rate is not None:
            self._due = max(self._due, time.monotonic()) + 1 / self._rate.per_s
        self._send(message)
