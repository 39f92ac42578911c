"""Flow control for HTTP connections: a client that does not read, or that pipelines requests, costs little.

Twisted answers every request that it has read, and keeps all responses. It also keeps reading while a response waits.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from twisted.web import http

from wampha.limits import KIB
from wampha.system.sockets import TCP_NOTSENT_LOWAT, system_socket

_PIECE_BYTES: Final = 64 * KIB  # per write; the size of Twisted's write buffer
_PIPELINED_BYTES_MAX: Final = 16 * KIB  # input behind an unanswered request; above this, reading pauses
# Unsent bytes in the kernel, which would take up to 4 MiB per connection. Twisted sends at most this much at once.
_KERNEL_BYTES_MAX: Final = 128 * KIB


class PacedChannel(http.HTTPChannel):
    """An HTTP connection that starts one request per event-loop iteration, and only while its write buffer has room.

    Its factory must have a `reactor`.
    """

    factory: Any
    transport: Any
    between_requests = False  # True from the end of a response until the next request may start
    _dataBuffer: list[bytes]  # noqa: N815 - Twisted's name; input that waits for the current response
    _networkProducer: Any  # noqa: N815 - Twisted's name; pauses and resumes reading
    _next_request: Any = None  # the scheduled call of `_start_next_request`
    _closes_when_written = False

    def __init__(self) -> None:
        super().__init__()
        self._unwritten: Final[deque[memoryview]] = deque()  # body parts that wait for room in the write buffer

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        super().connectionMade()
        self._limit_kernel_buffer(_KERNEL_BYTES_MAX)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        self.between_requests = False
        self._unwritten.clear()
        if self._next_request is not None:
            self._next_request.cancel()
            self._next_request = None
        self._transferDecoder = None  # of an incomplete body; it forms a reference cycle
        super().connectionLost(reason)

    def callLater(self, period: float, func: Callable[[], None]) -> Any:  # noqa: N802 - Twisted's name
        return self.factory.reactor.callLater(period, func)

    def detach(self) -> Any:
        """Stop using the transport, and return it, still open, for another protocol."""
        self._limit_kernel_buffer(0)
        self.transport.unregisterProducer()
        self.transport.resumeProducing()
        transport = self.transport
        self.transport = None
        self.requests = []
        return transport

    def _limit_kernel_buffer(self, size: int) -> None:
        """Limit the unsent bytes in the kernel; 0 restores the default. A Unix socket's buffer is small anyway."""
        if (handle := system_socket(self.transport)) is not None:
            with suppress(OSError):  # not every system has the option
                handle.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, size)

    # ---- input

    def rawDataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self._handlingRequest:
            self._keep_early(data)
        else:
            super().rawDataReceived(data)

    def _keep_early(self, data: bytes) -> None:
        """Keep input for later requests. During a request, read a little further, to notice a disconnect."""
        early = b"".join([*self._dataBuffer, data])
        self._dataBuffer = [early]
        if len(early) > (0 if self.between_requests else _PIPELINED_BYTES_MAX):
            self._networkProducer.pauseProducing()

    def setLineMode(self, extra: bytes = b"") -> None:  # noqa: N802 - Twisted's name
        """Postpone the next request. Twisted calls this after each response, with the input that it has kept."""
        if not (extra or self._busyReceiving or self._waitingForTransport):  # the next request needs a new read anyway
            super().setLineMode()
            return
        self.between_requests = self._handlingRequest = True
        self._keep_early(extra)
        self._schedule_next_request()

    def _schedule_next_request(self) -> None:
        if self.between_requests and self._next_request is None and not self._waitingForTransport:
            self._next_request = self.callLater(0, self._start_next_request)

    def _start_next_request(self) -> None:
        self._next_request = None
        if self._waitingForTransport or self.transport.disconnecting:  # TLS passes small writes on with a delay
            return
        self.between_requests = self._handlingRequest = False
        early = b"".join(self._dataBuffer)
        self._dataBuffer = []
        self._networkProducer.resumeProducing()
        super().setLineMode(early)

    # ---- output

    def write(self, data: bytes) -> None:
        """Write a large body in pieces, as the client reads. The transport would copy it whole for each connection."""
        if self._unwritten or len(data) > _PIECE_BYTES:
            self._unwritten.append(memoryview(data))
            self._write_pieces()
        else:
            super().write(data)

    def _write_pieces(self) -> None:
        while self._unwritten and not self._waitingForTransport:
            part = self._unwritten.popleft()
            if len(part) > _PIECE_BYTES:
                self._unwritten.appendleft(part[_PIECE_BYTES:])
            super().write(bytes(part[:_PIECE_BYTES]))

    def registerProducer(self, producer: Any, streaming: bool) -> None:  # noqa: N802 - Twisted's name
        """Pause a response's producer at once if the write buffer is full. TLS reports a full buffer only once."""
        super().registerProducer(producer, streaming)
        if self._waitingForTransport:
            self.pauseProducing()

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._waitingForTransport = False
        self._write_pieces()
        if self._closes_when_written:
            self.loseConnection()
        elif not self._waitingForTransport:
            super().resumeProducing()
            self._schedule_next_request()

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        self._closes_when_written = bool(self._unwritten)
        if not self._closes_when_written:
            super().loseConnection()
