"""An HTTP connection to a listener with paths: its deadlines, and the switch to WebSocket."""

from __future__ import annotations

import enum
import math
from collections.abc import Callable
from typing import Any, Final

from twisted.internet.error import ConnectionAborted, ConnectionLost
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from wampha.base.disruptions import UNKNOWN_USER
from wampha.base.shared_bytes import SHARED_BYTES_MIN
from wampha.transport.arrivals import UPLOADS_STALLED
from wampha.transport.http.channel import HttpChannel
from wampha.transport.listener import hand_over
from wampha.transport.listener_context import Service
from wampha.transport.websocket.factory import WebSocketFactory

IDLE_S: Final = 620.0  # between requests; Google's load balancer reuses a connection for 600 s
STALLED_S: Final = 60.0  # while a body makes no progress, or the client does not read the response


class Stage(enum.Enum):
    """The progress of the current request. A connection is IDLE between requests."""

    IDLE = 0
    HEAD = 1  # receiving the request line and headers
    BODY = 2  # receiving the body
    ANSWER = 3  # the request is complete; the resource keeps its own deadlines


class Channel(HttpChannel):
    """An HTTP connection with deadlines. The listener counts and closes it like its WAMP connections."""

    timeOut = None  # noqa: N815 - Twisted's name; `tick` keeps all deadlines
    refusal: str | None = None  # the 503 message, if the connection exceeds a connection limit
    opening = False
    tick_group = 0
    requests_answered = 0
    was_reset = False  # True if the connection was lost without a clean close
    user = UNKNOWN_USER
    _awaits_room = False  # True while a large body waits for room in `Arrivals`
    _upgraded: Any = None  # the protocol that took over the transport
    _closing = False  # True if the connection closes after the current request

    def __init__(self, site: Any, service: Service) -> None:
        super().__init__()
        self.site = site
        self.requestFactory = site.requestFactory
        self._service = service
        self._stage = Stage.IDLE
        self._since = service.reactor.seconds()  # when the stage began or last made progress
        self._write_paused = False  # True while the transport's write buffer is full
        self._drain_callbacks: list[Callable[[], None]] = []

    def __repr__(self) -> str:
        return f"<Channel {self._stage.name} requests_answered={self.requests_answered}>"

    # ---- opening and closing

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self._service.deadlines.add(self)
        super().connectionMade()

    def connectionLost(self, reason: Failure = connectionDone) -> None:  # noqa: N802 - Twisted's name
        self._service.deadlines.discard(self)
        self._service.arrivals.remove(self)
        self.site.unsent_bodies.discard(self)
        self.was_reset = isinstance(reason.value, ConnectionLost) and not isinstance(reason.value, ConnectionAborted)
        super().connectionLost(reason)
        self._service.on_closed(self)
        self._notify_drained()

    def finish(self) -> None:
        """Close after the current response, if any. The client has `goodbye_timeout_s` to read buffered data."""
        self._closing = True
        self.persistent = False
        if self._stage is Stage.IDLE or self._write_paused:
            self._since = self._service.reactor.seconds()
        if self._stage is Stage.IDLE:
            self.loseConnection()

    # ---- requests

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self._ignores_input:
            return
        self._service.write_batcher.write_shared()  # a request may take long, even if its last read is small
        if self._stage is Stage.IDLE and not self.between_requests:
            self._enter(Stage.HEAD)
        elif self._stage is Stage.BODY:
            self._enter(Stage.BODY)
        super().dataReceived(data)

    def allHeadersReceived(self) -> None:  # noqa: N802 - Twisted's name
        self._enter(Stage.BODY)
        super().allHeadersReceived()

    def allContentReceived(self) -> None:  # noqa: N802 - Twisted's name
        self._enter(Stage.ANSWER)
        self._service.arrivals.keep(self)
        super().allContentReceived()

    def checkPersistence(self, request: Any, version: bytes) -> bool:  # noqa: N802 - Twisted's name
        """Return True if the connection may stay open for another request after this one.

        It never does after a WebSocket handshake, even a refused one. A proxy in front may already be passing the
        client's bytes through, so a further request would bypass the proxy's checks.
        """
        if self._closing or self.refusal is not None or request.asks_for_websocket:
            request.responseHeaders.setRawHeaders(b"Connection", [b"close"])
            return False
        persistent: bool = super().checkPersistence(request, version)
        return persistent

    def write(self, data: bytes) -> None:
        if len(data) >= SHARED_BYTES_MIN:
            data = self.site.unsent_bodies.equal_copy(data)
        super().write(data)
        if self._unwritten:
            self.site.unsent_bodies.add(self, data)

    def requestDone(self, request: Any) -> None:  # noqa: N802 - Twisted's name
        """Mark the connection as idle before Twisted starts on a pipelined request."""
        self.requests_answered += 1
        self._service.arrivals.remove(self)
        self._enter(Stage.IDLE)
        super().requestDone(request)

    def rawDataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if self._upgraded is not None:
            self._upgraded.dataReceived(data)
        else:
            super().rawDataReceived(data)

    def upgrade(self, request: Any, factory: WebSocketFactory) -> None:
        """Pass this request and the transport to a new WebSocket connection."""
        lines = [b" ".join((request.method, request.uri, request.clientproto))]
        lines += [
            name + b": " + value for name, values in request.requestHeaders.getAllRawHeaders() for value in values
        ]
        head = b"\r\n".join([*lines, b"", b""])
        self.forward_input_to(hand_over(self.detach(), factory, head, age=0, refusal=self.refusal))

    def forward_input_to(self, protocol: Any) -> None:
        """Pass input that arrived after the WebSocket handshake request to `protocol`, which now owns the transport."""
        self._upgraded = protocol
        early = b"".join(self._dataBuffer)
        self._dataBuffer = []
        if early:
            protocol.dataReceived(early)

    def detach(self) -> Any:
        self._service.deadlines.discard(self)
        return super().detach()

    # ---- the budget for arriving messages (`arrivals.Sender`)

    def set_awaits_room(self, awaits_room: bool) -> None:
        self._awaits_room = awaits_room
        self._since = self._service.reactor.seconds()
        if awaits_room:
            self._networkProducer.pauseProducing()
        elif not self._write_paused:
            self._networkProducer.resumeProducing()

    def is_input_paused(self) -> bool:
        return self._awaits_room or self._write_paused

    def has_invocations(self) -> bool:
        return False

    def show_life(self) -> None:
        """Do nothing: HTTP has no pings."""

    def close_stalled(self, why: str) -> None:
        self._service.counters.problems.count(UPLOADS_STALLED, self.user, cause=why)
        self.ignore_input()
        self.force_close()

    # ---- deadlines

    def _enter(self, stage: Stage) -> None:
        self._stage = stage
        self._since = self._service.reactor.seconds()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._write_paused = True
        self._since = self._service.reactor.seconds()
        super().pauseProducing()

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._write_paused = False
        self._since = self._service.reactor.seconds()
        super().resumeProducing()
        if self._awaits_room:  # Twisted has resumed reading too
            self._networkProducer.pauseProducing()
        if not self._unwritten:
            self.site.unsent_bodies.discard(self)
        if not self._write_paused:
            self._notify_drained()

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call `callback` as soon as the write buffer has room or the connection is lost. That may be at once."""
        self._drain_callbacks.append(callback)
        if not self._write_paused:
            self._notify_drained()

    def _notify_drained(self) -> None:
        callbacks = self._drain_callbacks
        self._drain_callbacks = []
        for callback in callbacks:
            callback()

    def tick(self, frozen: bool) -> None:
        """Close the connection if it was idle for too long. Abort it if the client is too slow to send or to read."""
        limit_s = {
            Stage.IDLE: STALLED_S if self._write_paused else IDLE_S,
            Stage.HEAD: self._service.limits.opening_timeout_s,
            Stage.BODY: None if self._awaits_room else STALLED_S,
            Stage.ANSWER: STALLED_S if self._write_paused else None,
        }[self._stage]
        if self._closing and (self._stage is Stage.IDLE or self._write_paused):
            limit_s = self._service.limits.goodbye_timeout_s
        if limit_s is None or self._service.reactor.seconds() - self._since <= limit_s:
            return
        if self._stage is Stage.IDLE and not (self._closing or self._write_paused):
            self.ignore_input()
            self.finish()
        else:
            if self._stage is not Stage.IDLE:
                self._service.counters.add("web_requests_timed_out")
            if self._stage is Stage.HEAD:
                self._service.log_timeout(self.transport, "complete HTTP headers")
            self._since = math.inf  # abort only once
            self.force_close()
