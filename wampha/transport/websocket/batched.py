"""Serve WebSocket clients that send several WAMP messages in one (advanced profile, "Message Batching")."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from twisted.python.failure import Failure

from wampha.errors import ProtocolViolation
from wampha.transport.connection import Phase
from wampha.transport.output.frames import MASKED_HEADER_MIN
from wampha.transport.oversized import SkippedMessage
from wampha.transport.websocket import message_batching
from wampha.transport.websocket.message_batching import Batching
from wampha.transport.websocket.protocol import UNBOUNDED, WebSocketConnection

_PORTION_MAX: Final = 65536  # bytes of a batch per event-loop iteration: the same as one socket read


class BatchedWebSocketConnection(WebSocketConnection):
    READS_AHEAD = False  # a long frame may hold thousands of messages

    _batching: Batching
    _rest: Iterator[bytes] | None = None  # messages of the current batch that are not routed yet

    def use(self, batching: Batching) -> None:
        assert self._serializer is not None
        self._batching = batching
        self.outbox.group = self.service.groups.group(self._serializer, batching.framing, UNBOUNDED)
        self.outbox.join = batching.join

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return up to `bytes_max` leading bytes of the WAMP message in an outgoing batch that has one message."""
        skipped = message_batching.PREFIX if self._batching is message_batching.BINARY else 0
        return super().unframed(frame, skipped + bytes_max)[skipped:]

    def consume(self, data: bytes) -> None:
        """Route the rest of the current batch. Then handle `data`, or buffer it if input is paused again."""
        rest = self._rest
        self._rest = None
        if rest is not None and self.phase is Phase.OPEN:
            self._route_messages(rest)
            if self.phase is Phase.OPEN and not self.flowing:
                self.hold_rest(data)
                return
        super().consume(data)

    def route(self, body: bytes) -> None:
        """Route the messages of a batch, in order."""
        if self._batching is message_batching.TEXT and body.endswith(message_batching.AUTOBAHN_SEPARATOR):
            self.use(message_batching.AUTOBAHN_TEXT)  # no valid batch of the standard format ends like this
        self._route_messages(self._split(body))

    def _split(self, body: bytes) -> Iterator[bytes]:
        return self._batching.split(body)

    def _add_skipped(self, skipped: SkippedMessage, data: bytes) -> None:
        offset = skipped.received
        skipped.add(data)
        if skipped.first_ends_at is None:
            skipped.first_ends_at = self._batching.end_of_first(skipped.head, data, offset)

    def _may_skip(self, skipped: SkippedMessage) -> bool:
        """Skip only a batch of one message. Further messages would vanish without an error."""
        has_more = skipped.first_ends_at is not None and skipped.first_ends_at < self.message_data_total_length
        return not has_more and super()._may_skip(skipped)

    def _wamp_head(self, head: bytes) -> bytes:
        """Return the start of the batch's first message, or nothing if that one is known to be within the limit."""
        end = self._batching.end_of_first(head, head, 0)
        if end is not None and end <= self.maxMessagePayloadSize:
            return b""
        return head[message_batching.PREFIX :] if self._batching is message_batching.BINARY else head

    def on_closed(self, reason: Failure | None = None) -> None:
        """Discard the unrouted messages of the current batch. Then clean up as for any closed connection."""
        self._rest = None
        super().on_closed(reason)

    def _route_messages(self, messages: Iterator[bytes]) -> None:
        """Route messages until input is paused or this event-loop iteration's byte limit is reached. Keep the rest."""
        handled = 0
        try:
            for message in messages:
                super().route(message)
                handled += len(message) + MASKED_HEADER_MIN
                if handled > _PORTION_MAX and self.flowing:
                    self.stop_flow()
                    self.service.write_batcher.resume_later(self)
                if not self.flowing:
                    self._rest = messages
                    return
        except ProtocolViolation as violation:
            self.violated(str(violation))
