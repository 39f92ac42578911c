"""WebSocket through a reverse proxy. Only the backend's `101` response turns the two connections into a tunnel.

Until then the handshake is an ordinary request, and the backend gets nothing else that the client sends.
"""

from __future__ import annotations

import re
import typing
from collections.abc import Callable
from typing import Any, Final, cast

import attrs
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from twisted.web import client

from wampha.config.paths import PathSettings
from wampha.extensions.web.context import WebContext
from wampha.limits import KIB
from wampha.transport.listener import hand_over

_INTERIM_BYTES_MAX: Final = 64 * KIB  # for the headers of a 1xx response
_INFORMATIONAL: Final = re.compile(rb"HTTP/1\.[01] (1\d\d)")
_STATUS_BYTES: Final = len(b"HTTP/1.1 101")
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_TO_WEBSOCKET: Final = re.compile(rb"\nupgrade:[ \t]*websocket[ \t]*\r?\n", re.IGNORECASE)


class Proxy(typing.Protocol):
    @property
    def context(self) -> WebContext[PathSettings]: ...

    def release(self) -> None:
        """Stop counting a closed tunnel toward the limits on proxied requests and file descriptors."""


class _End(Protocol):
    """An end of a tunnel. Each end is the other's producer, so a slow reader pauses the sender."""

    transport: Any
    other: _End | None = None

    def join(self, other: _End) -> None:
        """Start copying data in both directions between this end and `other`."""
        self.other = other
        other.other = self
        self.transport.registerProducer(other.transport, True)
        other.transport.registerProducer(self.transport, True)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self.other is not None:
            self.other.transport.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """Close the tunnel's other connection once the data buffered for it is sent."""
        other = self.other
        self.other = None
        if other is not None:
            other.other = None
            other.transport.unregisterProducer()
            other.transport.loseConnection()


class _ClientEnd(_End):
    """The client's end of a tunnel. The listener counts and closes it like its other connections."""

    refusal: str | None = None
    opening = False
    tick_group = 0

    def __init__(self, proxy: Proxy) -> None:
        self._proxy: Final = proxy
        self._service: Final = proxy.context.service

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Register with the listener. Enable TCP keepalive, the only way to detect a vanished client here."""
        self._service.deadlines.add(self)
        if hasattr(self.transport, "setTcpKeepAlive"):
            self.transport.setTcpKeepAlive(1)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        self._service.deadlines.discard(self)
        super().connectionLost(reason)
        self._proxy.release()
        self._service.on_closed(self)

    def tick(self, frozen: bool) -> None:
        """Do nothing: the client and the backend manage their own timeouts."""

    def finish(self) -> None:
        self.transport.unregisterProducer()
        self.transport.loseConnection()

    def force_close(self) -> None:
        self.transport.abortConnection()


@attrs.define(eq=False, repr=False)
class _ClientEndFactory:
    _proxy: Proxy
    age: int = 0

    def protocol(self) -> _ClientEnd:
        return _ClientEnd(self._proxy)


class BackendClient(client.HTTP11ClientProtocol):  # type: ignore[name-defined,misc]  # Twisted does not export it
    """Twisted's HTTP client, except that its parser ends in no reference cycle."""

    def _disconnectParser(self, reason: Failure) -> None:  # noqa: N802 - Twisted's name
        parser = self._parser
        super()._disconnectParser(reason)
        if parser is not None:
            parser.bodyDecoder = None

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        super().connectionLost(reason)
        self._parser: Any = None


def quiet_factory(protocol: Callable[[], Protocol]) -> Any:
    factory = cast(Any, Factory).forProtocol(protocol)
    factory.noisy = False  # Twisted would log two lines per connection
    return factory


class ServerEnd(_End):
    """The backend's end of a tunnel. It parses 1xx responses itself, because Twisted's HTTP client skips them."""

    _http: Any = None  # Twisted's HTTP client, until the backend switches protocols
    _response: Any
    _received: bytes | None = b""  # None once Twisted's client reads the response

    def request(self, request: Any) -> Any:
        """Send the handshake. The Deferred gives this object if the backend accepts it, or else the HTTP response."""
        self._http = BackendClient(lambda http: http.transport.loseConnection())
        self._http.makeConnection(self.transport)
        self._response = self._http.request(request)
        return self._response

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Parse the response, or pass data through the tunnel."""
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
            self._http._parser = self._http = None  # the two form a reference cycle
            self._response.callback(self)
        elif end is not None or len(data) > _INTERIM_BYTES_MAX:
            self._http.connectionLost(Failure(ConnectionError("its 1xx response does not switch to WebSocket")))
            self._http = None
            self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        if self._http is None:
            super().connectionLost(reason)
        else:
            self._http.connectionLost(reason)

    def open_tunnel(self, channel: Any, proxy: Proxy) -> None:
        """Take over the client's connection and send it the 101 response."""
        other = hand_over(channel.detach(), _ClientEndFactory(proxy), b"", age=0, refusal=channel.refusal)
        other.join(self)
        other.transport.write(self._received)
        self._received = None
        channel.forward_input_to(other)


class HandshakePool:
    """A connection pool for Twisted's `Agent` that opens a new connection for each handshake."""

    persistent = True  # otherwise Twisted adds `Connection: close` to the handshake

    def getConnection(self, key: object, endpoint: Any) -> Any:  # noqa: N802 - Twisted's name
        """Open a new backend connection. The Deferred gives its `ServerEnd`."""
        return endpoint.connect(quiet_factory(ServerEnd))
