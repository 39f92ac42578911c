"""Reads the first elements of a serialized message without parsing its payload."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Any, Final, NamedTuple

import cbor2
import msgpack  # type: ignore[import-untyped]  # it has no stubs

from wampha.messages.model import Event, Invocation

_EVENT: Final = 36
_INVOCATION: Final = 68
_JSON_HEADER: Final = re.compile(rb"\[(36|68), ?(\d+), ?(\d+), ?(\{\})?")
_JSON_TYPE: Final = re.compile(rb"\s{0,64}\[\s{0,64}(\d{1,3})\s{0,64},")
_LIST_HEADERS: Final = {"msgpack": range(0x91, 0xA0), "cbor": range(0x81, 0x98)}  # of short lists
_PREFIX_BYTES: Final = 512  # enough for nearly every header
_WHOLE_BYTES: Final = 2**24
_decode_json: Final = json.JSONDecoder().raw_decode


class Header(NamedTuple):
    """The ids and URI of an EVENT or INVOCATION: enough to recheck if its receiver may still get it."""

    request: int  # the request id of an INVOCATION; 0 for an EVENT
    id: int  # the subscription or registration
    uri: str | None  # the topic or procedure, if a pattern matched it


Unwanted = Callable[[Header], bool]


def header_of(message: Any) -> Header | None:
    """Return the header of an EVENT or INVOCATION, and None for other messages."""
    if type(message) is Event:
        return _header(_EVENT, message.subscription, 0, message.details)
    if type(message) is Invocation:
        return _header(_INVOCATION, message.request, message.registration, message.details)
    return None


def read_header(serializer: str, prefix: Callable[[int], bytes]) -> Header | None:
    """Return the header of a serialized EVENT or INVOCATION, or None. `prefix(n)` returns the first n bytes."""
    try:
        return _read_header(serializer, prefix(_PREFIX_BYTES))
    except (ValueError, msgpack.OutOfData, cbor2.CBORDecodeError):  # the details are longer
        return _read_header(serializer, prefix(_WHOLE_BYTES))


def message_type(serializer: str, data: bytes) -> int | None:
    """Read the type code from the first bytes of a client's serialized message. Return None for a rare encoding."""
    if serializer == "json":
        found = _JSON_TYPE.match(data)
        return None if found is None else int(found[1])
    return data[1] if len(data) > 1 and data[0] in _LIST_HEADERS[serializer] else None


def _read_header(serializer: str, data: bytes) -> Header | None:
    if serializer == "json":
        found = _JSON_HEADER.match(data)
        if found is None:
            return None
        details = {} if found[4] else _decode_json(str(data[found.end() :], "utf8", "replace"))[0]
        return _header(int(found[1]), int(found[2]), int(found[3]), details)
    if not data:
        return None
    elements = BytesIO(data[1:])  # the router's messages are short lists, whose header is one byte
    read = (
        cbor2.CBORDecoder(elements).decode
        if serializer == "cbor"
        else msgpack.Unpacker(elements, read_size=len(data)).unpack
    )
    code = read()
    return _header(code, read(), read(), read()) if code in (_EVENT, _INVOCATION) else None


def _header(code: int, first: int, second: int, details: Mapping[str, Any]) -> Header:
    return Header(0, first, details.get("topic")) if code == _EVENT else Header(first, second, details.get("procedure"))
