"""Parse the packets of clients. A packet that a client may not send raises Violation."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Mapping
from functools import partial
from typing import Final

from wampha.extensions.mqtt.wire.packets import (
    AUTH,
    CONNACK,
    CONNECT,
    DISCONNECT,
    EXACTLY_ONCE,
    FLAGS,
    NO_PROPERTIES,
    PINGREQ,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBSCRIBE,
    UNSUBSCRIBE,
    V3,
    V4,
    V5,
    Ack,
    Connect,
    Disconnect,
    Filter,
    Garbled,
    Packet,
    Ping,
    Properties,
    Publish,
    Reason,
    Subscribe,
    Unfit,
    Unsubscribe,
    Violation,
)
from wampha.extensions.mqtt.wire.properties import WILL, misuse_of, read_properties
from wampha.extensions.mqtt.wire.strings import check_filter, read_binary, read_text, topic_name

FILTERS_MAX: Final = 10_000  # per packet; parsing them takes about 15 ms
_PROTOCOLS: Final = {b"\0\4MQTT": (V4, V5), b"\0\6MQIsdp": (V3,)}
_BRIDGE: Final = 0x80  # a bridge of Mosquitto adds this to the protocol level, except in MQTT 5.0
_RESERVED = 1
_CLEAN = 2
_HAS_WILL = 4
_WILL_QOS = 0x18
_WILL_RETAIN = 0x20
_HAS_PASSWORD = 0x40
_HAS_USERNAME = 0x80
_DUPLICATE: Final = 8
_ID_BYTES: Final = 2
_RETAIN_HANDLING_MAX: Final = 2
_SHARED: Final = re.compile(r"\$share/[^/+#]+/.")  # the start of a valid shared subscription (4.8.2)
_OF_RECEIPTS: Final = frozenset((0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99))
# The reason codes that a client may send
_REASONS: Final[Mapping[int, Container[int]]] = {
    PUBACK: _OF_RECEIPTS,
    PUBREC: _OF_RECEIPTS,
    PUBREL: frozenset((0, 0x92)),
    PUBCOMP: frozenset((0, 0x92)),
    DISCONNECT: range(256),  # the connection ends in any case
}


def read_packet(head: int, data: bytes, version: int) -> Packet:
    """Parse a packet from its first byte and the bytes after its length. `version` is what `version_of` returned."""
    kind = head >> 4
    try:
        if kind == PUBLISH:
            return _publish(head, data, version)
        if head == PUBACK << 4 and len(data) == _ID_BYTES:  # its usual form, which needs no other check
            return Ack(PUBACK, _packet_id(PUBACK, data))
        if data and kind in (PINGREQ, PINGRESP):
            raise Garbled(f"a packet of type {kind} must be empty")
        if (
            head & 15 != FLAGS.get(kind, 0) and version != V3 and kind not in (0, CONNACK, AUTH)
        ):  # MQTT 3.1 reserves no flags
            raise Violation(f"a packet of type {kind} has invalid flags")
        read = _READERS.get(kind)
        if read is None:
            raise Violation(f"a client cannot send a packet of type {kind}", Reason.PROTOCOL_ERROR)
        return read(data, version)
    except IndexError:
        raise Violation(f"a packet of type {kind} ends too early") from None


def version_of(connect: bytes) -> int:
    """Return the protocol level of a CONNECT. Raise Violation if it is not one of MQTT 3.1, 3.1.1 and 5.0."""
    for name, versions in _PROTOCOLS.items():
        if connect.startswith(name) and len(connect) > len(name):
            level = connect[len(name)]
            if (version := level if level == V5 | _BRIDGE else level & ~_BRIDGE) in versions:
                return version
            message = f"the protocol level {level} is not supported; use MQTT 3.1, 3.1.1 or 5.0"
            raise Violation(message, Reason.UNSUPPORTED_VERSION)
    raise Violation("the protocol name in CONNECT is not MQTT")


def _properties(data: bytes, at: int, packet: int, version: int) -> tuple[Properties, int]:
    return read_properties(data, at, packet) if version == V5 else (NO_PROPERTIES, at)


def _packet_id(kind: int, data: bytes, at: int = 0) -> int:
    if packet_id := data[at] << 8 | data[at + 1]:
        return packet_id
    raise Violation("a packet identifier is 0", misuse_of(kind))


def _check_end(data: bytes, at: int) -> None:
    if at != len(data):
        raise Violation("a packet has bytes after its last field")


def _connect(data: bytes, version: int) -> Connect:
    at = data[1] + 3  # after the protocol's name and level
    is_bridge = data[at - 1] != version
    flags = data[at]
    keep_alive_s = data[at + 1] << 8 | data[at + 2]
    will_flags = flags & (_WILL_QOS | _WILL_RETAIN)
    lacks_username = version < V5 and flags & _HAS_PASSWORD and not flags & _HAS_USERNAME
    is_reserved = version != V3 and flags & _RESERVED
    if is_reserved or flags & _WILL_QOS == _WILL_QOS or (will_flags and not flags & _HAS_WILL) or lacks_username:
        raise Violation(f"the flags of CONNECT are invalid: {flags:#04x}")
    properties, at = _properties(data, at + 3, CONNECT, version)
    if "authentication_data" in properties and "authentication_method" not in properties:
        raise Violation("CONNECT has authentication data without a method", Reason.PROTOCOL_ERROR)
    client_id, at = _client_id(data, at, version)
    will, at = _will(data, at, flags, version) if flags & _HAS_WILL else (None, at)
    try:
        username, at = read_text(data, at) if flags & _HAS_USERNAME else (None, at)
        password, at = read_binary(data, at) if flags & _HAS_PASSWORD else (None, at)
    except (IndexError, Violation):
        raise Garbled("the user name or password is cut off, or the name has an invalid character") from None
    _check_end(data, at)
    clean = bool(flags & _CLEAN)
    return Connect(version, client_id, clean, keep_alive_s, username, password, will, properties, is_bridge)


def _client_id(data: bytes, at: int, version: int) -> tuple[str, int]:
    try:
        return read_text(data, at)
    except Violation as error:  # earlier versions allow no CONNACK here
        reason = Reason.CLIENT_ID_INVALID if version == V5 else error.reason
        raise Violation(f"the client id is invalid: {error}", reason) from None


def _will(data: bytes, at: int, flags: int, version: int) -> tuple[Publish, int]:
    properties, at = _properties(data, at, WILL, version)
    topic, at = read_binary(data, at)
    payload, at = read_binary(data, at)
    topic_name(topic)
    return Publish(topic, payload, (flags & _WILL_QOS) >> 3, bool(flags & _WILL_RETAIN), 0, properties), at


def _publish(head: int, data: bytes, version: int) -> Publish | Unfit:
    qos = head >> 1 & 3
    packet_id = 0
    properties = NO_PROPERTIES
    topic, at = read_binary(data, 0)
    if qos > EXACTLY_ONCE or (head & _DUPLICATE and not qos):
        raise Violation("PUBLISH has invalid flags")
    if qos:
        packet_id = _packet_id(PUBLISH, data, at)
        at = at + 2
    if version == V5:
        try:
            properties, at = read_properties(data, at, PUBLISH)
        except Violation as violation:
            if not qos:
                raise
            return Unfit(topic, qos, packet_id, str(violation), violation.reason)
    return Publish(topic, data[at:], qos, head & 1 == 1, packet_id, properties)


def _reason(kind: int, data: bytes, at: int, version: int) -> tuple[int, Properties]:
    """Read the optional reason code and properties at the end of a packet."""
    reason = 0
    properties = NO_PROPERTIES
    if version == V5 and at < len(data):
        reason = data[at]
        at = at + 1
        if reason not in _REASONS[kind]:
            raise Violation(f"a packet of type {kind} cannot have the reason {reason:#04x}", Reason.PROTOCOL_ERROR)
        if at < len(data):
            properties, at = read_properties(data, at, kind)
    _check_end(data, at)
    return reason, properties


def _ack(kind: int, data: bytes, version: int) -> Ack:
    return Ack(kind, _packet_id(kind, data), _reason(kind, data, 2, version)[0])


def _disconnect(data: bytes, version: int) -> Disconnect:
    return Disconnect(*_reason(DISCONNECT, data, 0, version))


def _subscribe(data: bytes, version: int) -> Subscribe:
    packet_id = _packet_id(SUBSCRIBE, data)
    filters = list[Filter]()
    properties, at = _properties(data, 2, SUBSCRIBE, version)
    identifier = properties.get("subscription_id", 0)
    while at < len(data) or not filters:
        text, at = _filter(data, at, len(filters))
        options = data[at]
        at = at + 1
        qos = options & 3
        handling = options >> 4 & 3
        if options & (0xC0 if version == V5 else 0xFC) or qos > EXACTLY_ONCE or handling > _RETAIN_HANDLING_MAX:
            raise Violation(f"the options of the filter {text!r} are invalid: {options:#04x}")
        if version == V5 and text.startswith("$share/") and (options & 4 or not _SHARED.match(text)):
            raise Violation(f"the shared subscription {text!r} is invalid, or has No Local", Reason.PROTOCOL_ERROR)
        filters.append(Filter(text, qos, bool(options & 4), bool(options & 8), handling, identifier))
    return Subscribe(packet_id, filters)


def _unsubscribe(data: bytes, version: int) -> Unsubscribe:
    packet_id = _packet_id(UNSUBSCRIBE, data)
    filters = list[str]()
    _, at = _properties(data, 2, UNSUBSCRIBE, version)
    while at < len(data) or not filters:
        text, at = _filter(data, at, len(filters))
        filters.append(text)
    return Unsubscribe(packet_id, filters)


def _filter(data: bytes, at: int, earlier: int) -> tuple[str, int]:
    if earlier == FILTERS_MAX:
        raise Violation(f"a packet has more than {FILTERS_MAX} topic filters", Reason.QUOTA_EXCEEDED)
    text, at = read_text(data, at)
    return check_filter(text), at


_READERS: Final[Mapping[int, Callable[[bytes, int], Packet]]] = {
    CONNECT: _connect,
    **{kind: partial(_ack, kind) for kind in (PUBACK, PUBREC, PUBREL, PUBCOMP)},
    SUBSCRIBE: _subscribe,
    UNSUBSCRIBE: _unsubscribe,
    PINGREQ: lambda _data, _version: Ping(),
    DISCONNECT: _disconnect,
}
