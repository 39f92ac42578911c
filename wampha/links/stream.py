"""Numbers the messages for one peer incarnation, and resends the unacknowledged ones after a reconnect.

The numbering continues as long as both incarnations live. A frame holds one or more messages. Sent messages are kept
until the peer acknowledges them, so a new connection continues where the last one ended. Both ends start each
connection with a `Resume`:

    stream    the id of my outgoing stream; it changes whenever I discard unacknowledged messages
    heard     the id of your stream as I last saw it, or 0
    received  the number of the last message that I received from you
    first     the number of the oldest message that I can still send
    origin    the id of my first stream to you; a changed value means that I forgot you
    frame_bytes_max   the largest frame that I accept
    dead      the cluster has declared you dead

    DOWN -- connect --> CONNECTING -- peer's Resume --> FLOWING
     ^------------ disconnect ---'------------------------'
    give_up, in any state --> BROKEN -- connect --> CONNECTING

This module uses no clock or socket. The caller decides when to stop waiting for a reconnect.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from wampha.links.frames import ENCODE_ERRORS, LENGTH_BYTES, Ack, FrameError, Resume, encode_batch, messages_in
from wampha.messages.relayed import CancelInvoke, Invoke, Query, QueryReply, Relayed, SessionsReported
from wampha.state.commands import Incarnation

# The receiver decodes a batch in one step. A few thousand events take a few milliseconds.
_BATCH_BYTES_MAX: Final = 1 << 18
_BATCH_MESSAGES_MAX: Final = 2048
_SEARCHED_BYTES_MAX: Final = 1024 * 1024  # decoded when a link breaks, in at most 20 ms
ACK_BYTES: Final = 1024 * 1024  # acknowledge at once after this many bytes; otherwise with the next keep-alive

# Dropping these is not a gap. When two nodes lose each other, both end their calls, and a query reports the nodes that
# did not answer.
_HARMLESS_TO_DROP: Final = frozenset((CancelInvoke, Query, QueryReply, SessionsReported))


class State(enum.Enum):
    """The state of a stream. Each value says what happens to outgoing messages."""

    DOWN = "queued for the next connection"
    CONNECTING = "queued until the peer's Resume arrives"
    FLOWING = "sent"
    BROKEN = "dropped until there is a new connection"


_FLOWING: Final = State.FLOWING  # module names are faster than enum members on the hot path
_BROKEN: Final = State.BROKEN


class Loss(NamedTuple):
    """Messages that were lost between two nodes. `frames` is their number, or None if it is unknown."""

    frames: int | None


class Stream:
    """The numbered messages in both directions between this node and `peer`, over at most one connection at a time.

    It survives reconnects, but not a restart of either node.
    """

    def __init__(
        self, *, peer: Incarnation, new_id: Callable[[], int], frame_bytes_max: int, ring_bytes_max: int
    ) -> None:
        """`new_id` returns a unique positive number. `ring_bytes_max` limits the sent data kept for resending.

        Above that limit, the oldest data is dropped, and is lost if the connection breaks before it arrives.
        """
        self.peer: Final = peer
        self._target: Final = peer.id
        self.state = State.DOWN
        self.is_peer_dead = False  # the ledger declared the peer dead, although its link may still be open
        self.refused = 0  # messages dropped in state BROKEN that no `Loss` has reported yet
        self.queued_bytes = 0  # not yet written to the current connection
        self.total_bytes = 0  # ever queued
        self.offset = 0  # the bytes of the first ready chunk that `take` has already returned
        self.ack_due = False  # send an acknowledgement before the next keep-alive
        self._new_id: Final = new_id
        self._own_frame_bytes_max: Final = frame_bytes_max
        self.frame_bytes_max = frame_bytes_max  # for sending: the smaller of this node's and the peer's limit
        self.oversize = 0  # the size of a dropped frame; until the caller resets this, `seal` encodes nothing
        self._ring_bytes_max: Final = ring_bytes_max
        self.gathered: Final[list[Any]] = []  # new messages that `seal` has not encoded yet
        # Sending. A chunk is (number of its last message, whole frames). Sending and keeping it share one bytes object.
        self._id = new_id()
        self._origin: Final = self._id
        self.sent = 0  # number of the last message
        self._written = 0  # the last message of the newest chunk that was written, even in part
        self.acked = 0  # the last message that the peer acknowledged
        self._discarded = 0  # the last message that is no longer kept
        self._announced = 1  # `first` in this node's last `Resume`
        self._ready: Final[deque[tuple[int, bytes]]] = deque()  # chunks to write
        self._ring: Final[deque[tuple[int, bytes]]] = deque()  # chunks that were written, but not acknowledged
        self._ring_bytes = 0
        # Receiving.
        self._peer_id = 0
        self._peer_origin = 0
        self.received = 0  # the last accepted message; `DataCarrier` increments it as it delivers
        self._last_ack = 0  # the last message that this node acknowledged
        self._unacked_bytes = 0

    def __repr__(self) -> str:
        numbers = f"sent={self.sent} acked={self.acked} received={self.received} queued_bytes={self.queued_bytes}"
        return f"<Stream to {self.peer.name!r} {self.state.name} {numbers}>"

    # ---- sending

    def refuse(self, relayed: Relayed) -> None:
        """Count a message as lost that was not queued because the stream is `BROKEN` (see `give_up`).

        Message types that are harmless to drop, such as queries, are not counted.
        """
        if type(relayed) not in _HARMLESS_TO_DROP:
            self.sent = self._discarded = self.sent + 1
            self.refused += 1

    def seal(self) -> int:
        """Number, encode and queue the new messages in `gathered`. Return how many were too large or unencodable.

        Those are dropped. After a message that is too large, the later ones stay in `gathered`, so that the caller can
        report the loss before they are sent.
        """
        messages = tuple(self.gathered)
        self.gathered.clear()
        if 0 < len(messages) <= _BATCH_MESSAGES_MAX:
            return self._enqueue(messages)
        return sum(
            self._enqueue(messages[start : start + _BATCH_MESSAGES_MAX])
            for start in range(0, len(messages), _BATCH_MESSAGES_MAX)
        )

    def _enqueue(self, messages: Sequence[Relayed]) -> int:
        if self.oversize:
            self.gathered.extend(messages)
            return 0
        try:
            data = encode_batch(self._target, self.sent + 1, messages)
        except ENCODE_ERRORS:
            data = b""
        size = len(data)
        count = len(messages)
        if count > 1 and not 0 < size <= _BATCH_BYTES_MAX:
            return self._enqueue(messages[: count // 2]) + self._enqueue(messages[count // 2 :])
        if not 0 < size <= self.frame_bytes_max + LENGTH_BYTES:
            self.oversize = size
            return count
        self.sent += count
        self._ready.append((self.sent, data))
        self.queued_bytes += size
        self.total_bytes += size
        return 0

    def unsent_bytes(self) -> int:
        """Return how many queued bytes were never written to any connection. This scans the whole queue."""
        return sum(len(data) for last, data in self._ready if last > self._written)

    def first_unsent_call(self) -> int | None:
        """Return the number of the oldest queued call that was never written to any connection, or None.

        Also return None if the first `_SEARCHED_BYTES_MAX` of the unwritten data have no call.
        """
        left = _SEARCHED_BYTES_MAX
        with suppress(FrameError):
            for data in (data for last, data in self._ready if last > self._written):
                if left <= 0:
                    break
                left -= len(data)
                if invoke := next((each for each in messages_in(data) if isinstance(each, Invoke)), None):
                    return invoke.call
        return None

    def unacknowledged_bytes(self) -> int:
        """Return the size of the messages that are queued, or sent and kept for resending."""
        return self.queued_bytes + self.offset + self._ring_bytes

    def oldest_bytes(self) -> int:
        """Return the size of the oldest batch of messages that the peer has not acknowledged, or 0 if there is none."""
        chunks = self._ring or self._ready
        return len(chunks[0][1]) if chunks else 0

    def take(self, bytes_max: int) -> bytes:
        """Remove and return up to `bytes_max` bytes to send. The result is empty if nothing is ready."""
        if self.state is not _FLOWING:
            return b""
        ready = self._ready
        if not ready:
            return b""
        last, data = ready[0]
        if last > self._written:  # noqa: PLR1730 - faster than max(); a resent chunk may be older
            self._written = last
        piece = data[self.offset : self.offset + bytes_max]  # a slice of the whole object makes no copy
        self.queued_bytes -= len(piece)
        self.offset += len(piece)
        if self.offset == len(data):
            self.offset = 0
            ready.popleft()
            self._keep(last, data)
        return piece

    def _keep(self, last: int, data: bytes) -> None:
        ring = self._ring
        ring.append((last, data))
        self._ring_bytes += len(data)
        while self._ring_bytes > self._ring_bytes_max and len(ring) > 1:
            self._forget_oldest()

    def _forget_oldest(self) -> None:
        self._discarded, data = self._ring.popleft()
        self._ring_bytes -= len(data)

    def acknowledge(self, received: int) -> None:
        """Discard the kept messages up to number `received`. Raise FrameError if that message was never sent."""
        self._confirm(received)
        while self._ring and self._ring[0][0] <= received:
            self._forget_oldest()

    def is_settled(self, number: int) -> bool:
        """Return True if the peer has acknowledged all messages up to `number`, or if `give_up` has discarded them."""
        return self.acked >= number or self.state is _BROKEN

    def _confirm(self, received: int) -> None:
        if received > self._written:
            raise FrameError(f"the peer acknowledged message {received}, but only {self._written} were sent")
        self.acked = max(self.acked, received)

    def give_up(self) -> Loss:
        """Discard all unacknowledged messages, and drop new ones until a reconnect.

        Return the number of discarded messages. It is an upper limit for the loss, because some may have arrived.
        """
        self.sent += len(self.gathered)
        loss = Loss(self.sent - self.acked)
        self.gathered.clear()
        self._ready.clear()
        self._ring.clear()
        self._ring_bytes = self.queued_bytes = self.offset = 0
        self._discarded = self.acked = self.sent
        self.refused = 0
        self._id = self._new_id()
        self.state = State.BROKEN
        return loss

    # ---- connections

    def connect(self) -> Resume:
        """Switch to a new connection, and return its first frame."""
        self.disconnect()
        self.state = State.CONNECTING
        self._announced = self._discarded + 1
        self._written = max(self._written, self._discarded)  # the peer continues counting from this number
        self._last_ack = self.received
        self._unacked_bytes = 0
        self.ack_due = False
        numbers = self._id, self._peer_id, self.received, self._announced, self._origin
        return Resume(*numbers, self._own_frame_bytes_max, self.is_peer_dead)

    def disconnect(self) -> None:
        """Queue all unacknowledged messages again, for the next connection. Call this when the connection is lost."""
        if self.state is State.BROKEN:
            return
        self.state = State.DOWN
        self.queued_bytes += self._ring_bytes + self.offset
        self.offset = self._ring_bytes = 0
        while self._ring:
            self._ready.appendleft(self._ring.pop())

    def resume(self, resume: Resume) -> tuple[Loss | None, Loss | None]:
        """Handle the peer's `Resume`, and start sending. Return the outgoing and the incoming loss, or None for each.

        `Loss(0)` means that a node stopped waiting for a reconnect, but no message was lost. Raise FrameError if the
        peer resumes twice, or acknowledges a message that was never sent.
        """
        if self.state is not State.CONNECTING:
            raise FrameError("the peer sent a second Resume frame")
        outgoing = self._resume_sending(resume)
        incoming = self._resume_receiving(resume)
        self.state = State.FLOWING
        self.frame_bytes_max = min(self._own_frame_bytes_max, resume.frame_bytes_max or self._own_frame_bytes_max)
        return outgoing, Loss(0) if incoming and resume.dead else incoming

    def _resume_sending(self, resume: Resume) -> Loss | None:
        lost = self.refused
        self.refused = 0
        forgot = self._peer_origin not in (0, resume.origin)
        self._peer_origin = resume.origin
        if forgot:  # the peer may have delivered the written messages, so never resend them (P4)
            lost = max(lost, self._written - self.acked)
            self.acked = self._written
            self._skip_to(self._written)
            return Loss(lost)
        if resume.heard == self._id:
            self._confirm(resume.received)
            lost += max(0, self._discarded - resume.received)
            self._skip_to(resume.received)
        else:  # the peer continues from the `first` that this node announced
            self.acked = max(self.acked, self._announced - 1)
        return Loss(lost) if lost else None

    def _skip_to(self, received: int) -> None:
        """Discard the queued messages up to number `received`, which must not be sent again.

        A batch that also holds later messages is kept whole, because the peer skips duplicates.
        """
        ready = self._ready
        while ready and ready[0][0] <= received:
            self._discarded, data = ready.popleft()
            self.queued_bytes -= len(data)

    # ---- receiving

    def _resume_receiving(self, resume: Resume) -> Loss | None:
        known = self._peer_id
        self._peer_id = resume.stream
        missing = resume.first - 1 - self.received
        if known == resume.stream and missing <= 0:
            return None
        self.received = resume.first - 1
        if not known:
            return Loss(missing) if missing else None
        return Loss(missing if missing >= 0 else None)

    def count_received(self, size: int) -> None:
        """Count received bytes, and set `ack_due` once `ACK_BYTES` have arrived since the last acknowledgement."""
        self._unacked_bytes += size
        if self._unacked_bytes >= ACK_BYTES:
            self.ack_due = True

    def accept(self, first: int, count: int) -> Loss | None:
        """Check the numbers of `count` incoming messages that start at `first`. Return the gap before them, if any.

        Raise FrameError if all of them are duplicates, or if the peer's `Resume` has not arrived.
        """
        if self.state is not _FLOWING:
            raise FrameError("the peer sent a data frame before its Resume frame")
        expected = self.received + 1
        if first + count <= expected:
            raise FrameError(f"the peer repeated message {first} after message {self.received}")
        if first <= expected:
            return None
        self.received = first - 1
        return Loss(first - expected)

    def ack(self) -> Ack | None:
        """Return the acknowledgement to send, or None if there is nothing new to acknowledge."""
        self._unacked_bytes = 0
        self.ack_due = False  # also if only the frames of detours have arrived
        if self.state is not State.FLOWING or self._last_ack == self.received:
            return None
        self._last_ack = self.received
        return Ack(self.received)
