"""WebSocket through a reverse proxy. Only the server's `101` answer turns the two connections into a tunnel.

Until then the handshake is an ordinary request, and the server gets nothing else that the client sends.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final, cast

from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from twisted.web import client

from wampha.limits import KIB
from wampha.transport.listener import hand_over
from wampha.transport.listener_context import Service

_INTERIM_BYTES_MAX: Final = 64 * KIB  # of the head of a 1xx answer
_INFORMATIONAL: Final = re.compile(rb"HTTP/1\.[01] (1\d\d)")
_STATUS_BYTES: Final = len(b"HTTP/1.1 101")
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_TO_WEBSOCKET: Final = re.compile(rb"\nupgrade:[ \t]*websocket[ \t]*\r?\n", re.IGNORECASE)


class _End(Protocol):
    """One end; each is the other's producer, so that who reads slowly is sent no more than that."""

    transport: Any
    other: _End | None = None

    def join(self, other: _End) -> None:
        """From here on what comes goes to the other end."""
        self.other, other.other = other, self
        self.transport.registerProducer(other.transport, True)
        other.transport.registerProducer(self.transport, True)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Pass it on."""
        if self.other is not None:
            self.other.transport.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """The other end closes, too, behind what was passed on."""
        other, self.other = self.other, None
        if other is not None:
            other.other = None
            other.transport.unregisterProducer()
            other.transport.loseConnection()


class _ClientEnd(_End):
    """That of the client; it is one of its listener's connections."""

    refusal: str | None = None
    opening = False
    spoke = 0

    def __init__(self, service: Service, ended: Callable[[], None]) -> None:
        self._service: Final = service
        self._ended: Final = ended

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Count it; if the client vanishes without a word, its system is asked (nobody else would)."""
        self._service.deadlines.add(self)
        if hasattr(self.transport, "setTcpKeepAlive"):
            self.transport.setTcpKeepAlive(1)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """It is gone."""
        self._service.deadlines.discard(self)
        super().connectionLost(reason)
        self._ended()
        self._service.gone(self)

    def tick(self, frozen: bool) -> None:
        """The two ends know how long they want to wait."""

    def finish(self) -> None:
        """Close behind what was passed on."""
        self.transport.unregisterProducer()
        self.transport.loseConnection()

    def cut(self) -> None:
        """Drop the connection."""
        self.transport.abortConnection()


class _ClientEnds:
    """Makes one."""

    age = 0

    def __init__(self, protocol: Callable[[], _ClientEnd]) -> None:
        self.protocol: Final = protocol


class ServerEnd(_End):
    """The connection to the server. It reads 1xx answers itself, because Twisted's HTTP client skips them all."""

    _http: Any = None  # Twisted's client, unless the server has switched protocols
    _answer: Any
    _received: bytes | None = b""  # None once Twisted's client reads the answer

    def request(self, request: Any) -> Any:
        """Send the handshake. Return a Deferred of this end if the server accepts it, else of the response."""
        self._http = cast(Any, client).HTTP11ClientProtocol(lambda _: self.transport.loseConnection())
        self._http.makeConnection(self.transport)
        self._answer = self._http.request(request)
        return self._answer

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Read the answer, or pass data through the tunnel."""
        if self._http is None:
            super().dataReceived(data)
        elif self._received is None:
            self._http.dataReceived(data)
        else:
            self._read_status(self._received + data)

    def _read_status(self, data: bytes) -> None:
        while (status := _INFORMATIONAL.match(data)) and (end := _HEAD_END.search(data)) and status[1] != b"101":
            data = data[end.end() :]
        self._received = data
        if status is None:
            if len(data) >= _STATUS_BYTES:
                self._received = None
                self._http.dataReceived(data)
        elif end is not None and _TO_WEBSOCKET.search(data, 0, end.end()):
            self._http = None
            self._answer.callback(self)
        elif end is not None or len(data) > _INTERIM_BYTES_MAX:
            self._http.connectionLost(Failure(ConnectionError("its 1xx answer does not switch to WebSocket")))
            self._http = None
            self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """End the answer or the tunnel."""
        if self._http is None:
            super().connectionLost(reason)
        else:
            self._http.connectionLost(reason)

    def open_tunnel(self, channel: Any, service: Service, ended: Callable[[], None]) -> None:
        """Take over the client's connection and send it the 101 answer. Call `ended` when the tunnel closes."""
        ends = _ClientEnds(lambda: _ClientEnd(service, ended))
        other = hand_over(channel.detach(), ends, b"", age=0, refusal=channel.refusal)
        other.join(self)
        other.transport.write(self._received)
        self._received = None
        channel.forward_input_to(other)


class HandshakePool:
    """A connection pool for Twisted's `Agent` that opens a new connection for each handshake."""

    persistent = True  # otherwise Twisted adds `Connection: close` to the handshake

    def getConnection(self, key: object, endpoint: Any) -> Any:  # noqa: N802 - Twisted's name
        """Return a Deferred of a `ServerEnd`."""
        factory = cast(Any, Factory).forProtocol(ServerEnd)
        factory.noisy = False
        return endpoint.connect(factory)
