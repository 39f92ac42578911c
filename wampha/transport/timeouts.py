"""Drive the timeouts of all connections with one timer: opening handshake, liveness and closing."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, Final, Protocol

from wampha.limits import Limits
from wampha.transport.backpressure import LeaseGate, Reactor

_GROUPS: Final = 10  # connections are ticked in this many groups, so that no iteration pings them all
_ABORTS_MAX: Final = 200  # disconnects per step of the wheel; further overdue connections wait for their next tick
_TICKS: Final = 5  # ticks within the shortest timeout
_CHECKS: Final = 4  # checks of a connection's TCP status within `ping_timeout_s`


class Watched(Protocol):
    """A connection whose timeouts `Deadlines` drives by calling `tick`. `tick_group` is its slot in the timer wheel."""

    tick_group: int

    def tick(self, frozen: bool) -> None:
        """Advance the timeouts by one tick. `frozen` is True while the node has no lease, and so reads no input."""


class Deadlines:
    """A timer wheel that ticks every connection about once per `tick_s`. It stops while there are no connections.

    One timer per connection would more than double the cost of an idle connection.
    """

    def __init__(self, *, reactor: Reactor, limits: Limits, lease_gate: LeaseGate) -> None:
        self.tick_s = math.inf
        self.adapt(limits)
        self._reactor: Final = reactor
        self._lease_gate: Final = lease_gate
        self._groups: Final[list[dict[Watched, float]]] = [{} for _ in range(_GROUPS)]  # -> the end of its rest
        self._at = 0
        self._last_added = 0
        self._timer: Any = None
        self._aborts_left = _ABORTS_MAX

    def adapt(self, limits: Limits) -> None:
        """Convert the timeouts in `limits` to ticks, and use them from now on.

        A tick never gets longer, because ticks already counted would then stand for more time than has passed.
        """
        shortest = min(
            limits.opening_timeout_s, limits.ping_interval_s, limits.ping_timeout_s, limits.goodbye_timeout_s
        )
        self.tick_s = min(self.tick_s, shortest / _TICKS)
        self.step_s = self.tick_s / _GROUPS  # interval between two groups
        self.opening = self._ticks(limits.opening_timeout_s)
        self.ping = self._ticks(limits.ping_interval_s)
        self.ping_interval_s = limits.ping_interval_s
        self.ping_timeout_s = limits.ping_timeout_s
        self.timeout = self._ticks(limits.ping_timeout_s)
        self.check_interval = max(1, self.timeout // _CHECKS)
        self.busy = self.timeout + self._ticks(limits.busy_timeout_s)
        self.closing = self._ticks(limits.goodbye_timeout_s)

    def may_abort(self) -> bool:
        """Return True if one more timed-out client may be disconnected now. Above 200 per timer step, the rest wait."""
        self._aborts_left -= 1
        return self._aborts_left >= 0

    def _ticks(self, seconds: float) -> int:
        return math.ceil(seconds / self.tick_s)

    def add(self, connection: Watched) -> None:
        self._last_added = connection.tick_group = (self._last_added + 1) % _GROUPS
        self._groups[connection.tick_group][connection] = 0.0
        if self._timer is None:
            self._timer = self._reactor.callLater(self.step_s, self._step)

    def rest(self, connection: Watched, seconds: float) -> None:
        """Skip the connection's ticks for this long from now, except those without a lease. 0 ends a rest."""
        if connection in (group := self._groups[connection.tick_group]):
            group[connection] = self._reactor.seconds() + seconds

    def discard(self, connection: Watched) -> None:
        self._groups[connection.tick_group].pop(connection, None)

    def __len__(self) -> int:
        return sum(map(len, self._groups))

    def __iter__(self) -> Iterator[Watched]:
        return iter([connection for group in self._groups for connection in group])

    def _step(self) -> None:
        if not len(self):
            self._timer = None
            return
        self._timer = self._reactor.callLater(self.step_s, self._step)
        self._lease_gate.poll()
        frozen = not self._lease_gate.open()
        self._aborts_left = _ABORTS_MAX
        self._at = (self._at + 1) % _GROUPS
        now = math.inf if frozen else self._reactor.seconds()
        for connection in [each for each, due in self._groups[self._at].items() if due <= now]:
            connection.tick(frozen)
