"""Read and write the properties of MQTT 5.0 (2.2.2)."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final, NamedTuple

from wampha.extensions.mqtt.wire.packets import (
    CONNECT,
    DISCONNECT,
    NO_PROPERTIES,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBSCRIBE,
    UNSUBSCRIBE,
    Properties,
    Reason,
    Violation,
)
from wampha.extensions.mqtt.wire.strings import binary, check_topic, integer, read_binary, read_integer, read_text

WILL: Final = 0  # stands for the will in place of a packet type
USER: Final = "user_properties"  # the only property that may repeat; its value is a list of [name, value]
USER_PROPERTIES_MAX: Final = 1000  # per packet; parsing them takes about 2 ms


class _Type(NamedTuple):
    read: Callable[[bytes, int], tuple[Any, int]]
    write: Callable[[Any], bytes]


def _fixed(width: int) -> _Type:
    def read(data: bytes, at: int) -> tuple[int, int]:
        if at + width > len(data):
            raise IndexError
        return int.from_bytes(data[at : at + width]), at + width

    return _Type(read, lambda value: bytes(value.to_bytes(width)))


def _read_pair(data: bytes, at: int) -> tuple[list[str], int]:
    name, at = read_text(data, at)
    value, at = read_text(data, at)
    return [name, value], at


_BYTE = _fixed(1)
_SHORT = _fixed(2)
_LONG = _fixed(4)
_INTEGER: Final = _Type(read_integer, integer)
_BINARY: Final = _Type(read_binary, binary)
_TEXT: Final = _Type(read_text, lambda value: binary(value.encode()))
_PAIR: Final = _Type(_read_pair, lambda pair: b"".join(map(_TEXT.write, pair)))


class _Property(NamedTuple):
    name: str
    type: _Type
    packets: Collection[int] = ()  # in which a client may send it
    is_valid: Callable[[Any], object] = lambda _: True


def _is_switch(value: int) -> bool:
    return value <= 1


_MESSAGES: Final = (PUBLISH, WILL)
_BY_NUMBER: Final = {
    0x01: _Property("payload_format", _BYTE, _MESSAGES, _is_switch),
    0x02: _Property("message_expiry", _LONG, _MESSAGES),
    0x03: _Property("content_type", _TEXT, _MESSAGES),
    0x08: _Property("response_topic", _TEXT, _MESSAGES, lambda value: value and _is_topic(value)),
    0x09: _Property("correlation_data", _BINARY, _MESSAGES),
    0x0B: _Property("subscription_id", _INTEGER, (SUBSCRIBE,), bool),
    0x11: _Property("session_expiry", _LONG, (CONNECT, DISCONNECT)),
    0x12: _Property("assigned_client_id", _TEXT),
    0x13: _Property("server_keep_alive", _SHORT),
    0x15: _Property("authentication_method", _TEXT, (CONNECT,)),
    0x16: _Property("authentication_data", _BINARY, (CONNECT,)),
    0x17: _Property("request_problem_information", _BYTE, (CONNECT,), _is_switch),
    0x18: _Property("will_delay", _LONG, (WILL,)),
    0x19: _Property("request_response_information", _BYTE, (CONNECT,), _is_switch),
    0x1A: _Property("response_information", _TEXT),
    0x1C: _Property("server_reference", _TEXT, (DISCONNECT,)),
    0x1F: _Property("reason_string", _TEXT, (PUBACK, PUBREC, PUBREL, PUBCOMP, DISCONNECT)),
    0x21: _Property("receive_maximum", _SHORT, (CONNECT,), bool),
    0x22: _Property("topic_alias_maximum", _SHORT, (CONNECT,)),
    0x23: _Property("topic_alias", _SHORT, (PUBLISH,)),
    0x24: _Property("maximum_qos", _BYTE),
    0x25: _Property("retain_available", _BYTE),
    0x26: _Property(USER, _PAIR, range(DISCONNECT + 1)),
    0x27: _Property("maximum_packet_size", _LONG, (CONNECT,), bool),
    0x28: _Property("wildcards_available", _BYTE),
    0x29: _Property("subscription_ids_available", _BYTE),
    0x2A: _Property("shared_available", _BYTE),
}
_BY_NAME: Final = {each.name: (bytes((number,)), each.type.write) for number, each in _BY_NUMBER.items()}


def _is_topic(text: str) -> bool:
    try:
        return bool(check_topic(text))
    except Violation:
        return False


def misuse_of(packet: int) -> Reason:
    """Return the reason code for a well-formed field that this type of packet must not have. It is Mosquitto's."""
    return Reason.MALFORMED_PACKET if packet in (SUBSCRIBE, UNSUBSCRIBE) else Reason.PROTOCOL_ERROR


def read_properties(data: bytes, at: int, packet: int) -> tuple[Properties, int]:
    """Read the length and the properties of a packet of this type. Raises Violation or IndexError."""
    size, at = read_integer(data, at)
    if not size:
        return NO_PROPERTIES, at
    if (end := at + size) > len(data):
        raise IndexError
    found: dict[str, Any] = {}
    while at < end:
        known = _BY_NUMBER.get(data[at])
        if known is None:
            raise Violation(f"the property {data[at]:#04x} does not exist")
        value, at = known.type.read(data, at + 1)
        if at > end:
            raise Violation("the properties are longer than their stated length")
        if known.name == USER:
            found.setdefault(USER, []).append(value)
            if len(found[USER]) > USER_PROPERTIES_MAX:
                raise Violation(f"a packet has more than {USER_PROPERTIES_MAX} user properties", Reason.QUOTA_EXCEEDED)
        elif known.name in found:
            raise Violation(f"the property {known.name} is repeated", Reason.PROTOCOL_ERROR)
        elif packet not in known.packets or not known.is_valid(value):
            raise Violation(f"the property {known.name} is invalid, or not allowed in this packet", misuse_of(packet))
        else:
            found[known.name] = value
    return found, at


def write_property(name: str, value: Any) -> bytes:
    number, write = _BY_NAME[name]
    return number + write(value)


def write_properties(properties: Properties) -> bytes:
    """Serialize the properties, without their total length."""
    written = []
    for name, value in properties.items():
        if name == USER:  # the only one that may be repeated
            written += [write_property(name, each) for each in value]
        else:
            written.append(write_property(name, value))
    return b"".join(written)
