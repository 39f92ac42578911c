"""One HTTP connection of a listener, from its first request to its end."""

from __future__ import annotations

import enum
import math
from collections.abc import Callable, Sequence
from typing import Any, Final

from twisted.internet.error import ConnectionAborted, ConnectionLost
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from wampha.transport.http_channel import HttpChannel, origin_form
from wampha.transport.listener import hand_over
from wampha.transport.listener_context import Service
from wampha.transport.websocket_factory import WebSocketFactory

IDLE_S: Final = 75.0  # without a request; browsers use connections again that long
SILENT_S: Final = 60.0  # without a further part of a body, or while the client does not read its answer


class Stage(enum.Enum):
    """Of a connection; a request begins in IDLE and ends there."""

    IDLE = 0
    HEAD = 1  # a request has begun
    BODY = 2  # its head has come
    ANSWER = 3  # it has come whole; the resource has its own deadlines


class Channel(HttpChannel):
    """Twisted's, counted with the listener's other connections, ended with them, and with deadlines."""

    timeOut = None  # noqa: N815 - Twisted's name; `tick` keeps all deadlines
    refusal: str | None = None  # what it is to be answered, since it is one too many
    opening = False
    spoke = 0
    request_line: Sequence[bytes] = ()  # method, address and version of the present request
    answered = 0  # requests
    was_reset = False  # whether it has ended without an orderly end
    _dataBuffer: list[bytes]  # noqa: N815 - Twisted's name; input that waits for the current answer
    _successor: Any = None  # the WebSocket connection that has the transport now
    _last = False  # whether the connection closes behind the present request

    def __init__(self, site: Any, service: Service) -> None:
        super().__init__()
        self.site = site
        self.requestFactory = site.requestFactory
        self._service = service
        self._stage = Stage.IDLE
        self._since = service.reactor.seconds()  # when the stage began, or something moved in it
        self._unread = False  # whether the client does not read its answer
        self._curious: list[Callable[[], None]] = []  # who waits for it to do so

    # ---- beginning and end

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Take over the transport that the listener has accepted."""
        self._service.deadlines.add(self)
        super().connectionMade()

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        """The transport is gone."""
        self._service.deadlines.discard(self)
        self.was_reset = isinstance(reason.value, ConnectionLost) and not isinstance(reason.value, ConnectionAborted)
        super().connectionLost(reason)
        self._service.gone(self)
        self._tell_read()

    def finish(self) -> None:
        """Close behind the answer that is under way, if there is one; a client that does not read it has to hurry."""
        self._last, self.persistent = True, False
        if self._stage is Stage.IDLE or self._unread:
            self._since = self._service.reactor.seconds()
        if self._stage is Stage.IDLE:
            self.loseConnection()

    def cut(self) -> None:
        """Drop the connection."""
        self.transport.abortConnection()

    # ---- requests

    def stop_listening(self) -> None:
        """Whatever comes from here on is of no interest: the connection closes behind the present answer."""
        self._deaf, self.persistent = True, False

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A part of a request, or several."""
        if self._deaf:
            return
        if self._stage is Stage.IDLE:
            self._enter(Stage.HEAD)
        elif self._stage is Stage.BODY:
            self._enter(Stage.BODY)
        super().dataReceived(data)

    def allHeadersReceived(self) -> None:  # noqa: N802 - Twisted's name
        """The head of a request has come."""
        self._enter(Stage.BODY)
        super().allHeadersReceived()

    def allContentReceived(self) -> None:  # noqa: N802 - Twisted's name
        """All of a request has come."""
        self._enter(Stage.ANSWER)
        super().allContentReceived()

    def checkPersistence(self, request: Any, version: bytes) -> bool:  # noqa: N802 - Twisted's name
        """Return True if another request may follow this one.

        None follows a WebSocket handshake: a proxy in front may already pass on the client's bytes unchecked.
        """
        if self._last or self.refusal is not None or request.asks_for_websocket:
            request.responseHeaders.setRawHeaders(b"Connection", [b"close"])
            return False
        persistent: bool = super().checkPersistence(request, version)
        return persistent

    def requestDone(self, request: Any) -> None:  # noqa: N802 - Twisted's name
        """A request is answered; the next one may have come already."""
        self.answered += 1
        self._enter(Stage.IDLE)
        super().requestDone(request)

    def rawDataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A part of a body, or what follows a request."""
        if self._successor is not None:
            self._successor.dataReceived(data)
        else:
            super().rawDataReceived(data)

    def lineReceived(self, line: bytes) -> None:  # noqa: N802 - Twisted's name
        """A line of a head; the first one of a request makes it."""
        there, line = len(self.requests), origin_form(line)
        super().lineReceived(line)
        if len(self.requests) > there:
            self.request_line = line.split(b" ")

    def upgrade(self, request: Any, factory: WebSocketFactory) -> None:
        """Let a WebSocket connection answer this request, and have the transport from here on."""
        lines = [b" ".join((request.method, request.uri, request.clientproto))]
        lines += [
            name + b": " + value for name, values in request.requestHeaders.getAllRawHeaders() for value in values
        ]
        head = b"\r\n".join([*lines, b"", b""])
        self.follow(hand_over(self.leave(), factory, head, age=0, refusal=self.refusal))

    def follow(self, successor: Any) -> None:
        """Give the transport's new protocol all that the client has sent after the handshake."""
        self._successor = successor
        early, self._dataBuffer = b"".join(self._dataBuffer), []
        if early:
            successor.dataReceived(early)

    def leave(self) -> Any:
        """Give the transport away: nothing here writes to it any more."""
        self._service.deadlines.discard(self)
        self.transport.unregisterProducer()
        self.transport.resumeProducing()
        transport, self.transport, self.requests = self.transport, None, []
        return transport

    # ---- deadlines

    def _enter(self, stage: Stage) -> None:
        self._stage = stage
        self._since = self._service.reactor.seconds()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        """The client does not read as fast as it is written to."""
        self._unread = True
        self._since = self._service.reactor.seconds()
        super().pauseProducing()

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        """It has read."""
        self._unread = False
        self._since = self._service.reactor.seconds()
        super().resumeProducing()
        self._tell_read()

    def when_read(self, told: Callable[[], None]) -> None:
        """Call `told` as soon as not much waits for the client: now, when it has read, or when it is gone."""
        self._curious.append(told)
        if not self._unread:
            self._tell_read()

    def _tell_read(self) -> None:
        curious, self._curious = self._curious, []
        for told in curious:
            told()

    def tick(self, frozen: bool) -> None:
        """Drop the connection when the client lets it wait for too long."""
        limit_s = {
            Stage.IDLE: IDLE_S,
            Stage.HEAD: self._service.limits.opening_timeout_s,
            Stage.BODY: SILENT_S,
            Stage.ANSWER: SILENT_S if self._unread else None,
        }[self._stage]
        if self._last and (self._stage is Stage.IDLE or self._unread):
            limit_s = self._service.limits.goodbye_timeout_s
        if limit_s is not None and self._service.reactor.seconds() - self._since > limit_s:
            if self._stage is not Stage.IDLE:
                self._service.counters.add("web_requests_timed_out")
            self._since = math.inf  # it was told
            self.cut()
