"""Read and write MQTT's strings, binary data and variable-length integers (1.5).

Each reader takes an offset, and returns the value and the next offset. It raises IndexError if the data ends early.
"""

from __future__ import annotations

import re
from typing import Final

from wampha.extensions.mqtt.wire.packets import Garbled, Reason, Violation

STRING_BYTES_MAX: Final = 65_535
ONE_BYTE: Final = 128  # shorter packets state their length in one byte
_MORE: Final = 0x80  # set in each byte of an integer but the last
_SHIFTS: Final = (0, 7, 14, 21)
_NONCHARACTERS: Final = "".join(chr(plane << 16 | last) for plane in range(17) for last in (0xFFFE, 0xFFFF))
# A receiver may close the connection for any of these (1.5.4), so one publisher could disconnect many subscribers.
_DISALLOWED: Final = re.compile(f"[\0-\x1f\x7f-\x9f\ud800-\udfff\ufdd0-\ufdef{_NONCHARACTERS}]")


def is_allowed(text: str) -> bool:
    """Return True if an MQTT string may have all these characters."""
    return text.isprintable() or _DISALLOWED.search(text) is None


def read_binary(data: bytes, at: int) -> tuple[bytes, int]:
    end = at + 2 + (data[at] << 8 | data[at + 1])
    if end > len(data):
        raise IndexError
    return data[at + 2 : end], end


def read_text(data: bytes, at: int) -> tuple[str, int]:
    raw, at = read_binary(data, at)
    return _decoded(raw), at


def _decoded(raw: bytes) -> str:
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        raise Violation("a string is not valid UTF-8") from None
    if not is_allowed(text):
        raise Violation("a string contains a control character or a Unicode noncharacter")
    return text


def read_integer(data: bytes, at: int) -> tuple[int, int]:
    value = 0
    for shift in _SHIFTS:
        byte = data[at]
        at += 1
        value |= (byte & ~_MORE) << shift
        if byte < _MORE:
            if shift and not byte:
                raise Violation("a variable-length integer is longer than necessary")
            return value, at
    raise Violation("a variable-length integer has more than four bytes")


def read_length(data: bytes, at: int) -> tuple[int, int]:
    """Read the length of the packet that starts at `at`. Before MQTT 5.0, clients may pad it to a fixed width."""
    if not data[at] >> 4:
        raise Violation("a packet has the reserved type 0", Reason.PROTOCOL_ERROR)
    value = 0
    for shift in _SHIFTS:
        at += 1
        value |= (data[at] & ~_MORE) << shift
        if data[at] < _MORE:
            return value, at + 1
    raise Garbled("the length of a packet has more than four bytes")


def topic_name(raw: bytes) -> str:
    """Decode the topic of a PUBLISH. Raise Violation unless it is a valid topic name (4.7.3)."""
    return check_topic(_decoded(raw))


def check_topic(topic: str) -> str:
    if not topic:
        raise Violation("a topic name is empty")
    if "+" in topic or "#" in topic:
        raise Violation(f"the topic name {topic!r} contains a wildcard")
    return topic


def check_filter(text: str) -> str:
    """Raise Violation unless the text is a valid topic filter (4.7.1)."""
    rest = f"/{text.removesuffix('#')}/" if text == "#" or text.endswith("/#") else f"/{text}/"
    if not text or "#" in rest or not rest.count("+") == rest.count("/+") == rest.count("+/"):
        raise Violation(f"{text!r} is not a topic filter: + must be a whole level, and # the last one")
    return text


def integer(value: int) -> bytes:
    return b"%c" % value if value < _MORE else b"%c%b" % (value & 0x7F | _MORE, integer(value >> 7))


def binary(value: bytes) -> bytes:
    return len(value).to_bytes(2) + value
