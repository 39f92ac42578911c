"""When clients are not read: while this node holds no lease (protocol rules 1 and 2), or a node that they feed is
behind."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from itertools import islice
from typing import Any, Final, Protocol

from wampha.limits import KIB
from wampha.metrics import Counters

# Per reactor turn, so that none lasts long: connections that are let go on, and bytes of theirs that are handled.
_BATCH: Final = 50
_BATCH_BYTES_MAX: Final = 128 * KIB


class Reactor(Protocol):
    """What the transport needs of Twisted's reactor (`IReactorTime`); in unit tests `twisted.internet.task.Clock`."""

    def callLater(self, delay: float, callable: Callable[..., object], *args: object) -> Any:  # noqa: N802 - Twisted's name
        """Run `callable(*args)` after `delay` seconds."""

    def seconds(self) -> float:
        """The time by which it does so."""


class Held(Protocol):
    """A connection that waits for the gate."""

    def resume(self) -> int:
        """Handle what was held, through the same path as new input: the gate is asked again. Returns its bytes."""


class LeaseGate:
    """Open while the node serves; asked once per received chunk, after the chunk was read (rule 1)."""

    def __init__(self, *, serving: Callable[[], bool], reactor: Reactor) -> None:
        """`serving` reads the clock at every call; `reactor` spreads the work when the gate opens."""
        self.open: Final = serving
        self._reactor: Final = reactor
        self._waiting: Final[dict[Held, None]] = {}  # in the order in which they came
        self._scheduled = False
        self.rejecting = False  # whether who connects now is sent to another node, since this one may not open soon

    def hold(self, connection: Held) -> None:
        """Remember a connection that has stopped reading; it goes on when the gate opens."""
        self._waiting[connection] = None

    def forget(self, connection: Held) -> None:
        """The connection waits no longer; harmless if it never did."""
        self._waiting.pop(connection, None)

    def changed(self, serving: bool) -> None:
        """The lease came or went."""
        if serving:
            self.poll()

    def poll(self) -> None:
        """Let waiting connections go on if the gate is open.

        The lease can end and return between two looks of the ledger, which then tells nobody: so this is also called
        by a timer, several times a second, while there are connections.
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


# Clients whose next message cannot be handled yet (`errors.Later`): because a node takes less than they feed it, or
# because an authorizer has not said yet whether they may. They wait until the node has caught up or is lost, or it has.
#
# A message for a node that is behind is not routed: its connection keeps it, and reads no more. So
# exactly those clients pay who publish or call into that node, with what their own systems' buffers take; and what
# waits for the node grows by one message at most beyond the mark at which it counts as behind, however many clients
# there are.


class Producer(Protocol):
    """A connection whose input goes to other nodes (`connection.ClientConnection`)."""

    patient: bool  # it does not go on before it is let go here

    def stop_flow(self) -> None:
        """Handle no further message, and read no more."""

    def resume(self) -> object:
        """Go on."""


class Backpressure:
    """Which clients wait for what, and in which order."""

    def __init__(self, counters: Counters) -> None:
        self._counters: Final = counters
        self._waiting: Final[dict[Hashable, dict[Producer, None]]] = {}  # who waits for it, oldest first
        self._awaited: Final[dict[Producer, Hashable]] = {}  # the same by client

    def wait(self, producer: Producer, awaited: Hashable) -> None:
        """The client's next message waits for that node or decision. Who comes again in vain has kept its place."""
        former = self._awaited.get(producer)
        if former is None:
            self._counters.add("clients_paused")
        if former != awaited:
            self.leave(producer)
            self._awaited[producer] = awaited
            self._waiting.setdefault(awaited, {})[producer] = None
        producer.patient = True
        producer.stop_flow()

    def unblock(self, awaited: Hashable, go_on: Callable[[Producer], None]) -> None:
        """It has come, or the node is lost: those who wait for it may try again, one after the other."""
        for producer in self._waiting.get(awaited, ()):
            if producer.patient:
                producer.patient = False
                go_on(producer)

    def leave(self, producer: Producer) -> None:
        """The client waits no longer: its message is through, or its connection is gone. Nothing if it did not wait."""
        awaited = self._awaited.pop(producer, None)
        if awaited is not None:
            waiting = self._waiting[awaited]
            del waiting[producer]
            if not waiting:
                del self._waiting[awaited]
