"""Serve WAMP over RawSocket (advanced profile, "RawSocket Transport").

This module does its own framing, because Autobahn supports neither PING and PONG nor handshake errors.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from typing import Any, Final

from autobahn.twisted.rawsocket import WampRawSocketServerFactory, WampRawSocketServerProtocol

from wampha.transport.connection import CLOSING, OPEN, OPENING, ClientConnection
from wampha.transport.listener_context import Service
from wampha.transport.output.frames import (
    RAWSOCKET_16_MIB,
    RAWSOCKET_25TH_BIT,
    RAWSOCKET_LENGTH_MAX,
    RAWSOCKET_MESSAGE,
    RAWSOCKET_PING,
    RAWSOCKET_PONG,
    RAWSOCKET_PREFIX,
    Serializer,
    rawsocket_frame,
    rawsocket_message,
)
from wampha.transport.output.write_batching import PORTION
from wampha.transport.oversized import HEAD_BYTES

MAGIC: Final = 0x7F
MAY_BLOCK: Final = b"may block"  # a hosted component's first PONG: an unanswered ping must not disconnect it
_HANDSHAKE: Final = 4  # bytes
_PREFIX: Final = 4  # bytes before each message
_EXPONENT_MIN: Final = 9  # LENGTH 0 stands for 2**9
_KINDS_WITH_25TH_BIT: Final = tuple(
    RAWSOCKET_25TH_BIT + kind for kind in (RAWSOCKET_MESSAGE, RAWSOCKET_PING, RAWSOCKET_PONG)
)


class Refusal(enum.IntEnum):
    """RawSocket's handshake error codes. The specification's other codes never occur: every LENGTH is acceptable."""

    SERIALIZER_UNSUPPORTED = 1
    RESERVED_BITS_USED = 3
    MAXIMUM_CONNECTIONS_REACHED = 4


class RawSocketConnection(ClientConnection, WampRawSocketServerProtocol):
    TRANSPORT = "rawsocket"

    _receives_max = 0  # message size limit that we announced
    _accepts_max = 0  # message size limit that the client announced
    _knows_ping = False  # some clients, such as Autobahn|Python, mistake a PING for a message length and hang
    _resets = False  # close with a TCP reset

    def __init__(self) -> None:
        # Skip Autobahn's constructor, whose attributes are not used.
        pass

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.begin(self.factory.service, self.factory.age)

    def connectionLost(self, reason: Any = None) -> None:  # noqa: N802 - Twisted's name
        self.on_closed(reason)

    # ---- input

    def consume(self, data: bytes) -> None:
        """Handle the opening handshake, then complete frames until input pauses. Keep the remaining bytes for later."""
        if self.phase is CLOSING:
            return
        at = 0
        if self.phase is OPENING:
            at = self._read_handshake(data)
        if self.phase is OPEN:
            self._read_frames(data, at)

    def _read_frames(self, data: bytes, at: int) -> None:
        end = len(data)
        for _ in PORTION:
            if end - at < _PREFIX:
                if at < end:
                    self._keep(data[at:], _PREFIX - (end - at))
                return
            kind = data[at]
            length = RAWSOCKET_PREFIX.unpack_from(data, at)[0] & RAWSOCKET_LENGTH_MAX
            if kind > RAWSOCKET_PONG or length > self._receives_max:
                if length or kind not in _KINDS_WITH_25TH_BIT or self._receives_max < RAWSOCKET_16_MIB:
                    self._refuse_frame(kind, length, data[at:])
                    return
                kind = kind - RAWSOCKET_25TH_BIT
                length = RAWSOCKET_16_MIB
            body = at + _PREFIX
            at = body + length
            if at > end:
                self._keep(data[body - _PREFIX :], at - end)
                return
            if kind == RAWSOCKET_MESSAGE:
                self.route(data[body:at])
            else:
                self._knows_ping = True
                if kind == RAWSOCKET_PING:
                    self._answer_ping(data[body:at])
                elif data[body:at] == MAY_BLOCK:
                    self.may_block = True
                self.count_extra_frame()
            if not self.flowing:
                break
        else:
            self.service.write_batcher.end_portion(self)
        self.hold_rest(data[at:])

    def _answer_ping(self, payload: bytes) -> None:
        """Echo the payload in a PONG. If that would exceed the size that the client accepts, send ABORT and close."""
        if len(payload) > self._accepts_max:
            self.violated(f"a PING of {len(payload)} bytes cannot be answered: you accept at most {self._accepts_max}")
        else:
            self.outbox.write(rawsocket_frame(RAWSOCKET_PONG, payload))

    def _refuse_frame(self, kind: int, length: int, frame: bytes) -> None:
        """Send ABORT and close, as the specification demands. `frame` has the bytes that have arrived so far.

        From a callee, first wait for the message's head, and fail the call that it answers.
        """
        if kind == RAWSOCKET_MESSAGE and self._callee() is not None:
            head_end = _PREFIX + min(length, HEAD_BYTES)
            if len(frame) < head_end:
                self._keep(frame, head_end - len(frame))
                return
            self._refuse_oversized(frame[_PREFIX:head_end], str(length), closes=True)
        if kind > RAWSOCKET_PONG:
            self.violated(f"unknown frame type 0x{kind:02x}; expected 0 (message), 1 (PING) or 2 (PONG)")
        else:
            self.service.counters.add("messages_too_large")
            self.violated(f"the message has {length} bytes, this router accepts at most {self._receives_max}")

    def message_bytes_max(self) -> int:
        return self._receives_max

    # ---- opening handshake

    def _read_handshake(self, data: bytes) -> int:
        """Accept or refuse the client's four-byte handshake. Return the bytes used, or 0 if it is incomplete."""
        if len(data) < _HANDSHAKE:
            self._keep(data, _HANDSHAKE - len(data))
            return 0
        serializer = self.factory.by_id.get(data[1] & 0x0F)
        if self.refusal is not None:
            self._refuse(Refusal.MAXIMUM_CONNECTIONS_REACHED)
        elif serializer is None:
            self._refuse(Refusal.SERIALIZER_UNSUPPORTED)
        elif data[2] or data[3]:
            self._refuse(Refusal.RESERVED_BITS_USED)
        else:
            self._accept(2 ** ((data[1] >> 4) + _EXPONENT_MIN), serializer)
        return _HANDSHAKE

    def _refuse(self, error: Refusal) -> None:
        self.service.counters.add("handshakes_refused")
        self.outbox.write(bytes((MAGIC, error << 4, 0, 0)))
        self.finish()

    def _accept(self, accepts_max: int, serializer: Serializer) -> None:
        message_bytes_max = self.service.limits.message_bytes_max
        exponent = (message_bytes_max + 1).bit_length() - 1
        self._receives_max = 2**exponent  # at most one byte above the limit
        self._accepts_max = min(accepts_max, RAWSOCKET_LENGTH_MAX)
        reply = (exponent - _EXPONENT_MIN) << 4 | serializer.RAWSOCKET_SERIALIZER_ID
        self.outbox.write(bytes((MAGIC, reply, 0, 0)))
        self.opened(serializer, rawsocket_message, self._accepts_max)

    # ---- output

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return up to `bytes_max` leading bytes of the WAMP message in an outgoing frame; b"" for PING and PONG."""
        return frame[_PREFIX : _PREFIX + bytes_max] if frame[0] == RAWSOCKET_MESSAGE else b""

    def ping(self) -> bool:
        """Queue a PING, but only if the client has shown support by sending a PING or PONG. Return True if queued."""
        if self._knows_ping:
            self.outbox.write(rawsocket_frame(RAWSOCKET_PING, b""))
        return self._knows_ping

    def close_uncleanly(self) -> None:
        """Reset the connection as soon as the client's TCP stack has acknowledged all data."""
        self._resets = True
        self.outbox.flush(at_once=True)
        self._reset_if_acknowledged()

    def tick(self, frozen: bool) -> None:
        """Check the timeouts. After `close_uncleanly`, reset the connection once all data is acknowledged."""
        super().tick(frozen)
        if self._resets:
            self._reset_if_acknowledged()

    def _reset_if_acknowledged(self) -> None:
        if self.phase is CLOSING and self.outbox.all_acknowledged:
            self.force_close()


class RawSocketFactory(WampRawSocketServerFactory):
    protocol = RawSocketConnection
    noisy = False

    def __init__(self, service: Service, serializers: Sequence[Serializer]) -> None:
        make: Any = super().__init__  # untyped in Autobahn
        make(lambda: None, serializers=list(serializers))  # the session factory is never called
        self.service: Final = service
        self.age = 0  # age in ticks of the connection that is being created
        self.by_id: Final = {serializer.RAWSOCKET_SERIALIZER_ID: serializer for serializer in serializers}
