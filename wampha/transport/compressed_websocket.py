"""WebSocket connections of listeners with `compression`: loaded only where there is one.

Frames that are complete and unfragmented take the short way of `websocket.py`, compressed or not. Of other compressed
messages Autobahn gathers the octets as they are, and they are unpacked at the end like the rest.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from autobahn.websocket.types import ConnectionRequest

from wampha.transport.batched_websocket import BatchedWebSocketConnection
from wampha.transport.connection import OPEN
from wampha.transport.deflate import COMPRESSED, Agreement, Expanding, Unreadable, agreement, inflated_prefix, unpacked
from wampha.transport.frames import Serializer, header_length, websocket_frame
from wampha.transport.message_batching import Batching
from wampha.transport.websocket import EXTENSIONS, HEADER_END, UNBOUNDED, WebSocketConnection

_PORTION_MAX: Final = 65536  # bytes unpacked per turn, as many as a turn reads of others: 16 MiB may come in 16 KiB


class _Gathering:
    """What Autobahn takes for the extension: it lets compressed messages through, and leaves them as they are."""

    EXTENSION_NAME: Final = "permessage-deflate"

    def start_decompress_message(self) -> None:
        """Nothing is kept from one message to the next."""

    def decompress_message_data(self, data: bytes, max_output_len: int | None = None) -> bytes:
        """A part of a message."""
        return data

    def end_decompress_message(self) -> None:
        """`route` does the rest."""


_GATHERING: Final = _Gathering()


class CompressedWebSocketConnection(WebSocketConnection):
    """One client that may offer compression. Who does not becomes an ordinary connection."""

    _agreement: Agreement | None = None
    _unpacked_bytes = 0  # in this turn
    _isMessageCompressed: bool  # Autobahn's  # noqa: N815

    # ---- opening handshake

    def processHandshake(self) -> None:  # noqa: N802 - Autobahn's name
        """Look at what is offered, before the ordinary connection forgets it."""
        lines = EXTENSIONS.findall(self.data.partition(HEADER_END)[0])
        self._agreement = agreement(line.partition(b":")[2].decode("latin-1") for line in lines)
        super().processHandshake()

    def admit(self, request: ConnectionRequest) -> tuple[str, dict[str, str]]:
        """Tell the client what of its offers holds."""
        subprotocol, headers = super().admit(request)
        if self._agreement is not None:
            headers = {**headers, "Sec-WebSocket-Extensions": self._agreement.answer}
        return subprotocol, headers

    def opened(self, serializer: Serializer, framing: Callable[[bytes], bytes], bytes_max: int) -> None:
        """The opening handshake is complete."""
        if self._agreement is None:
            super().opened(serializer, framing, bytes_max)
            self.__class__ = WebSocketConnection  # type: ignore[assignment]
        else:
            vars(self).update(_perMessageCompress=_GATHERING)
            super().opened(serializer, self._compressing(framing), bytes_max)

    def _compressing(self, framing: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
        assert self.service.compression is not None and self._agreement is not None
        return self.service.compression.framing(framing, self._agreement.window_bits)

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return the first bytes of the message in a frame, inflated if necessary."""
        if frame[0] & COMPRESSED:
            frame = websocket_frame(frame[0] ^ COMPRESSED, inflated_prefix(frame[header_length(frame) :], bytes_max))
        return super().unframed(frame, bytes_max)

    # ---- input

    def consume(self, data: bytes) -> None:
        """A turn begins."""
        self._unpacked_bytes = 0
        super().consume(data)

    def _route_frames(self, data: bytes, at: int = 0) -> int:
        """Ordinary frames of both kinds: the first octet that is expected says which kind is in hand."""
        at = super()._route_frames(data, at)
        while at < len(data) and data[at] == self._first ^ COMPRESSED and self.phase is OPEN:
            self._first ^= COMPRESSED
            at = super()._route_frames(data, at)
        return at

    def onMessage(self, payload: bytes, isBinary: bool) -> None:  # noqa: N802, N803 - Autobahn's names
        """A message that came in fragments, or behind a control frame."""
        self._first = self._first & ~COMPRESSED | (COMPRESSED if self._isMessageCompressed else 0)
        super().onMessage(payload, isBinary)

    def route(self, body: bytes) -> None:
        """Unpack the message if it is compressed; after many octets everybody else has a turn."""
        if not self._first & COMPRESSED:
            super().route(body)
            return
        bytes_max = self.maxMessagePayloadSize
        try:
            message = unpacked(body, bytes_max)
        except Expanding as problem:
            self._max_message_size_exceeded(bytes_max + 1, bytes_max, f"a compressed message is too large: {problem}")
        except Unreadable as problem:
            self._fail_connection(
                self.CLOSE_STATUS_CODE_INVALID_PAYLOAD, f"a compressed message cannot be unpacked: {problem}"
            )
        else:
            super().route(message)
            self._unpacked_bytes += len(message)
            if self._unpacked_bytes > _PORTION_MAX and self.flowing:
                self.stop_flow()
                self.service.write_batcher.let_go(self)


class BatchedCompressedWebSocketConnection(CompressedWebSocketConnection, BatchedWebSocketConnection):  # type: ignore[misc]  # as `WebSocketConnection`
    """One client that may compress, and put several messages into one WebSocket message."""

    def use(self, batching: Batching) -> None:
        """Read and write batches of this form from here on; each message is compressed for itself, to be shared."""
        super().use(batching)
        assert self._serializer is not None
        framing = self._compressing(batching.framing)
        self.outbox.group = self.service.groups.group(self._serializer, framing, UNBOUNDED)


CompressedWebSocketConnection.batched = BatchedCompressedWebSocketConnection
