"""A reverse proxy: requests go on to another web server, and its answers back, both as they come."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any, Final

from twisted.internet.interfaces import IPushProducer
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from twisted.web.client import Agent, HTTPConnectionPool, ResponseDone
from twisted.web.http import PotentialDataLoss
from twisted.web.http_headers import Headers
from twisted.web.iweb import UNKNOWN_LENGTH
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET
from zope.interface import implementer

from wampha.logger import Logger, reason_of
from wampha.web.bodies import IncomingBody
from wampha.web.context import WebContext
from wampha.web.origin import origin_of
from wampha.web.tunnel import HandshakePool, ServerEnd

_CONNECT_S: Final = 10.0
_UNUSED_S: Final = 30  # for which a connection to the server waits for the next request; many servers close after 60
_UNUSED: Final = 8  # connections that do
# Requests without a body that Twisted sends once more if the server has just closed the connection that was to be used
# again. Of another one nobody knows whether it has had an effect: it gets a new connection.
_REPEATABLE: Final = frozenset((b"GET", b"HEAD", b"OPTIONS", b"DELETE", b"TRACE"))
# Of one connection and not of the message (RFC 9110, section 7.6.1), or made anew by Twisted.
_OF_THE_CONNECTION: Final = frozenset(
    b"connection content-length expect host keep-alive proxy-authenticate proxy-authorization proxy-connection te "
    b"trailer transfer-encoding upgrade".split()
)
_OF_PROXIES: Final = frozenset(
    b"forwarded x-forwarded-for x-forwarded-host x-forwarded-port x-forwarded-proto x-real-ip".split()
)


def passed_on(headers: Headers, left_out: frozenset[bytes] = _OF_THE_CONNECTION) -> Headers:
    """The headers of a message that the next server may see."""
    named = {name.strip().lower() for value in headers.getRawHeaders(b"connection", []) for name in value.split(b",")}
    return Headers(
        {name: values for name, values in headers.getAllRawHeaders() if name.lower() not in left_out | named}
    )


class ReverseProxy(Resource):
    """All below one path."""

    isLeaf = True  # noqa: N815 - Twisted's name
    streams_bodies = True
    accepts_websocket = True
    reuses_connections = True
    _log = Logger(namespace="wampha.web")

    def __init__(self, context: WebContext) -> None:
        super().__init__()
        settings = context.settings
        self.body_bytes_max: Final[int] = settings.body_bytes_max
        self.timeout_s: Final[float] = settings.timeout_s
        self.context: Final = context
        self._fresh: Final = self.agent_for(connection_pool(context.reactor, kept=False))
        self._reusing: Final = self.agent_for(connection_pool(context.reactor, kept=self.reuses_connections))
        self._handshakes: Final = self.agent_for(HandshakePool())
        self._url: Final[bytes] = settings.url.encode()
        self._path: Final = settings.path.rstrip("/").encode()
        self._requests_max: Final[int] = settings.requests_max
        self._requests = 0

    def render(self, request: Any) -> object:
        """Pass any method on."""
        if self._requests >= self._requests_max or not self.context.descriptors.take():
            self.context.counters.add("web_requests_refused")
            return request.send_text(HTTPStatus.SERVICE_UNAVAILABLE, "Too many requests at the moment; try again.")
        self._requests += 1
        request.notifyFinish().addBoth(self.release)
        Exchange(self, request).start()
        return NOT_DONE_YET

    def release(self, _: object = None) -> None:
        """Free the place of a request or tunnel that has ended."""
        self._requests -= 1
        self.context.descriptors.give_back()

    def agent_for(self, pool: Any) -> Any:
        """Return an agent that connects to the server through this pool."""
        return Agent(self.context.reactor, connectTimeout=_CONNECT_S, pool=pool)

    def ask(self, request: Any, body: Any) -> Any:
        """Send a request to the server. Return a Deferred of its response, or of a `ServerEnd` after a 101."""
        headers = self.headers_for(request)
        agent = self._reusing if body is None and request.method in _REPEATABLE else self._fresh
        if body is None and request.method == b"GET" and request.asks_for_websocket:
            agent = self._handshakes
            headers.setRawHeaders(b"Upgrade", [b"websocket"])
            headers.setRawHeaders(b"Connection", [b"Upgrade"])
        return agent.request(request.method, self.address_of(request), headers, body)

    def address_of(self, request: Any) -> bytes:
        """Where the server has what a request asks for; each step as the client wrote it."""
        path, question, query = request.uri.partition(b"?")
        below: bytes = b"/".join((b"", *path[1:].split(b"/")[len(request.prepath) :]))
        if not request.postpath:
            below = b"" if self._url.count(b"/") > 2 else b"/"
        address: bytes = self._url + below + question + query
        return address

    def headers_for(self, request: Any) -> Headers:
        """What the server is told, with the client as we see it."""
        headers, origin = passed_on(request.requestHeaders, _OF_THE_CONNECTION | _OF_PROXIES), origin_of(request)
        headers.setRawHeaders("X-Forwarded-For", [origin.address or "unknown"])
        if origin.address:
            headers.setRawHeaders("X-Real-IP", [origin.address])
        headers.setRawHeaders("X-Forwarded-Proto", ["https" if origin.encrypted else "http"])
        headers.setRawHeaders("X-Forwarded-Host", [origin.host])
        headers.setRawHeaders("X-Forwarded-Port", [origin.port])
        return headers

    def location_for(self, location: bytes) -> bytes:
        """An address of the server as the client can reach it."""
        rest = location.removeprefix(self._url)
        return (self._path + rest or b"/") if rest != location and rest[:1] in (b"", b"/", b"?") else location

    def say_unreachable(self, problem: str) -> None:
        """Tell the log."""
        self._log.warn("{url} does not answer requests: {problem}", url=self._url.decode(), problem=problem)


@implementer(IPushProducer)
class Exchange(Protocol):
    """One request, and its answer as it comes."""

    transport: Any

    def __init__(self, proxy: ReverseProxy, request: Any) -> None:
        self._proxy: Final = proxy
        self._request: Final = request
        self._asked: Any = None  # until there is an answer
        self._timer: Any = None
        self._paused = False
        self._over = False
        self._late = False  # whether the server has not answered in time

    def start(self) -> None:
        """Ask the server."""
        proxy, request = self._proxy, self._request
        request.notifyFinish().addErrback(self._client_gone)
        body = request.content if isinstance(request.content, IncomingBody) else None
        self._watch()
        try:
            self._asked = proxy.ask(request, body)
        except ValueError:  # Twisted's, for what no server could read
            self._refuse(HTTPStatus.BAD_REQUEST, "The address or method of this request cannot be passed on.")
            return
        self._asked.addCallbacks(self._answered, self._failed)

    def _switched(self, server: ServerEnd) -> None:
        """Give the connection to this client alone, and open the tunnel."""
        proxy, request = self._proxy, self._request
        if self._over:
            server.transport.abortConnection()
        elif (refusal := request.assign_connection()) is not None:
            server.transport.abortConnection()
            proxy.context.counters.add("web_requests_refused")
            self._refuse(HTTPStatus.SERVICE_UNAVAILABLE, refusal)
        else:
            self._end()
            server.open_tunnel(request.channel, proxy.context.service, proxy.release)

    def _answered(self, response: Any) -> None:
        if isinstance(response, ServerEnd):
            self._switched(response)
            return
        if self._over:
            response.deliverBody(self)
            self.transport.loseConnection()
            return
        request = self._request
        request.setResponseCode(response.code, response.phrase)
        closing = request.responseHeaders.hasHeader(b"Connection")
        request.responseHeaders = passed_on(response.headers)
        if closing:
            request.setHeader(b"Connection", b"close")
        for location in response.headers.getRawHeaders(b"location", [])[:1]:
            request.setHeader(b"Location", self._proxy.location_for(location))
        if response.length is not UNKNOWN_LENGTH and request.method != b"HEAD":
            request.setHeader(b"Content-Length", b"%d" % response.length)
        request.defaultContentType = None
        request.write(b"")
        request.registerProducer(self, True)
        response.deliverBody(self)
        if self._paused:
            self.transport.pauseProducing()

    def _failed(self, failure: Failure) -> None:
        if self._over:
            return
        if self._late:
            self._proxy.context.counters.add("web_requests_timed_out")
            self._refuse(HTTPStatus.GATEWAY_TIMEOUT, "The server behind this path does not answer in time.")
        else:
            self._proxy.say_unreachable(reason_of(failure))
            self._refuse(HTTPStatus.BAD_GATEWAY, "The server behind this path cannot be reached.")

    def _refuse(self, status: HTTPStatus, sentence: str) -> None:
        self._end()
        self._request.send_text(status, sentence)

    def _end(self) -> None:
        self._over = True
        if self._timer is not None and self._timer.active():
            self._timer.cancel()

    def _client_gone(self, _: Failure) -> None:
        if not self._over:
            self._end()
            self.stopProducing()

    # ---- the answer

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A part of it."""
        if not self._over:
            self._timer.reset(self._proxy.timeout_s)
            self._request.write(data)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """It is complete, or the server is gone."""
        if self._over:
            return
        self._end()
        self._request.unregisterProducer()
        if reason.check(ResponseDone, PotentialDataLoss):
            self._request.finish()
        else:  # what is missing cannot be told otherwise any more
            self._request.channel.cut()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The client has enough to read."""
        self._paused = True
        if self.transport is not None:
            self.transport.pauseProducing()

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Go on."""
        self._paused = False
        if self.transport is not None:
            self.transport.resumeProducing()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Nobody reads any more."""
        if self.transport is not None:
            self.transport.stopProducing()
        elif self._asked is not None:
            self._asked.cancel()

    # ---- deadlines

    def _watch(self) -> None:
        reactor: Any = self._proxy.context.reactor
        self._timer = reactor.callLater(self._proxy.timeout_s, self._look)

    def _look(self) -> None:
        """Nothing was heard of the server: who waits for the client's body, or for him to read, is not late."""
        body = self._request.content
        if self._paused or (isinstance(body, IncomingBody) and not body.complete):
            self._watch()
        elif self.transport is None:
            self._late = True
            self._asked.cancel()
        else:
            self._end()
            self._proxy.context.counters.add("web_requests_timed_out")
            self.transport.stopProducing()
            self._request.channel.cut()


def connection_pool(reactor: Any, kept: bool) -> Any:
    """Connections, which are used again if they are `kept`."""
    pool: Any = HTTPConnectionPool(reactor, persistent=kept)
    pool._factory.noisy = False  # it would write two lines about each connection
    pool.maxPersistentPerHost = _UNUSED
    pool.cachedConnectionTimeout = _UNUSED_S
    return pool


def reverse_proxy(context: WebContext) -> ReverseProxy:
    """For type `proxy`."""
    return ReverseProxy(context)
