"""A request to a listener's web server: finds its resource, limits its body, and sends simple responses."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from twisted.web import server
from twisted.web.error import UnsupportedMethod

from wampha.extensions.web.bodies import IncomingBody
from wampha.extensions.web.refusal import Refused
from wampha.limits import KIB
from wampha.transport.arrivals import SMALL_BYTES
from wampha.transport.http.channel import BaseRequest
from wampha.transport.proxies.forwarded_client import ForwardedClient, ForwardingError
from wampha.transport.websocket.factory import WebSocketFactory

if TYPE_CHECKING:
    from wampha.transport.proxies.trusted_proxies import TrustedProxies

_STEPS_MAX: Final = 200  # path segments; each costs time, and a request line can hold thousands
# The body limit for a resource that has no `body_bytes_max`, and therefore reads no body.
_UNREAD_BYTES_MAX: Final = 64 * KIB
# A client that is still sending may miss the response. So an oversized body is read to its end and dropped, up to this
# multiple of the limit. Beyond that, the connection is closed.
_DROPPED_TIMES_MAX: Final = 8


class Request(BaseRequest, server.Request):
    """A request whose body limit comes from the resource of its path."""

    REFUSED_COUNTER = "web_requests_refused"
    site: Any
    defaultContentType = b"text/plain; charset=utf-8"  # noqa: N815 - Twisted's name
    started_at = 0.0  # when the headers were complete
    route: Any = None  # the result of `Routes.find`
    forwarded_client: ForwardedClient | None = None  # the client, if a trusted proxy reported it
    _bytes_max = _UNREAD_BYTES_MAX
    _buffered: int | None = None  # body bytes in memory; None if the resource reads no body
    _length: int | None = None  # None for a chunked body
    _streaming = False  # True once processing of a streamed body has started

    # ---- the body

    def gotLength(self, length: int | None) -> None:  # noqa: N802 - Twisted's name
        """Find the resource once the headers have arrived. Refuse the request, or prepare for its body."""
        channel = self.channel
        channel.site.counters.add("web_requests")
        self.started_at = channel.site.service.reactor.seconds()
        command, uri, version = channel.request_line
        super().gotLength(length)
        self._length = length
        path = uri.partition(b"?")[0]
        if path.count(b"/") > _STEPS_MAX:
            self.refuse(HTTPStatus.REQUEST_URI_TOO_LONG, f"The path must not have more than {_STEPS_MAX} segments.")
            return
        try:
            self.route = channel.site.routes.find(path)
        except Refused as refusal:
            self.refuse(refusal.status, str(refusal))
            return
        if channel.site.service.proxies is not None and not self._identify_client(channel.site.service.proxies):
            return
        resource = None if self.route is None else self.route.resource
        bytes_max = getattr(resource, "body_bytes_max", None)
        streams = length != 0 and getattr(resource, "streams_bodies", False)
        if bytes_max is not None:
            self._bytes_max = bytes_max
            self._buffered = 0
        if channel.refusal is not None and not self._belongs_to_session(resource):
            self.refuse(HTTPStatus.SERVICE_UNAVAILABLE, channel.refusal)
        elif length is not None and length > self._bytes_max * (1 if streams else _DROPPED_TIMES_MAX):
            self.refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
        elif streams:
            self.content = IncomingBody(length, channel.transport)
            channel.site.service.reactor.callLater(0, self._start_streaming, command, uri, version)

    def _belongs_to_session(self, resource: Any) -> bool:
        """Return True if the request is for an open long-poll session, which the connection limit already counts."""
        has_session = getattr(resource, "has_session", None)
        return has_session is not None and bool(has_session(self.route.rest))

    def _identify_client(self, proxies: TrustedProxies) -> bool:
        """Read the client from a proxy's headers. Refuse the request and return False if that fails.

        This runs for each request, because a proxy sends the requests of several clients over one connection.
        """
        try:
            self.forwarded_client = proxies.client_of(
                self.channel.transport, self.joined_headers(), needed=self._needs_client_address
            )
        except ForwardingError as problem:
            self.refuse(HTTPStatus.BAD_REQUEST, str(problem))
            return False
        if self.forwarded_client is not None:
            self.client = self.forwarded_client.peer
        return True

    @property
    def _needs_client_address(self) -> bool:
        resource = None if self.route is None else self.route.resource
        if isinstance(resource, WebSocketFactory):
            return self.asks_for_websocket
        return resource is not None and not getattr(resource, "needs_no_client_address", False)

    def isSecure(self) -> bool:  # noqa: N802 - Twisted's name
        """Return True if the client uses TLS, to this node or to its proxy."""
        client = self.forwarded_client
        return bool(super().isSecure()) if client is None or client.encrypted is None else client.encrypted

    def getHeader(self, key: Any) -> Any:  # noqa: N802 - Twisted's name
        """Return a header's last value, as `str` if `key` is one. Unlike Twisted's version, tolerate invalid UTF-8."""
        if isinstance(key, bytes):
            return super().getHeader(key)
        value = super().getHeader(key.encode())
        return None if value is None else value.decode(errors="replace")

    def joined_headers(self) -> dict[str, str]:
        """Return the headers by lowercase name, with repeated values joined by commas."""
        lines = self.requestHeaders.getAllRawHeaders()
        return {name.decode("latin-1").lower(): b", ".join(values).decode("latin-1") for name, values in lines}

    def assign_connection(self) -> str | None:
        """Count a trusted proxy's connection under the address of this request's client from now on.

        Return an error message if that address has too many connections, or else None.
        """
        proxies = self.channel.site.service.proxies
        return None if proxies is None else proxies.attach_client(self.channel.transport, self.forwarded_client)

    def handleContentChunk(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._body_bytes += len(data)
        streams = isinstance(self.content, IncomingBody)
        if self._body_bytes > self._bytes_max * (1 if streams else _DROPPED_TIMES_MAX):
            if streams and not self._streaming:
                self.refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
            else:
                self.channel.force_close()
        elif streams:
            self.content.write(data)
        elif self._buffered is not None and self._buffered < self._bytes_max and not self.refused:
            self._buffer(data[: self._bytes_max - self._buffered], self._buffered)

    def _buffer(self, data: bytes, buffered: int) -> None:
        self.content.write(data)
        received = buffered + len(data)
        self._buffered = received
        if received > SMALL_BYTES:
            arrivals = self.channel.site.service.arrivals
            size = min(self._length or arrivals.presumed_size(received, self._bytes_max), self._bytes_max)
            arrivals.grow(self.channel, received, size - received)

    @property
    def _too_long(self) -> str:
        return f"The request body must not exceed {self._bytes_max} bytes."

    # ---- the response

    def requestReceived(self, command: bytes, path: bytes, version: bytes) -> None:  # noqa: N802 - Twisted's name
        if isinstance(self.content, IncomingBody) and not self.refused:
            self.content.end()  # first, because an immediate response removes `content`
            self._start_streaming(command, path, version)
        else:
            super().requestReceived(command, path, version)

    def _start_streaming(self, command: bytes, path: bytes, version: bytes) -> None:
        """Start processing the request while its body is still arriving. Later calls do nothing."""
        if self._streaming or self.refused or self._disconnected:
            return
        self._streaming = True
        self.method = command
        self.uri = path
        self.clientproto = version
        self.path = path.partition(b"?")[0]
        self.args = {}
        self.process()

    def render(self, resrc: Any) -> None:
        """Let the resource respond, or upgrade to WebSocket. An oversized body gets 413, and a wrong path 404."""
        self.setHeader(b"Server", b"wampha")
        self.setHeader(b"X-Content-Type-Options", b"nosniff")
        if self._body_bytes > self._bytes_max:
            self.channel.site.counters.add("web_requests_refused")
            if hasattr(resrc, "on_oversized"):
                resrc.on_oversized(self)
            self.send_text(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
        elif isinstance(resrc, WebSocketFactory):
            self.channel.upgrade(self, resrc)
        elif self.asks_for_websocket and not getattr(resrc, "accepts_websocket", False):
            self._refuse_websocket()
        elif resrc is None:
            self.send_text(HTTPStatus.NOT_FOUND, "This path does not exist.")
        else:
            self._render(resrc)

    def _refuse_websocket(self) -> None:
        """Answer 404 to a handshake at the wrong path. Also audit it, because client libraries rarely show the body."""
        others = ", ".join(self.site.listener.websocket_paths) or "none"
        message = f"This path does not accept WebSocket. WebSocket paths on this port: {others}."
        peer = getattr(self.getClientAddress(), "host", "unix")
        path = self.path.decode("latin-1")
        self.site.service.audit.record("handshake_refused", {"peer": peer, "path": path, "cause": message})
        self.send_text(HTTPStatus.NOT_FOUND, message)

    def _render(self, resource: Any) -> None:
        try:
            body = resource.render(self)
        except UnsupportedMethod as problem:
            methods: Any = problem.allowedMethods
            allowed = sorted(each.decode() for each in methods)
            self.setHeader(b"Allow", ", ".join(allowed))
            self.send_text(HTTPStatus.METHOD_NOT_ALLOWED, f"This path accepts only {' and '.join(allowed)}.")
            return
        if body is not server.NOT_DONE_YET:
            self.send(body)

    @property
    def asks_for_websocket(self) -> bool:
        """Return True if the request has the header `Upgrade: websocket` (RFC 6455)."""
        return (self.getHeader(b"upgrade") or b"").strip().lower() == b"websocket"

    def send_text(self, status: HTTPStatus, message: str) -> object:
        """Respond with one line of text. Return NOT_DONE_YET, for a resource's `render` to return."""
        self.setResponseCode(int(status))
        if status >= HTTPStatus.BAD_REQUEST:  # otherwise caches keep a 404 for minutes after the file appears
            self.setHeader(b"Cache-Control", b"no-store")
        self.send(f"{message}\n".encode(), self.defaultContentType)
        return server.NOT_DONE_YET

    def redirect_to(self, status: HTTPStatus, url: bytes) -> object:
        """Respond with a redirect. Return NOT_DONE_YET."""
        self.setHeader(b"Location", url)
        return self.send_text(status, "Redirecting to the URL in the Location header.")

    def default_headers(self) -> list[tuple[str, str]]:
        max_age = self.channel.site.listener.hsts_max_age
        return [("Strict-Transport-Security", f"max-age={max_age}")] if max_age is not None and self.isSecure() else []

    def finish(self) -> None:
        """Finish the response. If the client is still sending a body, ignore the rest and close the connection."""
        if isinstance(self.content, IncomingBody) and not self.content.complete:
            self.channel.ignore_input()
        super().finish()
