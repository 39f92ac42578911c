"""Carry a connection to another node in pieces, over the links to and from a third node (`detours.py`).

The third node keeps no state, so the two ends do the flow control (protocol rule 185):

* Each end sends only a fixed number of bytes beyond those that the other has read. That limits the memory of all
  three nodes.
* A missing piece ends the tunnel. The tunnel repeats nothing, because the next link resends the lost messages.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import attrs
from twisted.internet.error import ConnectionLost
from twisted.python.failure import Failure

from wampha.base.clock import Clock
from wampha.links.frames import Detoured, Step
from wampha.links.link import Link
from wampha.system.logger import Logger

# Bytes that may be sent, but not yet read by the other end. This limits the memory of all three nodes. On control
# links, it also limits the delay of the intermediary's own heartbeats.
DATA_WINDOW_BYTES: Final = 1024 * 1024
CONTROL_WINDOW_BYTES: Final = 256 * 1024
_PIECE_BYTES: Final = 16 * 1024  # only a whole piece is a sign of life, so a slow link needs small ones
_READ_BYTES: Final = 64 * 1024  # as from a socket


@attrs.define(eq=False, repr=False, slots=False)
class Tunnel:
    """A Twisted transport for one end of a detour. A link runs its usual TLS, handshake and keep-alives over it."""

    _log = Logger(namespace="wampha.cluster")

    first_hop: Link  # the direct link to the intermediary
    header: Detoured  # the addresses and the number that each outgoing frame carries
    _clock: Clock
    _forget: Callable[[Tunnel], None]  # called once, when the tunnel ends
    protocol: Any = attrs.field(init=False, default=None)  # a link, or its TLS layer
    disconnecting: bool = attrs.field(init=False, default=False)  # Twisted's name
    _unsent: bytearray = attrs.field(init=False, factory=bytearray)
    _unread: bytearray = attrs.field(init=False, factory=bytearray)
    _sent: int = attrs.field(init=False, default=0)  # bytes, as are the next three
    _confirmed: int = attrs.field(init=False, default=0)  # read by the other end
    _received: int = attrs.field(init=False, default=0)
    _reported: int = attrs.field(init=False, default=0)  # as read, to the other end
    _producer: Any = attrs.field(init=False, default=None)
    _is_full: bool = attrs.field(init=False, default=False)  # the producer is paused
    _is_paused: bool = attrs.field(init=False, default=False)  # the protocol does not read
    _is_due: bool = attrs.field(init=False, default=False)  # `_deliver` is scheduled
    _is_ending: bool = attrs.field(init=False, default=False)  # the other end has closed
    _is_closed: bool = attrs.field(init=False, default=False)

    @property
    def via(self) -> str:
        """The name of the intermediary."""
        return self.first_hop.peer.name

    @property
    def _window_bytes(self) -> int:
        return DATA_WINDOW_BYTES if self.header.is_data else CONTROL_WINDOW_BYTES

    def on_piece(self, piece: Detoured) -> None:
        """Queue a received piece. End the tunnel if an earlier one is missing; the next link then resends."""
        fits = len(self._unread) + len(piece.data) <= self._window_bytes
        if piece.offset != self._received or not fits or not self._confirmed <= piece.read <= self._sent:
            self.abortConnection()
            return
        self._received += len(piece.data)
        self._confirmed = piece.read
        self._unread += piece.data
        self._schedule()

    def _schedule(self) -> None:
        """Deliver after the current read, because the router handles the input of one link at a time."""
        if not self._is_due:
            self._is_due = True
            self._clock.call_soon(self._deliver)

    def _deliver(self) -> None:
        self._is_due = False
        while self._unread and not self._is_paused:
            data = bytes(self._unread[:_READ_BYTES])
            del self._unread[:_READ_BYTES]
            try:
                self.protocol.dataReceived(data)
            except Exception:  # Twisted handles an error of a socket's protocol in the same way
                self._log.failure("internal error in a detour through {via}; closing it", via=self.via)
                self.abortConnection()
        if self._is_ending and not self._unread and not self._is_paused:
            self.abortConnection()
        self._send_pieces()

    def _send_pieces(self) -> None:
        """Send as much as the window allows, and pause the producer while bytes are left."""
        while not self._is_closed:
            size = min(len(self._unsent), _PIECE_BYTES, self._confirmed + self._window_bytes - self._sent)
            read = self._received - len(self._unread)
            if not size and read - self._reported < self._window_bytes // 4:
                break
            data = bytes(self._unsent[:size])
            offset = self._sent
            del self._unsent[:size]
            self._sent = offset + size
            self._reported = read
            self._send(Step.PIECE, offset, read, data)
        if self.disconnecting and not self._unsent:
            self.abortConnection()
        elif self._producer is not None and self._is_full != bool(self._unsent):
            self._is_full = bool(self._unsent)
            (self._producer.pauseProducing if self._is_full else self._producer.resumeProducing)()

    def _send(self, step: Step, offset: int = 0, read: int = 0, data: bytes = b"") -> None:
        to = self.header
        self.first_hop.send_detoured(Detoured(to.source, to.target, to.is_data, step, to.number, offset, read, data))

    def _report_lost(self) -> None:
        protocol = self.protocol
        self.protocol = None  # breaks the reference cycle
        if protocol is not None:
            protocol.connectionLost(Failure(ConnectionLost()))  # type: ignore[no-untyped-call]  # of Twisted

    # ---- the transport's methods, with Twisted's names

    def write(self, data: bytes) -> None:
        if not self._is_closed:
            self._unsent += data
            self._send_pieces()

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.disconnecting = True
        self._send_pieces()

    def abortConnection(self) -> None:  # noqa: N802 - Twisted's name
        if self._is_closed:
            return
        self._is_closed = True
        self._unsent.clear()
        self._unread.clear()
        if self._producer is not None:
            self._producer.stopProducing()
        self._producer = None
        self._forget(self)
        self._send(Step.CLOSE)
        self._clock.call_later(0, self._report_lost)

    def on_close(self) -> None:
        """End the tunnel after the bytes that have arrived, because the other end has closed it."""
        self._is_ending = True
        self._schedule()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._is_paused = True

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._is_paused = False
        self._schedule()

    def registerProducer(self, producer: Any, streaming: bool) -> None:  # noqa: N802 - Twisted's name
        self._producer = producer

    def unregisterProducer(self) -> None:  # noqa: N802 - Twisted's name
        self._producer = None

    def getPeer(self) -> str:  # noqa: N802 - Twisted's name
        return f"a detour through {self.via}"
