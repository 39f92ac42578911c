"""A port for clients: WebSocket and RawSocket on the same one, told apart by the first octet."""

from __future__ import annotations

import contextlib
import re
import typing
from collections import deque
from collections.abc import Callable, Collection, Sequence
from http import HTTPStatus
from typing import Any, Final, cast

from OpenSSL import SSL
from twisted.internet import defer
from twisted.internet.endpoints import serverFromString
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from wampha.errors import StartError
from wampha.logger import Logger
from wampha.sockets import address_of, cannot_listen, has_spoken, over_tls, stop_listening
from wampha.transport.connection_limits import ConnectionLimit, DescriptorReserve
from wampha.transport.frames import Serializer
from wampha.transport.http_responses import answer
from wampha.transport.listener_context import Ended, Service
from wampha.transport.rawsocket import MAGIC, RawSocketFactory
from wampha.transport.timeouts import Watched
from wampha.transport.tls import Certificates, TlsFactory
from wampha.transport.websocket_factory import WebSocketFactory

WEBSOCKET: Final = "websocket"
RAWSOCKET: Final = "rawsocket"
# Twisted asks the system to hold 50 connections that are not accepted yet. When a node dies, thousands come at once,
# and each that finds no place waits a second before it asks again.
BACKLOG: Final = 1024
_TAKE_A_BACKLOG: Final = ("tcp", "tcp6", "ssl", "unix")
_MOST_POSITIONAL: Final = 2  # further arguments without a name might be a backlog
_REFUSED_MAX: Final = 300  # connections that are closed per reactor turn, since a node has no time for newcomers: 20 ms
_OF_TLS: Final = b"\x16\x03"  # a record with the begin of a handshake, of any version
# Whoever awaits TLS calls this a "wrong version number", or the like, by which people know what is wrong.
_NO_TLS: Final = answer(HTTPStatus.BAD_REQUEST, "This port speaks no TLS: connect by ws:// or rs://.")
_OF_PROXIES: Final = (b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n")  # how the PROXY protocol begins, versions 1 and 2


class ConnectionFactory(typing.Protocol):
    """Makes the protocol of a connection that was told apart."""

    age: int  # ticks that the connection being made is old already

    def protocol(self) -> Any: ...


# Who takes a connection whose first request begins like this, if anybody does.
ChooseFactory = Callable[[bytes], ConnectionFactory | None]


class WebServer(typing.Protocol):
    """What answers HTTP where a listener has paths (`wampha/web`)."""

    @property
    def services(self) -> Sequence[Service]:
        """Those of paths that let in their own clients."""

    def choose(self, data: bytes) -> ConnectionFactory | None:
        """Who takes a connection whose first request begins like this."""


def hand_over(transport: Any, factory: ConnectionFactory, data: bytes, *, age: int, refusal: str | None) -> Any:
    """Let a protocol of this factory have the connection from here on, and what was read of it; returns it."""
    factory.age = age
    real: Any = factory.protocol()
    real.factory = factory
    if refusal is not None:
        real.refusal = refusal
    if over_tls(transport):
        transport.wrappedProtocol = real
    else:
        transport.protocol = real
    real.makeConnection(transport)
    real.dataReceived(data)
    return real


class ProtocolDetector(Protocol):
    """A connection of which nothing has been read: the first octet says what it is (advanced profile, "RawSocket")."""

    _log = Logger(namespace="wampha.transport")
    spoke = 0
    opening = True
    refusal: str | None = None

    def __init__(
        self,
        service: Service,
        connection_limit: ConnectionLimit,
        http: ChooseFactory,
        rawsocket: RawSocketFactory | None,
        *,
        full: bool,
    ) -> None:
        """`full`: there is no place for a client, but perhaps it belongs to a session that is open."""
        self._service: Final = service
        self._connection_limit: Final = connection_limit
        self._http: Final = http
        self._rawsocket: Final = rawsocket
        self._full: Final = full
        self._age = 0

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Count it, and set TCP_NODELAY: without it an EVENT behind a reply would wait for 40 ms."""
        transport, proxies = cast(Any, self.transport), self._service.proxies
        self.refusal = self._connection_limit.enter(
            transport.getPeer(), proxy=proxies is not None and proxies.is_proxy(transport), full=self._full
        )
        if self.refusal == "":
            transport.abortConnection()
            return
        with contextlib.suppress(AttributeError, OSError):  # a unix socket has no such option
            transport.setTcpNoDelay(True)
        self._service.deadlines.add(self)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Hand the transport, and what was read, to the protocol that the first octet announces."""
        factory: ConnectionFactory | None = None
        if data.startswith(_OF_PROXIES):
            self._tell_unexpected()
        elif data[0] == MAGIC:
            factory = self._rawsocket
        elif data[:1].isalpha():  # the method of an HTTP request
            factory = self._http(data)
        self._service.deadlines.discard(self)
        if factory is None:
            self._service.counters.add("undecided_refused")
            if data.startswith(_OF_TLS) and not over_tls(self.transport):
                self._refuse_tls()
            else:
                if not data.startswith(_OF_PROXIES):
                    self._tell_disabled(data)
                cast(Any, self.transport).abortConnection()
            return
        hand_over(self.transport, factory, data, age=self._age, refusal=self.refusal)

    def _refuse_tls(self) -> None:
        transport = cast(Any, self.transport)
        transport.write(_NO_TLS)
        transport.loseConnection()
        if count := self._service.unexpected_tls.due():
            self._log.warn(
                "refused {count} connection(s) that begin with TLS, as by wss://; the last from {peer}. This listener "
                "has no `tls`: clients connect to it by ws:// or rs://",
                count=count,
                peer=address_of(transport),
            )

    def _tell_disabled(self, data: bytes) -> None:
        """Say in the log what a client's library does not: that its transport is not among the listener's."""
        wanted = RAWSOCKET if data[0] == MAGIC else WEBSOCKET if b"websocket" in data.lower() else None
        if wanted is not None:
            cause = f"This listener does not speak {wanted}: `protocols` says what it does."
            self._service.audit("handshake_refused", {"peer": address_of(self.transport), "cause": cause})

    def _tell_unexpected(self) -> None:
        count = self._service.unexpected_proxies.due()
        if count:
            self._log.warn(
                "refused {count} connection(s) that begin with a PROXY header; the last from {peer}, which is none of "
                "the trusted_proxies with header: proxy-protocol of this listener",
                count=count,
                peer=address_of(self.transport),
            )

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """Gone before it said anything; a TLS handshake that failed is said once in a while."""
        if isinstance(reason.value, SSL.Error):
            self._service.failed_handshakes.add(address_of(self.transport), reason.value)
        self._service.deadlines.discard(self)
        self._service.gone(cast(Ended, self))

    def tick(self, frozen: bool) -> None:
        """Count the time without a first octet; not while nothing is read."""
        if frozen:
            return
        self._age += 1
        if self._age > self._service.deadlines.opening and not has_spoken(self.transport):
            self._service.counters.add("opening_timeouts")
            self.cut()

    def finish(self) -> None:
        """Close: nothing has been exchanged."""
        self.cut()

    def cut(self) -> None:
        """Drop the connection."""
        cast(Any, self.transport).abortConnection()


class _Refused(Protocol):
    """A connection that is closed at once. Below TLS, which wraps whatever is built, no protocol would be an error."""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Drop the connection."""
        cast(Any, self.transport).abortConnection()


class _UniversalFactory(Factory):
    noisy = False

    def __init__(
        self,
        service: Service,
        descriptors: DescriptorReserve,
        connection_limit: ConnectionLimit,
        http: ChooseFactory,
        rawsocket: RawSocketFactory | None,
        *,
        encrypted: bool,
    ) -> None:
        self._service: Final = service
        self._descriptors: Final = descriptors
        self._connection_limit: Final = connection_limit
        self._encrypted: Final = encrypted
        self._http: Final = http
        self._rawsocket: Final = rawsocket

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        """What Twisted's lines about the port begin with."""
        return "the port for clients is"

    def buildProtocol(self, addr: IAddress | None) -> Protocol | None:  # noqa: N802 - Twisted's name
        """A new connection; refused at once if this node will not serve soon or is full: the client tries another."""
        if self._is_suspended():
            return self._refused()
        full = not self._descriptors.has_place()
        if full and not self._descriptors.has_room_for_sessions:
            return self._refused()
        return ProtocolDetector(self._service, self._connection_limit, self._http, self._rawsocket, full=full)

    def rejecting(self) -> bool:
        """Whether a new connection has no place here; it is counted then."""
        return self._is_suspended() or not (self._descriptors.has_room_for_sessions or self._descriptors.has_place())

    def _is_suspended(self) -> bool:
        if self._service.lease_gate.rejecting:
            self._service.counters.add("connections_refused_suspended")
            return True
        return False

    def _refused(self) -> Protocol | None:
        """Nothing where that closes the connection: an orderly end is better than a reset."""
        return _Refused() if self._encrypted else None


def with_backlog(endpoint_string: str) -> str:
    """The same endpoint, with room for a storm of connections unless it says itself for how many."""
    kind, *arguments = re.split(r"(?<!\\):", endpoint_string)
    named = [argument for argument in arguments if "=" in argument]
    positional = len(arguments) - len(named)
    if kind not in _TAKE_A_BACKLOG or positional > _MOST_POSITIONAL or any(n.startswith("backlog=") for n in named):
        return endpoint_string
    return f"{endpoint_string}:backlog={BACKLOG}"


class Listener:
    """One endpoint for clients."""

    def __init__(
        self,
        *,
        endpoint_string: str,
        protocols: Collection[str],
        service: Service,
        descriptors: DescriptorReserve,
        connection_limit: ConnectionLimit,
        serializers: Sequence[Serializer],
        certificates: Certificates | None = None,
        web: WebServer | None = None,
    ) -> None:
        """`endpoint_string`: as Twisted's `serverFromString` reads it. `protocols`: of "websocket" and "rawsocket".

        `service` is this listener's alone; `serializers`, `descriptors` and `connection_limit` are the same for all
        listeners. `web` gets all HTTP requests, those for WebSocket too.
        """
        self._endpoint_string: Final = endpoint_string
        self._service: Final = service
        self._services: Final = (service, *(web.services if web else ()))
        self._connection_limit: Final = connection_limit
        for each in self._services:
            each.gone = self._left
            descriptors.share(each.deadlines)
        websocket = WebSocketFactory(service, serializers) if WEBSOCKET in protocols and web is None else None
        self._factory: Final = _UniversalFactory(
            self._service,
            descriptors,
            connection_limit,
            web.choose if web else lambda _: websocket,
            RawSocketFactory(self._service, serializers) if RAWSOCKET in protocols else None,
            encrypted=certificates is not None or endpoint_string.startswith("ssl:"),
        )
        self.certificates: Final = certificates
        self._port: Any = None
        self._drained: list[defer.Deferred[None]] = []

    @property
    def address(self) -> IAddress:
        """Where it listens; with the port that the system chose if 0 was asked for."""
        assert self._port is not None, "listen() has not been called or has not succeeded"
        address: IAddress = self._port.getHost()
        return address

    @defer.inlineCallbacks
    def listen(self) -> Any:
        """Accept clients; fires when the port is bound, or fails with StartError and a sentence."""
        try:
            endpoint = cast(Any, serverFromString)(self._service.reactor, with_backlog(self._endpoint_string))
        except (ValueError, TypeError) as problem:
            raise StartError(f"the endpoint `{self._endpoint_string}` cannot be understood: {problem}") from None
        try:
            self._port = yield endpoint.listen(self._behind_proxies(self._encrypted()))
        except (CannotListenError, OSError) as problem:  # OSError: of the lock that Twisted makes beside a Unix socket
            raise StartError(cannot_listen(self._endpoint_string, problem)) from None
        self._service.newcomers.come_by(self._port)

    def _encrypted(self) -> Any:
        if self.certificates is None:
            return self._factory
        return TlsFactory(cast(Any, self.certificates), False, cast(Any, self._factory))

    def _behind_proxies(self, factory: Any) -> Any:
        proxies = self._service.proxies
        if proxies is None or not proxies.speak_first:
            return factory
        from wampha.transport.proxy_protocol import ProxyProtocolFactory  # noqa: PLC0415 - few listeners need it

        return ProxyProtocolFactory(
            service=self._service,
            proxies=proxies,
            connection_limit=self._connection_limit,
            behind=factory,
            rejecting=self._factory.rejecting,
        )

    @defer.inlineCallbacks
    def stop(self) -> Any:
        """Accept no more clients; those that are connected stay. Fires when the port is free."""
        port, self._port = self._port, None
        if port is not None:
            yield stop_listening(port)

    def _connections(self) -> list[Watched]:
        return [connection for each in self._services for connection in each.deadlines]

    def refuse_opening(self) -> None:
        """Close every connection that has not completed its opening handshake: the client tries another address.

        Of very many the rest is closed in the next turns.
        """
        self._refuse_some(deque(each for each in self._connections() if cast(Any, each).opening))

    def _refuse_some(self, newcomers: deque[Watched]) -> None:
        for _ in range(min(_REFUSED_MAX, len(newcomers))):
            connection = cast(Any, newcomers.popleft())
            if connection.opening:
                self._service.counters.add("connections_refused_suspended")
                connection.cut()
        if newcomers:
            self._service.reactor.callLater(0, self._refuse_some, newcomers)

    def cut(self) -> None:
        """Drop every connection."""
        for connection in self._connections():
            cast(Any, connection).cut()

    def drain(self) -> defer.Deferred[None]:
        """Close every connection behind what waits for it; fires when all are gone, bounded by goodbye_timeout_s."""
        drained: defer.Deferred[None] = defer.Deferred()
        self._drained.append(drained)
        for connection in self._connections():
            cast(Any, connection).finish()
        self._service.write_batcher.flush()
        self._tell_drained()
        return drained

    def _left(self, connection: Ended) -> None:
        self._connection_limit.leave(connection.transport.getPeer(), refused=connection.refusal is not None)
        self._tell_drained()

    def _tell_drained(self) -> None:
        if self._drained and not any(len(each.deadlines) for each in self._services):
            waiting, self._drained = self._drained, []
            for drained in waiting:
                drained.callback(None)
