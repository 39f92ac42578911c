"""Start further connections while no machine has accepted one.

The first accepted connection wins, and the others end at once. So only one makes the TLS and WebSocket handshakes, and
an overloaded node gets no further work.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from wampha_client._connection import Connection
from wampha_client._scope import Outcome
from wampha_client._socket import Stage

_RUNNERS_MAX: Final = 8  # at a time
_RIVALS_MAX: Final = 64  # in the process, which may have hundreds of clients and only 1,024 file descriptors
_STEPS: Final = 5  # timers in one head start, so that a busy program does not blame the node

_RIVALS: Final[WeakSet[Connection]] = WeakSet()  # the further connections that still wait, of all races
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_RIVALS.clear)


class Race:
    """The connections of one attempt. It is their listener, so each ends if it stays silent."""

    def __init__(self, first: Connection, head_start_s: float, start_rival: Callable[[], Connection]) -> None:
        self.runners: Final[list[Connection]] = []
        self.winner: Final[Outcome[Connection]] = Outcome()  # `first` also wins if it fails before any is accepted
        self._first: Final = first
        self._start_rival: Final = start_rival
        self._step_s: Final = head_start_s / _STEPS
        self._steps = 0
        self._stop_timer = first.loop.later(self._step_s, self._step)
        self.winner.when_done(self._finish)
        self._enter(first)

    def abort(self, reason: str) -> None:
        """End all connections, including the winner."""
        for runner in self.runners:
            runner.drop(reason)

    def on_message(self, data: bytes) -> None:
        raise AssertionError("a race ends before the WebSocket handshake")

    def on_beat(self) -> None:
        """Send nothing, since no connection is open."""

    def on_lost(self) -> None:
        if self._first.error:
            self.winner.settle(self._first)

    def _enter(self, runner: Connection) -> None:
        self.runners.append(runner)
        runner.listen(self)
        runner.accepted.when_done(lambda: self.winner.settle(runner))

    def _step(self) -> None:
        self._stop_timer = self._first.loop.later(self._step_s, self._step)
        stages = [each.socket.stage for each in self.runners if not each.error]
        # Further lookups would only fill the application's thread pool, and a proxy hides the node's answer.
        if Stage.RESOLVING in stages or self._first.tunnel or len(stages) == _RUNNERS_MAX:
            return
        self._steps += 1
        if self._steps % _STEPS or len(_RIVALS) >= _RIVALS_MAX:
            return
        try:
            rival = self._start_rival()
        except Exception as error:  # as from the application's `tls` function
            self.winner.settle(error=error)
        else:
            _RIVALS.add(rival)
            rival.guard(rival.accepted).when_done(lambda: _RIVALS.discard(rival))
            self._enter(rival)

    def _finish(self) -> None:
        self._stop_timer()
        for runner in self.runners:
            runner.pause()
            if runner is not self.winner.value:
                runner.drop("The machine has not answered.")
