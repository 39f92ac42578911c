"""The client for Twisted. Its requests return Deferreds."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import HostnameEndpoint, wrapClientTLS
from twisted.internet.interfaces import IReactorPluggableNameResolver
from twisted.internet.protocol import Factory, Protocol
from zope.interface import directlyProvides

from wampha_client._client import BaseClient
from wampha_client._route import Tunnel
from wampha_client._scope import Interrupted, Loop, Outcome, Undo
from wampha_client._socket import Socket, Transport

__all__ = ["Client"]


class _Protocol(Protocol):
    def __init__(self, socket: Socket) -> None:
        self._socket: Final = socket

    def makeConnection(self, transport: Any) -> None:
        self._socket.accepted(transport.getPeer().host)
        super().makeConnection(transport)  # type: ignore[no-untyped-call]  # Twisted lacks its types

    def connectionMade(self) -> None:
        transport: Any = self.transport
        transport.setTcpNoDelay(True)
        self._socket.connection_made(
            Transport(transport.write, transport.loseConnection, transport.abortConnection, transport.fileno)
        )

    def dataReceived(self, data: bytes) -> None:
        self._socket.data_received(data)

    def connectionLost(self, reason: Any = None) -> None:
        self._socket.connection_lost(reason.value)


class _ProxiedProtocol(_Protocol):
    """A connection that first opens a tunnel."""

    transport: Any

    def __init__(self, socket: Socket, tunnel: Tunnel, tls_options: object) -> None:
        super().__init__(socket)
        self._tunnel: Final = tunnel
        self._tls_options: Final = tls_options
        self.opened: Final[Deferred[object]] = Deferred(lambda _: self.transport.abortConnection())

    def connectionMade(self) -> None:
        self.transport.write(self._tunnel.request)

    def dataReceived(self, data: bytes) -> None:
        if self.opened.called:
            super().dataReceived(data)
            return
        try:
            is_open = self._tunnel.receive(data)
        except ConnectionError as error:
            self._socket.connection_lost(error)  # which cancels `opened`
            return
        if is_open:
            if self._tls_options:
                self.transport.startTLS(self._tls_options)
            super().connectionMade()
            self.opened.callback(None)


class _ArrangingReactor:
    """The reactor for one `HostnameEndpoint`. Its resolver lets the socket choose the order of the addresses."""

    def __init__(self, reactor: Any, socket: Socket) -> None:
        self._reactor: Final = reactor
        self._socket: Final = socket
        self.nameResolver: Final = self
        directlyProvides(self, IReactorPluggableNameResolver)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    def connectTCP(self, host: str, *args: Any, **options: Any) -> Any:
        self._socket.trying(host)
        return self._reactor.connectTCP(host, *args, **options)

    def resolveHostName(self, receiver: Any, *args: Any, **options: Any) -> Any:
        return self._reactor.nameResolver.resolveHostName(_ArrangingReceiver(receiver, self._socket), *args, **options)


class _ArrangingReceiver:
    """An `IResolutionReceiver` that passes the addresses on when it has them all."""

    def __init__(self, receiver: Any, socket: Socket) -> None:
        self._found: Final[list[Any]] = []
        self._receiver: Final = receiver
        self._socket: Final = socket
        self.resolutionBegan: Final = receiver.resolutionBegan
        self.addressResolved: Final = self._found.append

    def resolutionComplete(self) -> None:
        for address in self._socket.resolved(self._found, lambda each: each.host):
            self._receiver.addressResolved(address)
        self._receiver.resolutionComplete()


class _Loop(Loop):
    @property
    def _reactor(self) -> Any:
        return import_module("twisted.internet.reactor")  # only now, so that the application can choose one

    def later(self, seconds: float, action: Callable[[], object]) -> Undo:
        timer = self._reactor.callLater(seconds, action)
        return lambda: timer.active() and timer.cancel()

    def future[T](self, outcome: Outcome[T]) -> Awaitable[T]:
        def cancel(_: object) -> None:
            outcome.cancel()

        def pass_on() -> None:
            if deferred.called:
                return
            if outcome.error is None:
                deferred.callback(outcome.value)
            else:
                deferred.errback(outcome.error)

        deferred: Deferred[T] = Deferred(cancel)
        outcome.when_done(lambda: self.later(0, pass_on))  # or the application's code would run in the middle of ours
        return deferred

    def start(self, awaitable: Awaitable[Any], outcome: Outcome[Any]) -> Undo:
        async def wait() -> Any:
            return await awaitable

        def failed(failure: Any) -> None:
            outcome.settle(
                error=Interrupted("The task was canceled.") if failure.check(CancelledError) else failure.value
            )

        return Deferred.fromCoroutine(wait()).addCallbacks(outcome.settle, failed).cancel

    @contextmanager
    def on_stop(self, action: Callable[[], Awaitable[None]]) -> Iterator[None]:
        has_fired = False

        def fire() -> Awaitable[None]:
            nonlocal has_fired
            has_fired = True
            return action()

        trigger = self._reactor.addSystemEventTrigger("before", "shutdown", fire)
        try:
            yield
        finally:
            if not has_fired:  # Twisted objects to the removal of a trigger that has run
                self._reactor.removeSystemEventTrigger(trigger)

    def connect(self, socket: Socket, tls: Any, tunnel: Tunnel | None) -> Awaitable[object]:
        uri = socket.uri
        options = None
        endpoint: Any = HostnameEndpoint(
            _ArrangingReactor(self._reactor, socket), (tunnel or uri).host, (tunnel or uri).port
        )
        if uri.secure:
            from twisted.internet.ssl import optionsForClientTLS  # noqa: PLC0415 - needs pyOpenSSL

            options = (tls or optionsForClientTLS)(uri.host)
            if options is None:
                raise TypeError("The function `tls` must return TLS options.")
            endpoint = endpoint if tunnel else wrapClientTLS(options, endpoint)
        factory: Any = Factory.forProtocol(
            lambda: _ProxiedProtocol(socket, tunnel, options) if tunnel else _Protocol(socket)
        )
        factory.noisy = False
        connected: Deferred[Any] = endpoint.connect(factory)
        return connected.addCallback(lambda protocol: protocol.opened) if tunnel else connected


class Client(BaseClient):
    """A connection to a Wampha cluster that outlasts its nodes."""

    _create_loop = _Loop

    def serve(self, timeout_s: float = 20) -> Deferred[None]:
        """Run the client until the reactor stops, as on Ctrl-C or SIGTERM, and then `drain` it within `timeout_s`.

        The reactor waits for the drain. The Deferred ends like that of `closed`.
        """
        return Deferred.fromCoroutine(self._serve_until_stopped(timeout_s))
