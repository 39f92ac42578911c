"""Open and close all client ports of a node together.

They are open while the node serves. They close when it stops, or is fenced: it has lost its cluster membership.

    CLOSED -- open() --> WAITING for links -- --> BINDING the addresses --> OPEN
      ^                     |                        |                       |
      `------- close() -----+------------------------+-----------------------'      shut(): SHUT, permanently

A suspended node keeps its ports open, because its lease may return in a moment. New clients wait for that or are
rejected (`node/lifecycle.py`).
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

from twisted.internet import defer
from twisted.python.failure import Failure

from wampha.errors import StartError
from wampha.system.logger import Logger
from wampha.transport.backpressure import Reactor

if TYPE_CHECKING:
    from wampha.transport.listener import Listener

LISTEN_RETRY_S: Final = 1.0
LINKS_POLL_S: Final = 0.02
LINKS_POLLS: Final = 150  # three seconds; after that, an unreachable member no longer keeps the ports closed


class ListenersOwner(Protocol):
    def linked(self) -> bool:
        """Return True if this node is connected to every other live node of the cluster."""

    def on_listening(self) -> None:
        """Log the listeners' addresses, and notify the node. Called when all client ports are bound."""


class State(enum.Enum):
    CLOSED = 0
    WAITING = 1  # for links to all members
    BINDING = 2
    OPEN = 3
    SHUT = 4


class Listeners:
    _log = Logger(namespace="wampha.node")

    def __init__(self, *, listeners: Sequence[Listener], owner: ListenersOwner, reactor: Reactor) -> None:
        self._listeners: Final = tuple(listeners)
        self._owner: Final = owner
        self._reactor: Final = reactor
        self._state = State.CLOSED
        self._timers: Final[list[Any]] = []
        self._missing = 0  # ports that are not bound yet
        self._is_accepting = True

    @property
    def open_to_clients(self) -> bool:
        return self._state is State.OPEN and self._is_accepting

    def set_accepting(self, is_accepting: bool) -> None:
        """With False, let new clients wait in the backlog of the open ports, until a call with True or `close`."""
        self._is_accepting = is_accepting
        for port in self._listeners:
            port.set_accepting(is_accepting)

    def bind_now(self, *, keep: bool) -> None:
        """Bind all addresses now, or raise StartError. Without `keep`, this is only a test: close them again."""
        for port in self._listeners:
            now(port.listen() if keep else port.listen_as_test())
        if keep:
            self._state = State.OPEN
            self._owner.on_listening()
        else:
            self.close()

    def open(self) -> None:
        """Bind the ports once this node is connected to all live nodes, so that events reach them, or else after 3 s.

        An address that cannot be bound is retried every second. This does nothing unless the state is CLOSED.
        """
        if self._state is State.CLOSED:
            self._state = State.WAITING
            self._wait_for_links(LINKS_POLLS)

    def close(self) -> defer.Deferred[Any]:
        """Stop listening until `open`, but keep the connections. The Deferred fires when the ports are free."""
        if self._state is not State.SHUT:
            self._state = State.CLOSED
        self._is_accepting = True
        for timer in self._timers:
            if timer.active():
                timer.cancel()
        self._timers.clear()
        return defer.DeferredList([port.stop() for port in self._listeners])

    def shut(self) -> defer.Deferred[Any]:
        """Close the ports permanently: `open` has no effect afterwards."""
        self._state = State.SHUT
        return self.close()

    def refuse_opening(self) -> None:
        """Drop all connections that are still in their opening handshake, so that their clients try another node."""
        for port in self._listeners:
            port.refuse_opening()

    def drain(self) -> defer.Deferred[Any]:
        """Close each connection after its queued data, or after `goodbye_timeout_s`. Fire when all are closed."""
        return defer.DeferredList([port.drain() for port in self._listeners])

    def force_close(self) -> None:
        for port in self._listeners:
            port.force_close()

    # ---- opening

    def _wait_for_links(self, polls_left: int) -> None:
        if self._owner.linked() or not polls_left:
            self._state = State.BINDING
            self._missing = len(self._listeners)
            for port in self._listeners:
                self._bind(port, first=True)
            self._open_if_bound()  # there may be none
        else:
            self._later(LINKS_POLL_S, self._wait_for_links, polls_left - 1)

    def _bind(self, port: Listener, first: bool) -> None:
        port.listen().addCallbacks(self._bound, self._bind_failed, (port,), {}, (port, first))

    def _bound(self, _: object, port: Listener) -> None:
        if self._state is not State.BINDING:  # closed meanwhile
            port.stop()
            return
        self._missing -= 1
        self._open_if_bound()

    def _open_if_bound(self) -> None:
        if self._state is State.BINDING and not self._missing:
            self._state = State.OPEN
            self._owner.on_listening()

    def _bind_failed(self, failure: Failure, port: Listener, first: bool) -> None:
        failure.trap(StartError)  # type: ignore[no-untyped-call]  # of Twisted
        if first:  # log only the first attempt
            self._log.error("{error}; trying again every {delay} s", error=failure.value, delay=LISTEN_RETRY_S)
        if self._state is State.BINDING:
            self._later(LISTEN_RETRY_S, self._bind, port, False)

    def _later(self, delay_s: float, call: Callable[..., None], *args: object) -> None:
        self._timers[:] = [timer for timer in self._timers if timer.active()]
        self._timers.append(self._reactor.callLater(delay_s, call, *args))


def now(deferred: defer.Deferred[Any]) -> Any:
    """Return the result of a Deferred that has already fired, as after binding an address, or raise its error."""
    results: list[Any] = []
    failures: list[Any] = []
    deferred.addCallbacks(results.append, failures.append)
    if failures:
        failures[0].raiseException()
    assert results, "an endpoint that binds later cannot be used here"
    return results[0]
