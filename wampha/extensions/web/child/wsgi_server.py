"""Serve the node's requests with Twisted's WSGI gateway, in the program's process."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from http import HTTPStatus
from threading import Event
from typing import Any, Final

from twisted.internet.protocol import ServerFactory, connectionDone
from twisted.python.failure import Failure
from twisted.web.http import NO_BODY_CODES, Request
from twisted.web.http_headers import Headers
from twisted.web.wsgi import WSGIResource

from wampha.extensions.web.child.connection import decode_connection
from wampha.extensions.web.child.wsgi_messages import (
    END,
    PIECE_BYTES,
    MessageReceiver,
    RequestHead,
    ResponseHead,
    pack,
)
from wampha.limits import MIB
from wampha.system.twisted_internals import buffered_bytes, write_direct

# Below this total, a slow client occupies no thread. Above it, each thread waits for its own client.
_UNREAD_RESPONSE_BYTES_MAX: Final = 32 * MIB
_POLL_S: Final = 0.02
_STATUS_MAX: Final = 999
_PHRASE: Final = re.compile(rb"[\t -~\x80-\xff]*")  # RFC 9112, section 4


class WsgiServer(ServerFactory):
    """A WSGI application with its threads, and its connections to the node."""

    def __init__(self, reactor: Any, threads: Any, application: Any) -> None:
        self.transports: frozenset[Any] = frozenset()  # replaced, never changed, because the threads read it
        self.reactor: Final = reactor
        self.threads: Final = threads
        self.application: Final = application

    def buildProtocol(self, addr: object) -> NodeConnection:  # noqa: N802 - Twisted's name
        return NodeConnection(self)

    def wait_for_room(self, transport: Any) -> None:
        """Block this thread while its connection is behind, and too much output of all connections is unread."""
        while transport.connected and buffered_bytes(transport) > transport.bufferSize and self._is_full():
            time.sleep(_POLL_S)

    def _is_full(self) -> bool:
        return sum(map(buffered_bytes, self.transports)) > _UNREAD_RESPONSE_BYTES_MAX


class NodeConnection(MessageReceiver):
    """The program's side of a connection to the node. A request takes a thread only once its body is complete."""

    _request: Any = None  # until the end of its response is written

    def __init__(self, server: WsgiServer) -> None:
        super().__init__()
        self.server: Final = server

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.server.transports |= {self.transport}

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        self.server.transports -= {self.transport}
        if self._request is not None:
            self._request.connectionLost(reason)

    def getPeer(self) -> None:  # noqa: N802 - Twisted's name
        """Return no address to Twisted's `Request`. Each request brings its own addresses."""

    getHost = getPeer  # noqa: N815 - Twisted's name

    def on_head(self, fields: list[Any]) -> None:
        self._request = WsgiRequest(self, RequestHead(*fields))

    def on_body(self, data: bytes) -> None:
        self._request.content.write(data)

    def on_end(self) -> None:
        self._request.start()

    def send(self, data: bytes, is_last: bool) -> None:
        """Write messages of the current response."""
        write_direct(self.transport, data)
        if is_last:
            self._request = None


class WsgiRequest(Request):
    """A request whose response is built in the application's thread.

    Twisted's gateway asks the reactor to run each step of a response. This object stands in for the reactor and the
    thread pool, and runs the steps at once. So a small response changes threads only once.
    """

    content: Any
    transport: Any
    _unsent: int | None = None  # bytes of the declared body
    _unpaced_bytes = 0  # sent since the thread last waited
    _has_ended = False  # the connection may already serve another request, so this one must not use it
    _has_surplus = False  # the application has produced data that no client will get
    _parts: Generator[bytes] | None = None  # of the body

    def __init__(self, connection: NodeConnection, head: RequestHead) -> None:
        super().__init__(connection)  # type: ignore[arg-type]  # it needs only the transport and two addresses
        self._connection: Final = connection
        self._server: Final = connection.server
        self.method = head.method
        self.uri = head.uri
        self.clientproto = b"HTTP/1.1"
        self.prepath = head.prepath
        self.postpath = head.postpath
        self.requestHeaders = Headers(head.headers)
        self._is_secure, self.client, self.host = decode_connection(head.connection)
        self.gotLength(head.length)

    def isSecure(self) -> bool:  # noqa: N802 - Twisted's name
        return self._is_secure

    def start(self) -> None:
        """Queue the request for a thread. Call this when its body is complete."""
        length = self.content.tell()
        if length or self.method in (b"POST", b"PUT"):  # WSGI frameworks read only as many bytes as this says
            self.requestHeaders.setRawHeaders(b"Content-Length", [b"%d" % length])
        self.content.seek(0)
        gateway: Any = WSGIResource
        gateway(reactor=self, threadpool=self, application=self._call_application).render(self)

    def callInThread(self, run: Callable[[], None]) -> None:  # noqa: N802 - Twisted's name
        self._server.threads.callInThread(self._run, run)

    # ---- in the application's thread

    def _run(self, run: Callable[[], None]) -> None:
        try:
            run()
        finally:
            self.loseConnection()
            if self._parts is not None:
                self._parts.close()  # Twisted omits this after an error
            self.content.close()

    def _call_application(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterator[bytes]:
        self._parts = self._wanted_parts(self._server.application(environ, start_response))
        return self._parts

    def _wanted_parts(self, body: Iterable[bytes]) -> Generator[bytes]:
        """Yield the body's parts until one is surplus. Always close the body (PEP 3333)."""
        try:
            for part in body:
                yield part
                if self._has_surplus:
                    return
        finally:
            if hasattr(body, "close"):
                body.close()

    def callFromThread(self, step: Callable[..., None], *arguments: Any) -> None:  # noqa: N802 - Twisted's name
        step(*arguments)

    def write(self, data: bytes) -> None:
        """Send a part of the body. The response ends at its declared length, and further data stops the application."""
        if not isinstance(data, bytes):
            raise TypeError(f"a WSGI application must produce bytes, not {type(data).__name__}")
        if self.transport.connected and not self._has_ended:
            self._send(data, is_last=False)
        elif data:
            self._has_surplus = True

    def finish(self) -> None:
        if not self._has_ended:
            self._send(b"", is_last=True)

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        """Close the connection unless the response is complete. The node then reports the failure to its client."""
        if not self._has_ended:
            self._has_ended = True
            self._server.reactor.callFromThread(self.transport.loseConnection)

    def _send(self, data: bytes, *, is_last: bool) -> None:
        messages = [] if self.startedWriting else [self._start_response()]
        if self._unsent is not None:
            data = data[: self._unsent]
            self._unsent -= len(data)
            is_last = self._unsent == 0  # a body that stays too short must not look complete
        messages += [pack(data[at : at + PIECE_BYTES]) for at in range(0, len(data), PIECE_BYTES)]
        if is_last:
            messages.append(END)
            self._has_ended = True
        self._hand_over(b"".join(messages), is_last)

    def _hand_over(self, messages: bytes, is_last: bool) -> None:
        """Pass messages to the reactor's thread. After each 64 KiB, wait for that thread and for room."""
        self._server.reactor.callFromThread(self._connection.send, messages, is_last)
        self._unpaced_bytes += len(messages)
        if self._unpaced_bytes >= PIECE_BYTES:
            self._unpaced_bytes = 0
            self._wait_for_reactor()
            self._server.wait_for_room(self.transport)

    def _start_response(self) -> bytes:
        """Return the message with the status and the headers. Raises ValueError if HTTP does not allow them."""
        self.startedWriting = 1
        if not HTTPStatus.OK <= self.code <= _STATUS_MAX or not _PHRASE.fullmatch(self.code_message):
            raise ValueError(f"invalid status of a WSGI response: {self.code} {self.code_message!r}")
        lengths = set(self.responseHeaders.getRawHeaders(b"Content-Length", []))
        if self.method == b"HEAD" or self.code in NO_BODY_CODES:
            self._unsent = 0
        elif len(lengths) > 1 or not all(length.strip().isdigit() for length in lengths):
            raise ValueError(f"invalid Content-Length of a WSGI response: {sorted(lengths)}")
        elif lengths:
            self._unsent = int(lengths.pop())
        headers = dict(self.responseHeaders.getAllRawHeaders())
        return pack(ResponseHead(self.code, self.code_message, headers, self._unsent))

    def _wait_for_reactor(self) -> None:
        """Wait until the reactor has run this thread's calls, or the connection has closed.

        A stopping reactor closes all connections, runs no further calls, and waits for this thread.
        """
        has_run = Event()
        self._server.reactor.callFromThread(has_run.set)
        while self.transport.connected and not has_run.is_set():
            has_run.wait(_POLL_S)
