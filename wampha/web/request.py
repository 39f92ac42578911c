"""One request to the web server of a listener."""

from __future__ import annotations

from http import HTTPStatus
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

from twisted.web import server
from twisted.web.error import UnsupportedMethod

from wampha.limits import KIB, MIB
from wampha.transport.http_responses import answer
from wampha.transport.told_client import ForwardingError, ToldClient
from wampha.transport.websocket_factory import WebSocketFactory
from wampha.web.bodies import IncomingBody
from wampha.web.refusal import Refused

if TYPE_CHECKING:
    from wampha.transport.trusted_proxies import TrustedProxies

_KEPT_BYTES: Final = 64 * MIB  # of all bodies that have not come whole, or are not answered, of one listener

_STEPS_MAX: Final = 200  # of a path; each costs time, and the head of a request has room for thousands
# Of a body that nobody reads, since a resource says with `body_bytes_max` how much it wants to have.
_UNREAD_BYTES_MAX: Final = 64 * KIB
# A client that is still sending when it is answered may not see the answer. So what is too long is read to its end and
# dropped; but what goes on for this many times the bound does not end by chance.
_DROPPED_TIMES_MAX: Final = 8


class Request(server.Request):
    """Twisted's, with bounded bodies, and answers of a line of text where there is nothing else to say."""

    site: Any
    channel: Any
    content: Any
    defaultContentType = b"text/plain; charset=utf-8"  # noqa: N815 - Twisted's name
    began = 0.0  # when its head had come
    found: Any = None  # who answers it, as `Routes.find` says
    told_client: ToldClient | None = None  # whose request it is, if a trusted proxy has told
    refused = False  # its connection closes, and nothing more of it is read
    _bytes_max = _UNREAD_BYTES_MAX
    _bytes = 0  # of the body, so far
    _kept: int | None = None  # bytes of it that are in memory; None if nobody wants them
    _begun = False  # whether it was processed before its body had come

    # ---- the body

    def gotLength(self, length: int | None) -> None:  # noqa: N802 - Twisted's name
        """The head has come. Twisted would write a large body into a file."""
        channel = self.channel
        channel.site.service.counters.add("web_requests")
        self.began = channel.site.service.reactor.seconds()
        command, uri, version = channel.request_line
        self.content = BytesIO()
        path = uri.partition(b"?")[0]
        if path.count(b"/") > _STEPS_MAX:
            self.refuse(HTTPStatus.REQUEST_URI_TOO_LONG, f"A path may have {_STEPS_MAX} steps at most.")
            return
        try:
            self.found = channel.site.routes.find(path)
        except Refused as refusal:
            self.refuse(refusal.status, str(refusal))
            return
        if channel.site.service.proxies is not None and not self._learn_client(channel.site.service.proxies):
            return
        resource = None if self.found is None else self.found.answers
        wanted = getattr(resource, "body_bytes_max", None)
        streams = length != 0 and getattr(resource, "streams_bodies", False)
        if wanted is not None:
            self._bytes_max, self._kept = wanted, 0
        if channel.refusal is not None and not self._belongs_to_session(resource):
            self.refuse(HTTPStatus.SERVICE_UNAVAILABLE, channel.refusal)
        elif length is not None and length > self._bytes_max * (1 if streams else _DROPPED_TIMES_MAX):
            self.refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
        elif streams:
            self.content = IncomingBody(length, channel.transport)
            channel.site.service.reactor.callLater(0, self._begin, command, uri, version)

    def _belongs_to_session(self, resource: Any) -> bool:
        """Whether it goes on with a session that is open, and has a place: then its connection is not one too many."""
        has_session = getattr(resource, "has_session", None)
        return has_session is not None and bool(has_session(self.found.rest))

    def _learn_client(self, proxies: TrustedProxies) -> bool:
        """Ask the proxy's headers whose request it is: several people's may come by one connection.

        Returns whether that is known; if not, it was refused.
        """
        lines = self.requestHeaders.getAllRawHeaders()
        headers = {name.decode("latin-1").lower(): b", ".join(values).decode("latin-1") for name, values in lines}
        try:
            self.told_client = proxies.client_of(self.channel.transport, headers, needed=self._is_personal)
        except ForwardingError as problem:
            self.refuse(HTTPStatus.BAD_REQUEST, str(problem))
            return False
        if self.told_client is not None:
            self.client = self.told_client.peer
        return True

    @property
    def _is_personal(self) -> bool:
        """Whether it matters who asks."""
        resource = None if self.found is None else self.found.answers
        if isinstance(resource, WebSocketFactory):
            return self.asks_for_websocket
        return resource is not None and not getattr(resource, "for_everybody", False)

    def isSecure(self) -> bool:  # noqa: N802 - Twisted's name
        """Whether the client speaks TLS, with us or with its proxy."""
        told = self.told_client
        return bool(super().isSecure()) if told is None or told.encrypted is None else told.encrypted

    def getHeader(self, key: Any) -> Any:  # noqa: N802 - Twisted's name
        """The last header of this name, as text if the name is; Twisted's fails where that is not UTF-8."""
        if isinstance(key, bytes):
            return super().getHeader(key)
        value = super().getHeader(key.encode())
        return None if value is None else value.decode(errors="replace")

    def settle(self) -> str | None:
        """Let the connection be this client's alone from here on; returns the sentence for it if it has too many."""
        proxies = self.channel.site.service.proxies
        return None if proxies is None else proxies.settle(self.channel.transport, self.told_client)

    def handleContentChunk(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A part of the body."""
        self._bytes += len(data)
        streams = isinstance(self.content, IncomingBody)
        if self._bytes > self._bytes_max * (1 if streams else _DROPPED_TIMES_MAX):
            if streams and not self._begun:
                self.refuse(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
            else:
                self.channel.cut()
        elif streams:
            self.content.write(data)
        elif self._kept is not None and self._bytes <= self._bytes_max and not self.refused:
            self._keep(data, self._kept)

    def _keep(self, data: bytes, kept: int) -> None:
        site = self.channel.site
        if site.kept_bytes + len(data) > _KEPT_BYTES:
            self.refuse(HTTPStatus.SERVICE_UNAVAILABLE, "Too many requests have a body at the moment; try again.")
            return
        if not kept:
            self.notifyFinish().addBoth(self._forget_body, site)
        self._kept = kept + len(data)
        site.kept_bytes += len(data)
        self.content.write(data)

    def _forget_body(self, _: object, site: Any) -> None:
        site.kept_bytes -= self._kept or 0
        self._kept = 0

    @property
    def _too_long(self) -> str:
        return f"The body may have {self._bytes_max} bytes at most."

    def refuse(self, status: HTTPStatus, sentence: str) -> None:
        """Answer before the request has come whole, and close the connection."""
        if not self.refused:
            self.refused = True
            self.channel.site.service.counters.add("web_requests_refused")
            self.code = int(status)
            self.channel.transport.write(answer(status, sentence, self._listener_headers()))
            self.channel.site.log(self)
            self.channel.stop_listening()
            self.channel.loseConnection()

    # ---- the answer

    def requestReceived(self, command: bytes, path: bytes, version: bytes) -> None:  # noqa: N802 - Twisted's name
        """All of the request has come."""
        if self.refused:
            return
        if isinstance(self.content, IncomingBody):
            self._begin(command, path, version)
            self.content.end()
        else:
            super().requestReceived(command, path, version)

    def _begin(self, command: bytes, path: bytes, version: bytes) -> None:
        """Ask for the answer while the body comes; once."""
        if self._begun or self.refused or self._disconnected:
            return
        self._begun = True
        self.method, self.uri, self.clientproto = command, path, version
        self.path = path.partition(b"?")[0]
        self.args = {}
        self.process()

    def render(self, resrc: Any) -> None:
        """Let the resource answer; what it raises is logged and answered by 500."""
        self.setHeader(b"Server", b"wampha")
        self.setHeader(b"X-Content-Type-Options", b"nosniff")
        if self._bytes > self._bytes_max:
            self.channel.site.service.counters.add("web_requests_refused")
            self.tell(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, self._too_long)
        elif isinstance(resrc, WebSocketFactory):
            self.channel.upgrade(self, resrc)
        elif self.asks_for_websocket and not getattr(resrc, "takes_websocket", False):
            self._refuse_websocket()
        elif resrc is None:
            self.tell(HTTPStatus.NOT_FOUND, "Nothing is at this path.")
        else:
            self._render(resrc)

    def _refuse_websocket(self) -> None:
        """There is none here. The client's library hardly shows the answer, so the log has it, too."""
        others = ", ".join(self.site.websocket_paths) or "nowhere on this port"
        sentence = f"There is no WebSocket at this path, but at: {others}."
        peer, path = getattr(self.getClientAddress(), "host", "unix"), self.path.decode("latin-1")
        self.site.service.audit("handshake_refused", {"peer": peer, "path": path, "cause": sentence})
        self.tell(HTTPStatus.NOT_FOUND, sentence)

    def _render(self, resource: Any) -> None:
        try:
            body = resource.render(self)
        except UnsupportedMethod as problem:
            methods: Any = problem.allowedMethods
            allowed = sorted(each.decode() for each in methods)
            self.setHeader(b"Allow", ", ".join(allowed))
            self.tell(HTTPStatus.METHOD_NOT_ALLOWED, f"This path takes {' and '.join(allowed)}.")
            return
        if body is not server.NOT_DONE_YET:
            self.send(body)

    @property
    def asks_for_websocket(self) -> bool:
        """Whether it is an opening handshake of RFC 6455."""
        return (self.getHeader(b"upgrade") or b"").strip().lower() == b"websocket"

    def tell(self, status: HTTPStatus, sentence: str) -> object:
        """Answer with one line of text; returns what a resource returns that has answered."""
        self.setResponseCode(int(status))
        self.setHeader(b"Content-Type", self.defaultContentType)
        if status >= HTTPStatus.BAD_REQUEST:  # else caches keep a 404 for minutes, though the file has come
            self.setHeader(b"Cache-Control", b"no-store")
        return self.send(f"{sentence}\n".encode())

    def send(self, body: bytes) -> object:
        """Answer with all of a body; likewise."""
        self.setHeader(b"Content-Length", b"%d" % len(body))
        self.write(body)
        self.finish()
        return server.NOT_DONE_YET

    def redirect_to(self, status: HTTPStatus, address: bytes) -> object:
        """Send the client to another address; likewise."""
        self.setHeader(b"Location", address)
        return self.tell(status, "It is at another address.")

    def write(self, data: bytes) -> None:
        """Write a part of the body. The first call adds the listener's headers that the response does not have."""
        if not self.startedWriting and self.channel is not None:
            for name, value in self._listener_headers():
                if not self.responseHeaders.hasHeader(name):
                    self.setHeader(name, value)
        super().write(data)

    def _listener_headers(self) -> list[tuple[str, str]]:
        max_age = self.channel.site.hsts_max_age
        return [("Strict-Transport-Security", f"max-age={max_age}")] if max_age is not None and self.isSecure() else []

    def finish(self) -> None:
        """All of the answer is written. Whoever still sends a body is not read any further."""
        if isinstance(self.content, IncomingBody) and not self.content.complete:
            self.channel.stop_listening()
        super().finish()
