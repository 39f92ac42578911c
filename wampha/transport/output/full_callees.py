"""Disconnect the callees whose queue is full of calls, and that read nothing at all (protocol rule 246)."""

from __future__ import annotations

from typing import Final, Protocol

import attrs

from wampha.limits import Limits
from wampha.transport.backpressure import Reactor

_CHECK_S: Final = 1.0


class FullCallee(Protocol):
    """A client whose callers are slowed down (`outbox.ClientOutbox`)."""

    @property
    def call_bytes(self) -> int: ...

    def read_position(self) -> object:
        """Return a value that changes whenever the client has read something."""

    def disconnect_stalled(self, stalled_s: float) -> None: ...


@attrs.define
class _Stall:
    """The time for which a callee has stayed at one read position."""

    position: object
    seconds: float = 0.0  # counted in checks, so that a pause of this node adds nothing


class FullCallees:
    """This node's clients with at least `client_queue_bytes_max` of queued INVOCATIONs."""

    def __init__(self, limits: Limits, reactor: Reactor) -> None:
        self._stalls: Final[dict[FullCallee, _Stall]] = {}
        self._limits: Final = limits
        self._reactor: Final = reactor

    def watch(self, callee: FullCallee) -> None:
        """Watch a callee until its queue has room again, or it is disconnected."""
        if callee in self._stalls:
            return
        if not self._stalls:
            self._reactor.callLater(_CHECK_S, self._check_all)
        self._stalls[callee] = _Stall(callee.read_position())

    def _check_all(self) -> None:
        for callee, stall in list(self._stalls.items()):
            self._check(callee, stall)
        if self._stalls:
            self._reactor.callLater(_CHECK_S, self._check_all)

    def _check(self, callee: FullCallee, stall: _Stall) -> None:
        if callee.call_bytes < self._limits.client_queue_bytes_max:
            del self._stalls[callee]
            return
        position = callee.read_position()
        if position != stall.position:
            self._stalls[callee] = _Stall(position)
            return
        stall.seconds += _CHECK_S
        if stall.seconds >= self._limits.ping_timeout_s:
            del self._stalls[callee]
            callee.disconnect_stalled(stall.seconds)
