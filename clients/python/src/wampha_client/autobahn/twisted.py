"""Replacements for the names in `autobahn.twisted.component` and `autobahn.twisted.wamp`.

`run`, `ApplicationSession`, `ApplicationSessionFactory` and `Session` are Autobahn's own.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from typing import Any, Final

from autobahn.rawsocket.util import parse_url as parse_rawsocket_url
from autobahn.twisted import component, wamp
from autobahn.twisted.component import run
from autobahn.twisted.wamp import ApplicationSession, ApplicationSessionFactory, Session
from autobahn.websocket.util import parse_url as parse_websocket_url
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import SSL4ClientEndpoint, TCP4ClientEndpoint
from twisted.internet.error import ConnectingCancelledError, ConnectionDone, ConnectionLost
from twisted.python.failure import Failure

from wampha_client.autobahn import _internals
from wampha_client.autobahn._component import MovableComponent
from wampha_client.autobahn._leg import Leg
from wampha_client.autobahn._options import HEARTBEAT_S, checked_heartbeat, checked_urls
from wampha_client.autobahn._transport import Stream
from wampha_client.autobahn._txaio import txaio
from wampha_client.autobahn._wire import Series, Wire

__all__ = ["ApplicationRunner", "ApplicationSession", "ApplicationSessionFactory", "Component", "Session", "run"]


class Component(MovableComponent, component.Component):
    """Autobahn's `Component`. Its session moves among its `transports`, which must all lead to one cluster."""

    def __init__(self, *args: Any, heartbeat_s: float | None = HEARTBEAT_S, **kwargs: Any) -> None:
        """All other arguments are Autobahn's.

        Args:
            heartbeat_s: The session ends if its Wampha node is silent for three such intervals. The component then
                reconnects as usual. The default is 10, and None means no heartbeat.
        """
        super().__init__(*args, heartbeat_s=heartbeat_s, **kwargs)


class ApplicationRunner(wamp.ApplicationRunner):
    """Autobahn's `ApplicationRunner`. Its session moves among its URLs, which must all lead to one cluster."""

    def __init__(
        self, url: str | Sequence[str], *args: Any, heartbeat_s: float | None = HEARTBEAT_S, **kwargs: Any
    ) -> None:
        """All other arguments are Autobahn's.

        Args:
            url: A load balancer's URL, or a list of the nodes' URLs in the order to try.
            heartbeat_s: The session ends if its Wampha node is silent for three such intervals. With `auto_reconnect`,
                the runner then continues with the next URL. The default is 10, and None means no heartbeat.
        """
        first, *others = checked_urls(url)
        self._other_urls: Final = others
        self._series: Final = Series(checked_heartbeat(heartbeat_s))
        super().__init__(first, *args, **kwargs)

    def run(
        self,
        make: Any,
        start_reactor: bool = True,
        auto_reconnect: bool = False,
        log_level: str = "info",
        endpoint: Any = None,
        *args: Any,
        **kwargs: Any,
    ) -> Any:
        if _internals.is_supported():
            routes = {url: _Route(self, url, endpoint) for url in [self.url, *self._other_urls]}
            endpoint = _MovingEndpoint(routes, self._series)
        return super().run(make, start_reactor, auto_reconnect, log_level, endpoint, *args, **kwargs)


class _Route:
    """The way to one URL of a runner."""

    def __init__(self, runner: ApplicationRunner, url: str, endpoint: Any) -> None:
        self._runner: Final = copy.copy(runner)
        self._runner.url = url
        self._tls: Any = None
        self._endpoint: Final = endpoint or self._default_endpoint(url)

    def _default_endpoint(self, url: str) -> Any:
        """Build the endpoint that Autobahn's runner would. Its own keeps each connection until the reactor stops."""
        from twisted.internet import reactor  # noqa: PLC0415 - only now, so that the application can choose one

        parse: Any = parse_rawsocket_url if url.startswith("rs") else parse_websocket_url
        is_secure, host, port, *_ = parse(url)
        self._tls = self._runner.ssl
        if self._tls is not None and not is_secure:
            raise RuntimeError("The argument `ssl` conflicts with a URL without TLS. Begin each URL with wss: or rss:.")
        if self._tls is None and is_secure:
            from twisted.internet.ssl import optionsForClientTLS  # noqa: PLC0415 - needs pyOpenSSL

            self._tls = optionsForClientTLS(host)
        if (proxy := self._runner.proxy) is not None:
            return TCP4ClientEndpoint(reactor, proxy["host"], proxy["port"])
        if is_secure:
            return SSL4ClientEndpoint(reactor, host, port, self._tls)
        return TCP4ClientEndpoint(reactor, host, port)

    def open(self, leg: Leg, make_handler: Any) -> Deferred[Any]:
        """Open a connection with a protocol factory of Autobahn's runner, so that all its options apply."""
        taker = _FactoryTaker()
        wamp.ApplicationRunner.run(self._runner, object, start_reactor=False, endpoint=taker)
        _internals.set_session_maker(taker.factory, make_handler)
        if self._tls is not None and self._runner.proxy is not None:
            taker.factory.contextFactory = self._tls
        connecting: Deferred[Any] = self._endpoint.connect(taker.factory)
        return connecting.addCallback(leg.follow)


class _FactoryTaker:
    """An endpoint that only keeps the factory. It never connects, so the runner adds no trigger to the reactor."""

    factory: Any = None

    def connect(self, factory: Any) -> Deferred[Any]:
        self.factory = factory
        return Deferred()


class _MovingEndpoint:
    """The runner's endpoint. Each of its connections is a wire, which lasts through all moves."""

    def __init__(self, routes: dict[str, _Route], series: Series) -> None:
        self._routes: Final = routes  # by URL
        self._urls: Final = list(routes)
        self._series: Final = series
        self._turn = 0  # the index of the next connection's URL

    def connect(self, factory: Any) -> Deferred[Any]:
        return Deferred.fromCoroutine(self._connect(factory))

    async def _open_any(self, make_session: Callable[[], Any]) -> Wire:
        """Try each URL once, and raise the last error."""
        for _ in self._urls[1:]:
            try:
                return await self._open_next(make_session)
            except (CancelledError, ConnectingCancelledError):
                raise
            except Exception:
                continue
        return await self._open_next(make_session)

    async def _open_next(self, make_session: Callable[[], Any]) -> Wire:
        url = self._urls[self._turn]
        self._continue_after(url)
        wire = Wire(url, self._urls, self._open_further, self._series)
        await self._routes[url].open(wire.connection, lambda: wire.adopt(make_session()))
        return wire

    async def _connect(self, factory: Any) -> Any:
        wire = await self._open_any(_internals.session_maker(factory))
        front = _build_front(factory, wire)
        front.makeConnection(Stream(wire))

        def report_end() -> None:
            self._continue_after(wire.connection.url)
            front.connectionLost(Failure(ConnectionDone() if wire.connection.was_clean else ConnectionLost()))

        wire.ended.when_done(lambda: txaio.call_later(0, report_end))  # never before the runner has the connection
        return front

    def _open_further(self, leg: Leg) -> Deferred[Any]:
        return self._routes[leg.url].open(leg, lambda: leg.handler)

    def _continue_after(self, url: str) -> None:
        self._turn = (self._urls.index(url) + 1) % len(self._urls)


def _build_front(factory: Any, wire: Wire) -> Any:
    """Let the runner's factory build a `_Front`. A `ClientService` wraps both, so that it learns of the end."""
    autobahn_factory = factory.buildProtocol(None).factory
    autobahn_factory.buildProtocol = lambda _address: _Front(wire)
    try:
        return factory.buildProtocol(None)
    finally:
        del autobahn_factory.buildProtocol


class _Front:
    """The protocol that the runner returns. Its other attributes are those of the session's transport."""

    def __init__(self, wire: Wire) -> None:
        self._wire: Final = wire
        self.transport: Stream | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wire.transport, name)

    def makeConnection(self, transport: Stream) -> None:
        self.transport = transport

    def connectionLost(self, reason: object) -> None:
        """Do nothing, since the wire has notified the session."""
