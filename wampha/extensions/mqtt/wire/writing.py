"""Build the packets that the node sends."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from wampha.extensions.mqtt.wire.packets import (
    CONNACK,
    DISCONNECT,
    FAILURE,
    FLAGS,
    NO_PROPERTIES,
    PINGRESP,
    SUBACK,
    UNSUBACK,
    V3,
    V5,
    Properties,
    Reason,
)
from wampha.extensions.mqtt.wire.properties import write_properties
from wampha.extensions.mqtt.wire.strings import ONE_BYTE, integer

# For these reasons the node only closes the connection (3.1.4, 4.13). MQTT.js never reconnects after a refusing
# CONNACK, and neither does libmosquitto 2.0.11 after DISCONNECT. Both do after a lost connection.
_RETRY: Final = frozenset((Reason.SERVER_UNAVAILABLE, Reason.SHUTTING_DOWN))
# The return codes of CONNACK before MQTT 5.0. It has none for other reasons.
_RETURN_CODES: Final = {
    Reason.SUCCESS: 0,
    Reason.UNSUPPORTED_VERSION: 1,
    Reason.CLIENT_ID_INVALID: 2,
    Reason.QUOTA_EXCEEDED: 3,
    Reason.BAD_CREDENTIALS: 4,
    Reason.NOT_AUTHORIZED: 5,
}
_pack_ack: Final = struct.Struct("!BBH").pack
PONG: Final = bytes((PINGRESP << 4, 0))


def packet(head: int, body: bytes) -> bytes:
    size = len(body)
    return b"%c%c%b" % (head, size, body) if size < ONE_BYTE else b"%c%b%b" % (head, integer(size), body)


def connack(version: int, reason: Reason, *, present: bool = False, properties: Properties = NO_PROPERTIES) -> bytes:
    """Build a CONNACK. Return b"" if this version cannot express the reason, or if the client should just retry."""
    if reason in _RETRY:
        return b""
    if version == V5:
        written = write_properties(properties)
        return packet(CONNACK << 4, bytes((present, reason)) + integer(len(written)) + written)
    code = _RETURN_CODES.get(reason)
    return b"" if code is None else packet(CONNACK << 4, bytes((present and version != V3, code)))


def ack(version: int, kind: int, packet_id: int, reason: int = 0) -> bytes:
    """Build a PUBACK, PUBREC, PUBREL or PUBCOMP."""
    head = kind << 4 | FLAGS.get(kind, 0)
    if reason and version == V5:
        return bytes((head, 3, packet_id >> 8, packet_id & 255, reason))
    return _pack_ack(head, 2, packet_id)


def suback(version: int, packet_id: int, reasons: Sequence[int]) -> bytes:
    tail = b"\0" + bytes(reasons) if version == V5 else bytes(min(each, FAILURE) for each in reasons)
    return packet(SUBACK << 4, packet_id.to_bytes(2) + tail)


def unsuback(version: int, packet_id: int, reasons: Sequence[int]) -> bytes:
    return packet(UNSUBACK << 4, packet_id.to_bytes(2) + (b"\0" + bytes(reasons) if version == V5 else b""))


def disconnect(version: int, reason: Reason) -> bytes:
    """Build a DISCONNECT. Return b"" before MQTT 5.0, where only clients send it, and if the client should retry."""
    return bytes((DISCONNECT << 4, 1, reason)) if version == V5 and reason not in _RETRY else b""
