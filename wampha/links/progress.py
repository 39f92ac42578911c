"""Measures whether the messages to a peer get through, by its acknowledgements and not by the connection's state.

A connection that stays open never counts as failed here, however slow it is. Only a connection that breaks can be
*futile*: it delivered little or none of its backlog, and the backlog is no smaller now. A path that drops large packets
causes a series of futile connections. Each may still deliver a few small frames, before TCP combines the others.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from wampha.links.link import TICK_S
from wampha.links.stream import Stream

_USEFUL_BYTES: Final = 64 * 1024  # a connection that delivers this much is not futile; far above TCP's initial window
_MEASURED_TICKS: Final = 1200  # ten minutes; a longer wait of one message is reported as this


class Progress:
    """Tracks whether a peer acknowledges the messages of one stream.

    It measures time by counting ticks, so time in which this process was paused does not count.
    """

    def __init__(self, stream: Stream) -> None:
        self._stream: Final = stream
        self._sent: Final = deque[int](maxlen=_MEASURED_TICKS)  # `stream.sent` at each tick, until it is acknowledged
        self._now_s = 0.0
        self._acked: int | None = None  # `stream.acked` at the last tick, if later messages were waiting
        self._acked_at = 0.0  # when a tick first saw that value
        self._resumed_at = 0.0  # when the current connection began
        self._backlog_bytes = 0  # at the start of the current connection
        self._done_bytes = 0  # delivered or dropped before the current connection
        self._useful_at = 0.0  # when the first connection began that may turn out to be futile

    @property
    def waited_s(self) -> float:
        """The seconds for which messages have been pending while the peer acknowledged none of them, or 0."""
        return self._now_s - self._acked_at if self._acked == self._stream.acked else 0.0

    @property
    def oldest_s(self) -> float:
        """The age of the oldest unacknowledged message, rounded down to ticks. It grows on a narrow link too."""
        return max(0, len(self._sent) - 1) * TICK_S

    @property
    def moving_bytes(self) -> int:
        """The size of the unacknowledged messages, if one connection has kept delivering while they waited, or 0."""
        sent_at = self._now_s - self.oldest_s
        is_moving = self._resumed_at <= sent_at < self._acked_at - TICK_S
        return self._stream.unacknowledged_bytes() if is_moving else 0

    def tick(self) -> None:
        self._sent.append(self._stream.sent)
        while self._sent and self._stream.is_settled(self._sent[0]):
            self._sent.popleft()
        self._now_s += TICK_S
        acked = self._stream.acked if self._stream.oldest_bytes() else None
        if acked != self._acked:
            self._acked = acked
            self._acked_at = self._now_s

    def on_resumed(self) -> float:
        """Return for how many seconds repeated reconnects have delivered almost nothing.

        Return 0 if the previous connection made progress. Call this on each new connection, after the stream has
        handled the peer's `Resume` frame and before it sends anything.
        """
        self._resumed_at = self._now_s
        backlog = self._stream.queued_bytes
        done = self._stream.total_bytes - backlog
        futile = done - self._done_bytes < min(self._backlog_bytes, _USEFUL_BYTES) and backlog >= self._backlog_bytes
        self._backlog_bytes = backlog
        self._done_bytes = done
        if not futile:
            self._useful_at = self._now_s
            return 0.0
        return max(self.waited_s, self._now_s - self._useful_at)
