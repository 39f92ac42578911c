"""Pause clients' input while this node has no lease (protocol rules 1 and 2), or while a message cannot be routed.

The lease is the node's time-limited permission from the cluster to serve clients.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import islice
from typing import Any, Final, Protocol

from wampha.base.metrics import Counters
from wampha.limits import KIB
from wampha.transport.pause_counts import PauseCounts, PausedClient

# Limits per event-loop iteration: connections that are resumed, and their bytes that are handled.
_BATCH: Final = 50
_BATCH_BYTES_MAX: Final = 128 * KIB


class Reactor(Protocol):
    """The part of Twisted's `IReactorTime` that the transport uses."""

    def callLater(self, delay: float, callable: Callable[..., object], *args: object) -> Any:  # noqa: N802 - Twisted's name
        ...

    def seconds(self) -> float: ...


class Paused(Protocol):
    """A connection whose input is paused until the node has a lease, or until its turn to decompress a message."""

    def resume(self) -> int:
        """Handle the input buffered during the pause, unless the lease is lost again. Return the bytes handled."""


class LeaseGate:
    """Lets client input through only while the node has a lease, the cluster's time-limited permission to serve.

    Connections must call `open()` after each read, before they handle the data (protocol rule 1).
    """

    def __init__(self, *, serving: Callable[[], bool], reactor: Reactor) -> None:
        """`serving` returns True while the node has a lease. It must read the clock on every call."""
        self.open = serving
        self._reactor: Final = reactor
        self._waiting: Final[dict[Paused, None]] = {}  # oldest first
        self._scheduled = False
        self.rejecting = False  # reject new connections, because the gate may stay closed for long

    def hold(self, connection: Paused) -> None:
        """Queue a paused connection, so that its `resume` is called once the node has a lease again."""
        self._waiting[connection] = None

    def forget(self, connection: Paused) -> None:
        self._waiting.pop(connection, None)

    def changed(self, serving: bool) -> None:
        """Resume the paused connections if the node has a lease again. Call this when the lease is gained or lost."""
        if serving:
            self.poll()

    def poll(self) -> None:
        """Resume the paused connections if the node has a lease.

        `changed` is not called for a lease that ends and returns between two of the node's checks. So a timer also
        calls this method several times a second while there are connections.
        """
        if self._waiting and not self._scheduled and self.open():
            self._release()

    def _release(self) -> None:
        self._scheduled = False
        handled = 0
        for connection in list(islice(self._waiting, _BATCH)):
            if not self.open():
                return
            if handled > _BATCH_BYTES_MAX:
                break
            self._waiting.pop(connection, None)
            handled += connection.resume()
        if self._waiting:
            self._scheduled = True
            self._reactor.callLater(0, self._release)


class InputSource(Protocol):
    """A connection whose input is being handled: a client's, or a link to another node."""

    def stop_flow(self) -> None:
        """Stop handling this connection's messages until `resume` is called."""

    def resume(self) -> object: ...


class Producer(InputSource, PausedClient, Protocol):
    blocked: bool  # only `Backpressure.unblock` may resume it


class Backpressure:
    """The queues of clients whose next message cannot be routed yet (`errors.RetryLater`).

    Such a message waits for a slow node to catch up or be lost, or for a decision such as an authorizer's. Its
    connection keeps it and stops reading, so only the clients that send to a slow node are slowed.

    The send queue for that node exceeds its backpressure threshold by at most one message, however many clients send.
    """

    def __init__(self, counters: Counters) -> None:
        self._counters: Final = counters
        self._waiting: Final[dict[Hashable, dict[Producer, None]]] = {}  # oldest first
        self._awaited: Final[dict[Producer, Hashable]] = {}  # the reverse index
        self._pause_counts: Final = PauseCounts(counters)

    def wait(self, producer: Producer, awaited: Hashable) -> None:
        """Pause a client until `unblock(awaited)`. That key names the cause, such as a slow node or an authorizer.

        A client that already waits for `awaited` keeps its position in that queue.
        """
        former = self._awaited.get(producer)
        if former is None:
            self._counters.add("clients_paused")
        if former != awaited:
            self.leave(producer)
            self._awaited[producer] = awaited
            self._waiting.setdefault(awaited, {})[producer] = None
        producer.blocked = True
        producer.stop_flow()

    def unblock(self, awaited: Hashable, resume: Callable[[Producer], None]) -> None:
        """Pass each client that waits for `awaited` to `resume`, oldest first, so that it retries its message."""
        for producer in self._waiting.get(awaited, ()):
            if producer.blocked:
                producer.blocked = False
                resume(producer)

    def leave(self, producer: Producer) -> None:
        """Take a client out of its queue, if any, once its message is routed or its connection has closed."""
        awaited = self._awaited.pop(producer, None)
        if awaited is not None:
            waiting = self._waiting[awaited]
            del waiting[producer]
            if not waiting:
                del self._waiting[awaited]

    def ticked(self) -> None:
        if self._pause_counts.is_due():
            self._pause_counts.sample(self._awaited)
