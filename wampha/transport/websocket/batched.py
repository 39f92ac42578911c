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
from wampha.transport.websocket.oversized_batch import BatchEntry, OversizedBatch
from wampha.transport.websocket.protocol import UNBOUNDED, WebSocketConnection

_PORTION_MAX: Final = 65536  # bytes of a batch per event-loop iteration: the same as one socket read


class BatchedWebSocketConnection(WebSocketConnection):
    READS_AHEAD = False  # a long frame may hold thousands of messages

    _batching: Batching
    _rest: Iterator[bytes] | None = None  # messages of the current batch that are not routed yet
    _oversized: OversizedBatch | None = None  # replaces `_rest` for a callee's batch above the limit

    def use(self, batching: Batching) -> None:
        assert self._serializer is not None
        self._batching = batching
        self.outbox.group = self.service.groups.group(self._serializer, self._shortening(batching.framing), UNBOUNDED)
        self.outbox.join = batching.joining(self.service.sent_frame_bytes_max)

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return up to `bytes_max` leading bytes of the WAMP message in an outgoing batch that has one message."""
        skipped = message_batching.PREFIX if self._batching is message_batching.BINARY else 0
        return super().unframed(frame, skipped + bytes_max)[skipped:]

    def consume(self, data: bytes) -> None:
        """Route the rest of the current batch. Then handle `data`, or buffer it if input is paused again."""
        rest = self._rest
        self._rest = None
        if (rest is not None or self._oversized is not None) and self.phase is Phase.OPEN:
            if rest is None:
                self._route_oversized()
            else:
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

    def on_closed(self, reason: Failure | None = None) -> None:
        """Discard the unrouted messages of the current batch. Then clean up as for any closed connection."""
        self._rest = None
        self._forget_oversized()
        super().on_closed(reason)

    def _route_messages(self, messages: Iterator[bytes]) -> None:
        """Route messages until input is paused or this event-loop iteration's byte limit is reached. Keep the rest."""
        handled = 0
        try:
            for message in messages:
                super().route(message)
                handled += len(message) + MASKED_HEADER_MIN
                if handled > _PORTION_MAX:
                    self._let_others_run()
                if not self.flowing:
                    self._rest = messages
                    return
        except ProtocolViolation as violation:
            self.violated(str(violation))

    def _let_others_run(self) -> None:
        if self.flowing:
            self.stop_flow()
            self.service.write_batcher.resume_later(self)

    # ---- a callee's oversized batch

    def _new_oversized(self, deadline: float) -> OversizedBatch:
        return OversizedBatch(
            separator=self._batching.separator, kept_bytes_max=self.maxMessagePayloadSize, deadline=deadline
        )

    def _forget_oversized(self) -> None:
        self._oversized = None

    def _add_skipped(self, skipped: SkippedMessage, data: bytes) -> None:
        if self.phase is not Phase.OPEN:
            return
        if self._oversized is None:
            self._oversized = self._new_oversized(skipped.deadline)
        self._oversized.add(data)

    def _continue_skipping(self, skipped: SkippedMessage) -> None:
        self._route_oversized()

    def _end_skipping(self, skipped: SkippedMessage) -> None:
        self._skipped = None
        if self._oversized is not None:
            self._oversized.has_arrived = True
            self._route_oversized()

    def _route_oversized(self) -> None:
        """Route or refuse the batch's messages, until input is paused or all its received data is read."""
        batch = self._oversized
        while batch is not None and self.flowing:
            portion = batch.read_bytes // _PORTION_MAX
            if batch.entries:
                self._route_entry(batch.entries.popleft())
            elif batch.exceeds_limits(self.service.reactor.seconds()):
                self._abandon_oversized(batch)
                return
            elif not batch.read_piece():
                if batch.has_arrived:
                    self._end_oversized(batch)
                return
            elif batch.read_bytes // _PORTION_MAX > portion:
                self._let_others_run()

    def _route_entry(self, entry: BatchEntry) -> None:
        is_oversized = entry.size > self.maxMessagePayloadSize
        if not is_oversized and len(entry.data) == entry.size:
            super().route(entry.data)
        elif is_oversized and self._refuse_oversized(entry.data, str(entry.size), closes=False):
            self.service.counters.add("messages_too_large")
        else:
            self._close_batch()

    def _abandon_oversized(self, batch: OversizedBatch) -> None:
        entry = batch.current_entry()
        if entry.size > self.maxMessagePayloadSize:
            self._refuse_oversized(entry.data, f"at least {entry.size}", closes=True)
        self._close_batch()

    def _close_batch(self) -> None:
        bytes_max = self.maxMessagePayloadSize
        self._max_message_size_exceeded(bytes_max + 1, bytes_max, f"a batch has more than {bytes_max} bytes")

    def _end_oversized(self, batch: OversizedBatch) -> None:
        self._forget_oversized()
        if batch.is_inside_message:
            self.violated("the last message of a batch is incomplete")
        self._let_others_run()
