"""The client for Twisted. Its requests return Deferreds."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any, Final

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import HostnameEndpoint, wrapClientTLS
from twisted.internet.protocol import Factory, Protocol

from wampha_client._client import BaseClient
from wampha_client._route import Tunnel
from wampha_client._scope import Interrupted, Loop, Outcome, T, Undo
from wampha_client._socket import Socket, Transport

__all__ = ["Client"]


class _Protocol(Protocol):
    def __init__(self, socket: Socket) -> None:
        self._socket: Final = socket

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


class _Loop(Loop):
    @property
    def _reactor(self) -> Any:
        return import_module("twisted.internet.reactor")  # only now, so that the application can choose one

    def later(self, seconds: float, action: Callable[[], object]) -> Undo:
        timer = self._reactor.callLater(seconds, action)
        return lambda: timer.active() and timer.cancel()

    def future(self, outcome: Outcome[T]) -> Awaitable[T]:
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
        endpoint: Any = HostnameEndpoint(self._reactor, (tunnel or uri).host, (tunnel or uri).port)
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
