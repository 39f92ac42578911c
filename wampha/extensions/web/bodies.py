"""Stream a request body to a backend while it arrives."""

from __future__ import annotations

from typing import Any, Final

from twisted.internet import defer
from twisted.web.iweb import UNKNOWN_LENGTH, IBodyProducer
from zope.interface import implementer

_BUFFER_BYTES: Final = 64 * 1024  # above this, the node stops reading from the client


@implementer(IBodyProducer)
class IncomingBody:
    """A body producer for `Agent.request`. It reads from the client only as fast as the backend accepts data."""

    def __init__(self, length: int | None, transport: Any) -> None:
        """`transport` is the client's connection. `length` is None for a chunked body."""
        self.length: Final = UNKNOWN_LENGTH if length is None else length
        self.complete = False
        self._transport: Final = transport
        self._consumer: Any = None
        self._buffer: list[bytes] = []
        self._done: defer.Deferred[None] = defer.Deferred()
        self._paused = False

    def write(self, data: bytes) -> None:
        """Pass a chunk from the client to the backend, or buffer it. Above 64 KiB, stop reading from the client."""
        if self._consumer is not None and not self._paused:
            self._consumer.write(data)
            return
        self._buffer.append(data)
        if sum(map(len, self._buffer)) > _BUFFER_BYTES:
            self._transport.pauseProducing()

    def end(self) -> None:
        self.complete = True
        self._finish_if_done()

    def close(self) -> None:
        """Drop the buffered data. Twisted calls this when the request ends."""
        self._buffer = []

    def release(self, _: object) -> None:
        """Break the reference cycles with Twisted's HTTP client. Call this after the request has ended."""
        self._consumer = None
        self._done._callbacks.clear()

    def startProducing(self, consumer: Any) -> defer.Deferred[None]:  # noqa: N802 - Twisted's name
        """Start writing to `consumer`. The Deferred fires when the whole body is written."""
        self._consumer = consumer
        self.resumeProducing()
        return self._done

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = True

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = False
        while self._buffer and not self._paused:
            self._consumer.write(self._buffer.pop(0))
        if not self._paused:
            self._transport.resumeProducing()
            self._finish_if_done()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        """Read and discard the rest of the body."""
        self._consumer = _NullConsumer()
        self.resumeProducing()

    def _finish_if_done(self) -> None:
        if self.complete and self._consumer is not None and not self._buffer and not self._done.called:
            self._done.callback(None)


class _NullConsumer:
    def write(self, data: bytes) -> None:
        """Discard the data."""
