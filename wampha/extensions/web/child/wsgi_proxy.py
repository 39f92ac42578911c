"""Path type `wsgi`: pass each request to the path's program, over connections that stay open.

A request is never sent twice. A connection is reused only after a complete response, and closes in all other cases.
"""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final

from twisted.internet import defer
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from twisted.web.client import ResponseDone, ResponseFailed
from twisted.web.http_headers import Headers
from twisted.web.iweb import UNKNOWN_LENGTH

from wampha.extensions.web.bodies import IncomingBody
from wampha.extensions.web.child.connection import HEADER, encode_connection
from wampha.extensions.web.child.proxy import ProgramProxy
from wampha.extensions.web.child.wsgi_messages import END, MessageReceiver, RequestHead, ResponseHead, pack
from wampha.extensions.web.origin import origin_of
from wampha.extensions.web.proxy import request_headers
from wampha.extensions.web.tunnel import quiet_factory
from wampha.system.twisted_internals import send_direct

_IDLE_CONNECTIONS_MAX: Final = 16  # further ones close after their response
_URI: Final = re.compile(rb"[!-~]+")  # printable ASCII (RFC 3986, section 2)
_DONE: Final = Failure(ResponseDone())


class WsgiProxy(ProgramProxy):
    """A path whose backend is a WSGI application in a child process."""

    def forward(self, request: Any, body: IncomingBody | None) -> Any:
        """Send a request to the program. The Deferred gives its `Response`. Raises ValueError for an invalid URL."""
        start = pack(_head_of(request, body))
        if body is None:
            start += END
        idle = self.program.idle_connections
        while idle:
            connection = idle.pop()
            sent = send_direct(connection.transport, start)
            if sent:
                return connection.complete_request(start[sent:], body)
            connection.transport.abortConnection()  # the program has just closed it, and got no byte of this request
        connecting = self.program.connect(quiet_factory(partial(ProgramConnection, idle)))
        return connecting.addCallback(ProgramConnection.complete_request, start, body)


def _head_of(request: Any, body: IncomingBody | None) -> RequestHead:
    if not _URI.fullmatch(request.uri):
        raise ValueError("invalid URL")
    origin = origin_of(request)
    headers = request_headers(request)
    headers.pop(HEADER, None)  # as for a `resource` path, the program never sees a client's value
    headers[b"Host"] = [origin.host.encode()]
    length = 0 if body is None else body.length
    return RequestHead(
        request.method,
        request.uri,
        request.prepath,
        request.postpath,
        headers,
        encode_connection(request, origin),
        length if isinstance(length, int) else None,
    )


class Response:
    """A program's response, with the parts of Twisted's `IResponse` that `ProxiedRequest` uses."""

    def __init__(self, head: ResponseHead, connection: ProgramConnection) -> None:
        self.code: Final = head.code
        self.phrase: Final = head.phrase
        self.headers: Final = Headers(head.headers)
        self.length: Final = UNKNOWN_LENGTH if head.length is None else head.length
        self._connection: Final = connection

    def deliverBody(self, receiver: Any) -> None:  # noqa: N802 - Twisted's name
        """Pass the body to a protocol. Call this at once, because nothing buffers the body."""
        self._connection.receiver = receiver
        receiver.makeConnection(self._connection.transport)


class ProgramConnection(MessageReceiver):
    """The node's side of a connection to a WSGI program."""

    receiver: Any = None  # the protocol that gets the body of the current response
    _response: Any = None  # a Deferred, until the head of the response arrives

    def __init__(self, idle: list[ProgramConnection]) -> None:
        """The connection is in `idle` between requests."""
        super().__init__()
        self._idle: Final = idle

    def complete_request(self, unsent: bytes, body: IncomingBody | None) -> Any:
        """Send the rest of a request. The Deferred gives its `Response`. Cancelling it closes the connection."""
        self._response = defer.Deferred(self._cancel)
        self.transport.write(unsent)
        if body is not None:
            self.transport.registerProducer(body, True)
            body.startProducing(self).addCallback(self._end_request)
        return self._response

    def write(self, data: bytes) -> None:
        """Send a piece of the request's body."""
        self.transport.write(pack(data))

    def _end_request(self, _: None) -> None:
        self.transport.unregisterProducer()
        self.transport.write(END)

    def _cancel(self, _: object) -> None:
        self._response = None
        self.transport.abortConnection()

    def on_head(self, fields: list[Any]) -> None:
        response = self._response
        self._response = None
        response.callback(Response(ResponseHead(*fields), self))

    def on_body(self, data: bytes) -> None:
        self.receiver.dataReceived(data)

    def on_end(self) -> None:
        receiver = self.receiver
        self.receiver = None
        receiver.connectionLost(_DONE)
        if self.transport.disconnecting or len(self._idle) >= _IDLE_CONNECTIONS_MAX:
            self.transport.loseConnection()
        else:
            self.transport.resumeProducing()  # a slow client may have paused it
            self._idle.append(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        if self in self._idle:
            self._idle.remove(self)
        response = self._response
        receiver = self.receiver
        self._response = None
        self.receiver = None
        if response is not None:
            response.errback(ResponseFailed([reason]))
        elif receiver is not None:
            receiver.connectionLost(reason)
