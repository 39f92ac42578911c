"""Splits a serialized message into header and payload, when the payload prevents normal parsing.

The header is then parsed as a message of its own, so the sender can get an ERROR with its request id.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

import msgpack  # type: ignore[import-untyped]  # it has no stubs

from wampha.messages.cbor_items import BREAK, INDEFINITE_LIST, LIST, UNSIGNED, argument, skip
from wampha.messages.validation import FORMS
from wampha.messages.values import CBOR, JSON, MSGPACK, Family

# message type -> number of header elements, for the types that may have a payload
_HEADERS: Final = {code: 1 + len(form.elements) for code, form in FORMS.items() if form.payload}


class Parts(NamedTuple):
    """A serialized message, split into its header and its unchecked payload."""

    code: int  # the message type
    header: bytes
    payload: bytes  # the elements after the header, without the list's terminator
    elements: int | None  # the declared number of payload elements; None if the list declares no length


def split(family: Family, data: bytes, longest: int) -> Parts | None:
    """Split a message. Return None if it has no payload, or its type allows none.

    In JSON, each header element may have at most `longest` characters. A malformed header may raise any exception.
    """
    return _SPLITTERS[family](data, longest)


def _split_json(data: bytes, longest: int) -> Parts | None:
    text = str(data, "latin1")  # one character per byte; the content of strings does not matter here
    at = _skip_space(text, 0)
    if text[at] != "[":
        return None
    values = _json_values(text, at + 1, longest)
    code, raw, at = next(values)
    count = _HEADERS.get(code, 0) if type(code) is int else 0
    raws = [raw]
    while len(raws) < count and text[at] == ",":
        _, raw, at = next(values)
        raws.append(raw)
    if not count or text[at] != ",":
        return None
    end = len(text.rstrip(_SPACES)) - 1
    return Parts(code, f"[{','.join(raws)}]".encode("latin1"), data[at + 1 : end], None) if text[end] == "]" else None


def _json_values(text: str, at: int, longest: int) -> Iterator[tuple[Any, str, int]]:
    """Yield each list element's value, its text, and the position of the comma or bracket after it."""
    while True:
        at = _skip_space(text, at)
        value, length = _decode(text[at : at + longest])
        end = _skip_space(text, at + length)
        yield value, text[at : at + length], end
        at = end + 1


def _skip_space(text: str, at: int) -> int:
    space = _SPACE(text, at)
    assert space is not None, "the pattern also matches the empty string"
    return space.end()


def _split_msgpack(data: bytes, _: int) -> Parts | None:
    unpacker = msgpack.Unpacker(max_buffer_size=len(data))
    unpacker.feed(data)
    count = unpacker.read_array_header()
    begin = unpacker.tell()
    code = unpacker.unpack()
    length = _HEADERS.get(code, 0) if type(code) is int else 0
    if not length or count <= length:
        return None
    for _ in range(length - 1):
        unpacker.skip()
    end = unpacker.tell()
    return Parts(code, bytes((0x90 + length,)) + data[begin:end], data[end:], count - length)


def _split_cbor(data: bytes, _: int) -> Parts | None:
    count, begin = (None, 1) if data[0] == INDEFINITE_LIST else argument(data, 0, LIST)
    code, at = argument(data, begin, UNSIGNED)
    length = _HEADERS.get(code, 0)
    for _ in range(length - 1):
        at = skip(data, at, len(data))
    if not length or (data[at] == BREAK or data[-1] != BREAK if count is None else count <= length):
        return None
    header = bytes((0x80 + length,)) + data[begin:at]
    return Parts(code, header, data[at:], count - length) if count else Parts(code, header, data[at:-1], None)


_SPACES: Final = " \t\n\r"
_SPACE: Final = re.compile(f"[{_SPACES}]*").match
_decode: Final = json.JSONDecoder().raw_decode  # also accepts NaN and lone surrogates
_SPLITTERS: Final[Mapping[Family, Callable[[bytes, int], Parts | None]]] = {
    JSON: _split_json,
    MSGPACK: _split_msgpack,
    CBOR: _split_cbor,
}
