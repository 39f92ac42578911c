"""Carries the content of an open link between two nodes.

The control channel carries the ledger's frames (Raft and leases). The data channel carries a numbered stream of
forwarded messages, such as events and calls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final, Protocol, get_args

from wampha.base.metrics import Counters
from wampha.links.frames import (
    DETOUR_MARK,
    KEEP_ALIVE,
    Ack,
    Batch,
    Detoured,
    MarkedFrame,
    Resume,
    decode_data,
    decode_marked,
    encode_frame,
    encode_marked,
    length_prefix,
)
from wampha.links.stream import Loss, Stream
from wampha.messages.relayed import Relayed
from wampha.state.commands import Incarnation


class Carrier(Protocol):
    """Supplies the bytes that an open link sends, and handles the frames that it receives."""

    def take(self, bytes_max: int) -> bytes:
        """Remove and return up to `bytes_max` bytes to send. The result is empty if nothing is ready."""

    def read(self, frames: Iterator[bytes]) -> Iterator[Any]:
        """Decode frame bodies into items for `receive`. An empty body is a keep-alive. May raise FrameError."""

    def receive(self, content: Any) -> None:
        """Handle an item from `read`, or an undecoded frame body. May raise FrameError."""

    def chunk_ended(self) -> bool:
        """Finish handling the data of one socket read, after its last `receive` call.

        Return True if the link must write its queued output at once.
        """

    def keep_alive(self) -> None:
        """Queue a keep-alive unless other frames already show the peer that the link is alive. Called every 0.5 s."""

    def insert(self, frame: Detoured, bytes_max: int) -> bool:
        """Queue a frame of a detour, and return True. Return False if `bytes_max` are already queued before it."""


class ControlReceiver(Protocol):
    def on_control(self, name: str, data: bytes) -> None:
        """Handle a ledger frame from the peer `name`."""


class ControlCarrier:
    """Passes the ledger's frames through a control link unchanged."""

    def __init__(self, name: str, receiver: ControlReceiver | None, on_marked: Callable[[MarkedFrame], None]) -> None:
        self._on_marked: Final = on_marked
        self._name: Final = name  # of the peer
        self.receiver = receiver  # None discards received frames
        self._buffer: Final = bytearray()
        self._sent_recently = False  # a frame was queued since the last tick

    @property
    def queued_bytes(self) -> int:
        return len(self._buffer)

    def add(self, data: bytes) -> int:
        """Queue a frame, and return the new size of the queue in bytes."""
        self._sent_recently = True
        buffer = self._buffer
        buffer += length_prefix(len(data))
        buffer += data
        return len(buffer)

    def insert(self, frame: Detoured, bytes_max: int) -> bool:
        has_room = len(self._buffer) < bytes_max
        if has_room:
            self.add(encode_marked(frame))
        return has_room

    def take(self, bytes_max: int) -> bytes:
        buffer = self._buffer
        if len(buffer) <= bytes_max:
            piece = bytes(buffer)
            buffer.clear()
        else:
            piece = bytes(memoryview(buffer)[:bytes_max])
            del buffer[:bytes_max]
        return piece

    def read(self, frames: Iterator[bytes]) -> Iterator[bytes]:
        return frames

    def receive(self, content: bytes) -> None:
        if not content:
            return
        if content[0] == DETOUR_MARK:
            self._on_marked(decode_marked(content))
        elif self.receiver is not None:
            self.receiver.on_control(self._name, content)

    def chunk_ended(self) -> bool:
        return False

    def keep_alive(self) -> None:
        if not self._sent_recently:
            self._buffer.extend(KEEP_ALIVE)
        self._sent_recently = False


_FAIR_FROM_BYTES: Final = 1024  # fewer bytes outside the stream, such as a keep-alive, delay nothing
_LARGE_BYTES: Final = 64 * 1024  # the output of frames that exceed this together does not wait for other reads
_MESSAGES: Final = frozenset(get_args(Relayed))
_Content = Relayed | Batch | Ack | Resume | Detoured


class StreamLink(Protocol):
    """The methods of `Link` that a data stream and its receiver use."""

    def flush(self) -> None: ...
    def reset(self, reason: str) -> None: ...
    def stop_flow(self) -> None: ...
    def resume(self) -> None: ...
    def on_detoured(self, frame: Detoured) -> None: ...


class DataReceiver(Protocol):
    def on_chunk(self, link: StreamLink) -> None:
        """Prepare for the messages in one socket read from `link`. Called before they are passed to `on_data`.

        To postpone the remaining calls, call `link.stop_flow()`, and `link.resume()` in a later event-loop iteration.
        """

    @property
    def on_data(self) -> Callable[[Incarnation, Relayed], None]:
        """The function that handles each received message. A property, so that no extra call is made per message."""


class StreamEvents(Protocol):
    def on_chunk_end(self, is_large: bool) -> None:
        """Send the output for clients and other nodes that the messages of one socket read from a peer have caused."""

    def on_resumed(self, peer: Incarnation, outgoing: Loss | None, incoming: Loss | None) -> None:
        """Report lost messages and start sending. Called when the peer's `Resume`, a data link's first frame, arrives.

        `outgoing` counts the lost messages to the peer, and `incoming` those from it. Each is None if nothing was lost.
        """

    def on_missing(self, peer: Incarnation, loss: Loss) -> None:
        """Count and log that messages from `peer` were lost, and notify the rest of this node."""


class DataCarrier:
    """Carries a message stream over one connection: a `Resume` frame each way, then messages and acknowledgements."""

    def __init__(
        self,
        *,
        stream: Stream,
        incarnation: int,
        counters: Counters,
        link: StreamLink,
        receiver: DataReceiver,
        events: StreamEvents,
    ) -> None:
        """`incarnation` is this node's member id from the handshake."""
        self._stream: Final = stream
        self._incarnation: Final = incarnation
        self._counters: Final = counters
        self._events: Final = events
        self._on_chunk: Final = partial(receiver.on_chunk, link)
        self._on_data: Final = receiver.on_data
        self._link: Final = link
        self._on_chunk_end: Final = events.on_chunk_end
        self._extra: Final = bytearray(encode_frame(stream.connect()))  # to send between stream frames
        self._delivered = 0  # messages since the last `chunk_ended`
        self._read_bytes = 0  # and the size of the frames

    def take(self, bytes_max: int) -> bytes:
        stream = self._stream
        if not stream.queued_bytes and not self._extra and not stream.ack_due:  # fast path: called after every write
            return b""
        if not stream.offset:
            if self._extra:
                return self._take_extra()
            if stream.ack_due:
                return self._ack() or stream.take(bytes_max)
        return stream.take(bytes_max)

    def _take_extra(self) -> bytes:
        """Return the frames outside the stream, and as many bytes of the stream, so that neither starves the other."""
        parts = [bytes(self._extra), self._ack() if self._stream.ack_due else b""]
        share = len(self._extra)
        self._extra.clear()
        while share > _FAIR_FROM_BYTES and (piece := self._stream.take(share)):
            parts.append(piece)
            share -= len(piece)
        return b"".join(parts)

    def insert(self, frame: Detoured, bytes_max: int) -> bool:
        has_room = len(self._extra) < bytes_max
        if has_room:
            self._extra.extend(encode_frame(frame))
        return has_room

    def _ack(self) -> bytes:
        ack = self._stream.ack()
        return encode_frame(ack) if ack is not None else b""

    def keep_alive(self) -> None:
        """Queue an acknowledgement if new messages have arrived, and otherwise a keep-alive.

        The acknowledgement lets the peer free the messages kept for resending. Do nothing while a frame is partly sent.
        """
        if self._extra:
            self._stream.ack_due = True
        elif not self._stream.offset:
            self._extra.extend(self._ack() or KEEP_ALIVE)

    def read(self, frames: Iterator[bytes]) -> Iterator[_Content]:
        """Decode and yield each frame. After a `Batch`, also yield those of its messages that have not arrived before.

        The messages are skipped if the batch is addressed to another incarnation (another run) of this node.
        """
        return chain.from_iterable(map(self._read, frames))

    def _read(self, body: bytes) -> Iterable[_Content]:
        if not body:
            return ()
        self._stream.count_received(len(body))
        self._read_bytes += len(body)
        frame = decode_data(body)
        if not isinstance(frame, Batch) or frame.target != self._incarnation:
            return (frame,)
        duplicates = (
            self._stream.received + 1 - frame.first
        )  # positive if the previous connection ended within this batch
        return chain((frame,), frame.relayed[duplicates:] if duplicates > 0 else frame.relayed)

    def receive(self, content: _Content | bytes) -> None:
        if content.__class__ in _MESSAGES:
            stream = self._stream
            stream.received += 1
            if not self._delivered:
                self._on_chunk()
            self._delivered += 1
            self._on_data(stream.peer, content)  # type: ignore[arg-type]
        elif isinstance(content, Batch):
            self._accept(content)
        elif isinstance(content, Ack):
            self._stream.acknowledge(content.received)
        elif isinstance(content, Resume):
            self._events.on_resumed(self._stream.peer, *self._stream.resume(content))
        elif isinstance(content, Detoured):
            self._link.on_detoured(content)
        elif isinstance(content, bytes):
            for each in self._read(content):
                self.receive(each)

    def _accept(self, batch: Batch) -> None:
        count = len(batch.relayed)
        if (missing := self._stream.accept(batch.first, count)) is not None:
            self._events.on_missing(self._stream.peer, missing)
        if batch.target != self._incarnation:
            # Skip the batch: it is for another incarnation of this node, whose sessions are not here (rule 29).
            self._stream.received = batch.first + count - 1
            self._counters.add("forwards_misaddressed", count)

    def chunk_ended(self) -> bool:
        if self._delivered:
            self._counters.add("forwards_received", self._delivered)
            self._delivered = 0
            self._on_chunk_end(self._read_bytes > _LARGE_BYTES)
        self._read_bytes = 0
        return self._stream.ack_due
