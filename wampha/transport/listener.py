"""Accept WebSocket and RawSocket clients on one port, and tell them apart by their first byte."""

from __future__ import annotations

import contextlib
import re
import socket
import typing
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Final, cast

import attrs
from OpenSSL import SSL
from twisted.internet import defer
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress, IHandshakeListener
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from wampha.auth.steps import is_untrusted
from wampha.errors import StartError
from wampha.system.logger import Logger
from wampha.system.sockets import address_of, cannot_listen, has_unread_data, over_tls
from wampha.system.twisted_internals import call_with_debug_log, omit_closing_line, server_endpoint, stop_listening
from wampha.transport.bound_socket import BoundPort
from wampha.transport.connection_limits import FULL, SUSPENDED, ConnectionLimit, DescriptorReserve
from wampha.transport.http.responses import answer
from wampha.transport.listener_context import Ended, OpeningConnection, Service
from wampha.transport.output.frames import Serializer
from wampha.transport.rawsocket import MAGIC, RawSocketFactory
from wampha.transport.timeouts import Watched
from wampha.transport.tls import Certificates, TlsFactory, Trust, client_certificate
from wampha.transport.websocket.factory import WebSocketFactory

WEBSOCKET: Final = "websocket"
RAWSOCKET: Final = "rawsocket"
# Twisted's default backlog is 50. When a node dies, thousands of clients connect at once, and each one that does not
# fit retries only after a second.
BACKLOG: Final = 1024
_KINDS_WITH_BACKLOG: Final = ("tcp", "tcp6", "ssl", "unix")
_MOST_POSITIONAL: Final = 2  # a further positional argument might be the backlog
_REFUSED_MAX: Final = 300  # opening connections closed per event-loop iteration: 20 ms
_LOOK_SHARE: Final = 0.02  # looking at another connection counts as this part of closing one
_GOODBYE_S: Final = 1.0  # the sessions of an untrusted certificate get their reason before their connections close
_TLS_START: Final = b"\x16\x03"  # start of a TLS handshake record of any version
# A TLS client reports this response as "wrong version number" or similar, which users recognize.
_NO_TLS: Final = answer(HTTPStatus.BAD_REQUEST, "This port does not use TLS; connect with ws:// or rs://.")
_MQTT_START: Final = re.compile(rb"\x10.{1,4}\0[\4\6]MQ", re.DOTALL)
_NO_MQTT: Final = b"\x20\2\0\1"  # CONNACK: unacceptable protocol version
_POLL_STARTS: Final = (b"P", b"O")  # start of a long-poll request: POST, or OPTIONS for its preflight
_PROXY_STARTS: Final = (b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n")  # start of a PROXY header, versions 1 and 2

_log = Logger(namespace="wampha.transport")


class ConnectionFactory(typing.Protocol):
    """A factory for the protocol that takes over a connection once its kind is known."""

    age: int  # age in ticks of the connection that is being created

    def protocol(self) -> Any: ...


# Returns the factory for a connection whose first HTTP request starts with these bytes, or None to close it.
ChooseFactory = Callable[[bytes], ConnectionFactory | None]


def hand_over(transport: Any, factory: ConnectionFactory, data: bytes, *, age: int, refusal: str | None) -> Any:
    """Give the transport and the bytes already read to a new protocol from `factory`. Return that protocol.

    `age` is the connection's age in timeout ticks. `refusal` is the error message if it exceeds a connection limit.
    """
    factory.age = age
    protocol: Any = factory.protocol()
    protocol.factory = factory
    if refusal is not None:
        protocol.refusal = refusal
    if over_tls(transport):
        transport.wrappedProtocol = protocol
    else:
        transport.protocol = protocol
    protocol.makeConnection(transport)
    protocol.dataReceived(data)
    return protocol


@implementer(IHandshakeListener)
@attrs.define(eq=False, repr=False, slots=False)
class ProtocolDetector(OpeningConnection):
    """A protocol that detects a new connection's transport by its first byte (advanced profile, "RawSocket")."""

    _service: Service
    _connection_limit: ConnectionLimit
    _factory: _UniversalFactory
    _shut: str | None  # why no new client is admitted; the connection may still belong to an open long-poll session

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Count the connection toward the connection limits, start its opening timeout, and set TCP_NODELAY.

        Without TCP_NODELAY, an EVENT after a reply would wait 40 ms.
        """
        transport = cast(Any, self.transport)
        proxies = self._service.proxies
        self.refusal = self._connection_limit.enter(
            transport.getPeer(), proxy=proxies is not None and proxies.is_proxy(transport), shut=self._shut
        )
        if self.refusal == "":
            transport.abortConnection()
            return
        with contextlib.suppress(AttributeError, OSError):  # a unix socket has no such option
            transport.setTcpNoDelay(True)
        self._service.deadlines.add(self)
        if self._connection_limit.memory and over_tls(transport):
            self._connection_limit.memory.handshakes.add(self)

    def handshakeCompleted(self) -> None:  # noqa: N802 - Twisted's name
        if self._factory.certificates:
            self._factory.certificates.check_client(self.transport)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """Pass the connection to the protocol that its first byte selects, or close it."""
        if self._shut == SUSPENDED and not data.startswith(_POLL_STARTS):
            self._service.counters.add("connections_refused_suspended")
            self.force_close()
            return
        factory: ConnectionFactory | None = None
        if data.startswith(_PROXY_STARTS):
            self._log_unexpected_proxy()
        elif data[0] == MAGIC:
            factory = self._factory.rawsocket
        elif data[: 1 if self._factory.other is None else 2].isalpha():  # the method of an HTTP request
            factory = self._factory.for_http(data)
        elif not data.startswith(_TLS_START):
            factory = self._factory.other
        self._service.deadlines.discard(self)
        if factory is None:
            self._service.counters.add("undecided_refused")
            if data.startswith(_TLS_START) and not over_tls(self.transport):
                self._refuse_tls()
            elif _MQTT_START.match(data):
                self._audit_disabled(data)
                self._close_with(_NO_MQTT)
            else:
                if not data.startswith(_PROXY_STARTS):
                    self._audit_disabled(data)
                cast(Any, self.transport).abortConnection()
            return
        hand_over(self.transport, factory, data, age=self._age, refusal=self.refusal)

    def _close_with(self, data: bytes) -> None:
        transport = cast(Any, self.transport)
        transport.write(data)
        transport.loseConnection()

    def _refuse_tls(self) -> None:
        self._close_with(_NO_TLS)
        if count := self._service.unexpected_tls.due():
            _log.warn(
                "refused {count} connection(s) that begin with TLS (wss://), the last from {peer}; this listener "
                "has no `tls` section, so connect with {schemes}",
                schemes="ws:// or rs://" if self._factory.other is None else "ws://, rs:// or mqtt://",
                count=count,
                peer=address_of(self.transport),
            )

    def _audit_disabled(self, data: bytes) -> None:
        """Write an audit record if the client tries a protocol that this listener has disabled."""
        wanted = RAWSOCKET if data[0] == MAGIC else WEBSOCKET if b"websocket" in data.lower() else None
        if (wanted := "mqtt" if _MQTT_START.match(data) else wanted) is not None:
            cause = f"This listener does not accept {wanted}: add it to the listener's `protocols`."
            self._service.audit.record("handshake_refused", {"peer": address_of(self.transport), "cause": cause})

    def _log_unexpected_proxy(self) -> None:
        count = self._service.unexpected_proxies.due()
        if count:
            _log.warn(
                "refused {count} connection(s) that begin with a PROXY header, the last from {peer}; to accept that "
                "proxy, list its address in this listener's trusted_proxies, with header: proxy-protocol",
                count=count,
                peer=address_of(self.transport),
            )

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """Stop counting a connection that closed before a protocol took it over. Log a failed TLS handshake."""
        if isinstance(reason.value, SSL.Error):
            self._service.failed_handshakes.add(address_of(self.transport), reason.value)
        self._service.deadlines.discard(self)
        self._service.on_closed(cast(Ended, self))

    def tick(self, frozen: bool) -> None:
        """Close the connection if its first byte is overdue. Time does not count while the node has no lease."""
        if frozen:
            return
        self._age += 1
        if self._age > self._service.deadlines.opening and not has_unread_data(self.transport):
            self._service.counters.add("opening_timeouts")
            is_shaking = over_tls(self.transport) and not cast(Any, self.transport).getHandle().get_peer_finished()
            self._service.log_timeout(self.transport, "complete TLS handshake" if is_shaking else "request")
            self.force_close()


class _Refused(Protocol):
    """A protocol that drops its connection at once. Twisted's TLS factory cannot wrap None."""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        cast(Any, self.transport).abortConnection()


@attrs.define(eq=False, repr=False, slots=False, kw_only=True)
class _UniversalFactory(Factory):
    noisy = False

    _service: Service
    _descriptors: DescriptorReserve
    _connection_limit: ConnectionLimit
    _encrypted: bool
    certificates: Certificates | None
    for_http: ChooseFactory
    rawsocket: RawSocketFactory | None
    other: ConnectionFactory | None = None  # for connections that are neither HTTP nor RawSocket
    has_longpoll: bool = False

    def logPrefix(self) -> str:  # noqa: N802 - Twisted's name
        return "the port for clients is"

    def buildProtocol(self, addr: IAddress | None) -> Protocol | None:  # noqa: N802 - Twisted's name
        """Accept a connection, unless the node has had no lease for 1.5 s or is out of file descriptors.

        In those cases, close the connection at once, so that the client fails over to another node. But an open
        long-poll session ends if one of its requests fails, so those requests still get in.
        """
        if self._is_suspended():
            return self._refused()
        shut = None if self._descriptors.has_place() else FULL
        if shut and not self._descriptors.has_room_for_sessions:
            return self._refused()
        shut = SUSPENDED if self._service.lease_gate.rejecting else shut
        return ProtocolDetector(self._service, self._connection_limit, self, shut)

    def rejects(self) -> bool:
        return self._is_suspended() or not (self._descriptors.has_room_for_sessions or self._descriptors.has_place())

    def _is_suspended(self) -> bool:
        if self._service.lease_gate.rejecting and not self.has_longpoll:
            self._service.counters.add("connections_refused_suspended")
            return True
        return False

    def _refused(self) -> Protocol | None:
        """With TLS, return a protocol that drops the connection. Otherwise return None, so that Twisted closes it."""
        return _Refused() if self._encrypted else None


def with_backlog(endpoint_string: str) -> str:
    kind, *arguments = re.split(r"(?<!\\):", endpoint_string)
    named = [argument for argument in arguments if "=" in argument]
    positional = len(arguments) - len(named)
    if kind not in _KINDS_WITH_BACKLOG or positional > _MOST_POSITIONAL or any(n.startswith("backlog=") for n in named):
        return endpoint_string
    return f"{endpoint_string}:backlog={BACKLOG}"


class Listener:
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
        path_services: Mapping[str | None, Service] = MappingProxyType({}),
        is_optional: bool = False,
    ) -> None:
        """`endpoint_string` is in the format of Twisted's `serverFromString`.

        `service` has the settings of the connections, and `path_services` those of the HTTP paths that admit WAMP
        clients themselves. All listeners share `serializers`, `descriptors` and `connection_limit`.
        """
        self._endpoint_string: Final = endpoint_string
        self._is_optional: Final = is_optional
        self.service: Final = service
        self.path_services: Final = path_services
        self._services: Final = (service, *path_services.values())
        self._connection_limit: Final = connection_limit
        for each in self._services:
            each.on_closed = self._on_closed
            descriptors.share(each.deadlines)
        self._serializers: Final = serializers
        self._websocket = self._new_websocket() if WEBSOCKET in protocols else None
        self._factory: Final = _UniversalFactory(
            service=service,
            descriptors=descriptors,
            connection_limit=connection_limit,
            for_http=lambda _: self._websocket,
            rawsocket=RawSocketFactory(service, serializers) if RAWSOCKET in protocols else None,
            encrypted=certificates is not None or endpoint_string.startswith("ssl:"),
            certificates=certificates,
        )
        self.certificates: Final = certificates
        if certificates:
            certificates.on_reload = lambda: service.reactor.callLater(_GOODBYE_S, self._recheck, certificates.trust)
        self._port: Any = None
        self._drained: list[defer.Deferred[None]] = []

    def _new_websocket(self) -> WebSocketFactory:
        # A URL for a Unix socket has no room for an HTTP path. xconn-go requests the path of the socket file.
        return WebSocketFactory(self.service, self._serializers, anywhere=self._endpoint_string.startswith("unix:"))

    def serve_other(self, factory: ConnectionFactory, subprotocols: Mapping[str, Callable[[Any], None]]) -> None:
        """Add a protocol other than WAMP. `factory` gets the connections that are neither HTTP nor RawSocket.

        `subprotocols` has its names for WebSocket, each with a function that takes over the open connection.
        """
        self._factory.other = factory
        for each in self._services:
            each.other_subprotocols = subprotocols
        if self._websocket is None:
            self._websocket = self._new_websocket()
            self._websocket.by_subprotocol.clear()

    def serve_http(self, choose: ChooseFactory, *, has_longpoll: bool = False) -> None:
        """Let `choose` decide on all HTTP connections, including WebSocket handshakes."""
        self._factory.for_http = choose
        self._factory.has_longpoll = has_longpoll

    @property
    def is_bound(self) -> bool:
        return self._port is not None

    @defer.inlineCallbacks
    def listen(self) -> Any:
        """Start listening. The Deferred fires when the port is bound, or fails with StartError.

        An optional listener only reports an address that it cannot bind.
        """
        try:
            endpoint = server_endpoint(self.service.reactor, with_backlog(self._endpoint_string))
        except (ValueError, TypeError) as problem:
            raise StartError(f"the endpoint `{self._endpoint_string}` is not valid: {problem}") from None
        try:
            self._port = yield endpoint.listen(self._behind_proxies(self._encrypted()))
        except (CannotListenError, OSError) as problem:  # OSError comes from the lock file of a Unix socket
            message = cannot_listen(self._endpoint_string, problem)
            if not self._is_optional:
                raise StartError(message) from None
            _log.warn("{message}; the node runs without this listener until it restarts", message=message)
        else:
            self.service.new_connections.watch_port(self._port)

    @defer.inlineCallbacks
    def listen_as_test(self) -> Any:
        """Act as `listen`, but keep the port's start and its closing out of the log."""
        yield call_with_debug_log(self.listen)
        if self._port is not None:
            omit_closing_line(self._port)

    def listen_on(self, bound: socket.socket) -> None:
        """Start listening on a socket from `bind_private`, instead of binding the endpoint."""
        self._port = BoundPort(bound, self._factory, self.service.reactor)
        self.service.new_connections.watch_port(self._port)

    def set_accepting(self, is_accepting: bool) -> None:
        """With False, leave new connections in the backlog of the bound port."""
        if self._port is None:
            return
        if is_accepting:
            self._port.startReading()
        else:
            self._port.stopReading()

    def _encrypted(self) -> Any:
        if self.certificates is None:
            return self._factory
        return TlsFactory(
            cast(Any, self.certificates), False, cast(Any, self._factory), cast(Any, self.service.reactor)
        )

    def _behind_proxies(self, factory: Any) -> Any:
        proxies = self.service.proxies
        if proxies is None or not proxies.use_proxy_protocol:
            return factory
        from wampha.transport.proxies.proxy_protocol import ProxyProtocolFactory  # noqa: PLC0415 - few listeners need it

        return ProxyProtocolFactory(
            service=self.service,
            proxies=proxies,
            connection_limit=self._connection_limit,
            wrapped=factory,
            admission=self._factory,
        )

    @defer.inlineCallbacks
    def stop(self) -> Any:
        """Stop listening, but keep existing connections. The Deferred fires when the port is free."""
        port = self._port
        self._port = None
        if port is not None:
            yield stop_listening(port)

    def _connections(self) -> list[Watched]:
        return [connection for each in self._services for connection in each.deadlines]

    def refuse_opening(self) -> None:
        """Drop all connections that are still in their opening handshake, so that their clients try another node.

        This drops at most 300 per event-loop iteration.
        """
        self._close_some(deque(self._connections()), lambda each: each.opening, "connections_refused_suspended")

    def _recheck(self, trust: Trust) -> None:
        """Close the connections of untrusted certificates, unless a later reload has replaced `trust`."""
        if self.certificates and self.certificates.trust is trust:
            self._close_some(deque(self._connections()), lambda each: is_untrusted(client_certificate(each.transport)))

    def _close_some(self, connections: deque[Any], must_close: Callable[[Any], bool], counter: str = "") -> None:
        left = float(_REFUSED_MAX)
        while connections and left > 0:
            connection = connections.popleft()
            left -= 1 if (closes := must_close(connection)) else _LOOK_SHARE
            if closes:
                if counter:
                    self.service.counters.add(counter)
                connection.force_close()
        if connections:
            self.service.reactor.callLater(0, self._close_some, connections, must_close, counter)

    def force_close(self) -> None:
        for connection in self._connections():
            cast(Any, connection).force_close()

    def drain(self) -> defer.Deferred[None]:
        """Close each connection after its queued data, or after `goodbye_timeout_s`. Fire when all are closed."""
        drained: defer.Deferred[None] = defer.Deferred()
        self._drained.append(drained)
        for connection in self._connections():
            cast(Any, connection).finish()
        self.service.write_batcher.flush()
        self._notify_if_drained()
        return drained

    def _on_closed(self, connection: Ended) -> None:
        self._connection_limit.leave(connection.transport.getPeer(), refused=connection.refusal is not None)
        self._notify_if_drained()

    def _notify_if_drained(self) -> None:
        if self._drained and not any(len(each.deadlines) for each in self._services):
            waiting = self._drained
            self._drained = []
            for drained in waiting:
                drained.callback(None)
