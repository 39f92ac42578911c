"""Send a long HTTP response part by part, only as fast as the client reads."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.system.logger import Logger

STALLED_S: Final = 120.0  # a client that reads nothing for this long is disconnected, to free its response's data
_WAITING_S: Final = 0.002  # after an empty part, which means that the next one is not ready


class StreamedBody:
    """A Twisted push producer that makes and writes one part of a response per event-loop iteration.

    The response has no length. After a failure the connection is aborted, so that the client misses the last chunk.
    """

    _log = Logger(namespace="wampha.observe")

    def __init__(self, request: Any, parts: Iterator[bytes], reactor: Any) -> None:
        self._request: Final = request
        self._parts = parts
        self._reactor: Final = reactor
        self._timer: Any = None  # makes the next part or, while paused, disconnects the client
        self._paused = False

    def start(self) -> None:
        self._request.notifyFinish().addBoth(lambda _: self.stopProducing())
        self._schedule()
        self._request.registerProducer(self, True)

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = True
        self._schedule()

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._paused = False
        self._schedule()

    def stopProducing(self) -> None:  # noqa: N802 - Twisted's name
        self._parts = iter(())
        self._cancel_timer()

    def _cancel_timer(self) -> None:
        if self._timer is not None and self._timer.active():
            self._timer.cancel()

    def _schedule(self, pause_s: float = 0) -> None:
        self._cancel_timer()
        delay_s, step = (STALLED_S, self._abort) if self._paused else (pause_s, self._write_part)
        self._timer = self._reactor.callLater(delay_s, step)

    def _write_part(self) -> None:
        try:
            part = next(self._parts, None)
        except Exception:
            self._log.failure("the response for {path} failed", path=self._request.path)
            self._abort()
            return
        if part is None:
            self._request.unregisterProducer()
            self._request.finish()
        elif not part:
            self._schedule(_WAITING_S)
        else:
            self._schedule()
            self._request.write(part)

    def _abort(self) -> None:
        self._request.channel.force_close()
