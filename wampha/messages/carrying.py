"""Parses the payloads that the fast readers reject, such as values that only some serializers support.

If no receiver could decode a payload, only its request fails: the sender gets an ERROR and keeps its session.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

import cbor2
import msgpack  # type: ignore[import-untyped]  # it has no stubs
import msgspec

from wampha.errors import InvalidArgument
from wampha.messages import validation
from wampha.messages.cbor_items import BREAK, INDEFINITE_LIST, has_misplaced_set, skip
from wampha.messages.loading import (
    NUL_ESCAPE,
    check_json_values,
    load_msgpack,
    load_untrusted,
    reason_of,
    replace_lone_surrogates,
)
from wampha.messages.options import SEALED
from wampha.messages.parts import Parts
from wampha.messages.payload import Payload
from wampha.messages.validation import tree_exceeds
from wampha.messages.values import CBOR, JSON, MSGPACK, Family, Untranscodable, dump


class MalformedPayload(Exception):
    """The payload is not valid in its serialization format, so the whole message is invalid."""


class PayloadTooDeep(InvalidArgument):
    def __init__(self, depth_max: int) -> None:
        super().__init__(f"The payload nests deeper than {depth_max} lists and maps.")


def payload_of(family: Family, parts: Parts, *, sealed: bool, depth_max: int) -> Payload:
    """Parse the payload in `parts`. With `sealed` (option `enc_algo`), one binary value or string may replace the args.

    Raise MalformedPayload if the bytes are not valid in their format. Raise InvalidArgument if they are valid but
    cannot be forwarded: nested too deeply, with an unsupported value, or with a key in ArgumentsKw that is no string.
    Raise WrongArgument if Arguments is not a list or ArgumentsKw is not a map, and ProtocolViolation if more elements
    follow them.
    """
    validation.check_count(parts.code, parts.elements or 0)
    tagged = family is CBOR and _TAG.search(parts.payload)
    if tagged:
        parts = parts._replace(payload=_without_leading_tags(parts.payload))
    try:
        values = _values(family, parts, depth_max + 1)  # one more level for the enclosing list
    except RecursionError:
        raise PayloadTooDeep(depth_max) from None
    except (ValueError, Untranscodable, cbor2.CBORError) as error:
        if _is_malformed(family, parts, error):
            raise MalformedPayload from None
        raise InvalidArgument(f"The payload cannot be forwarded: {reason_of(error)}.") from None
    if not values or parts.elements not in (None, len(values)):
        raise MalformedPayload
    validation.check_count(parts.code, len(values))
    if tagged and has_misplaced_set(parts.payload):
        raise InvalidArgument("The payload cannot be forwarded: the content of a set or fraction must be a list.")
    if len(values) > 1 and type(values[1]) is dict and not validation.is_map(values[1]):
        raise InvalidArgument("The payload cannot be forwarded: the keys of ArgumentsKw must be strings.")
    if not (sealed and len(values) == 1 and type(values[0]) in SEALED):
        validation.check_payload(parts.code, values)
    return _normalized(family, parts.payload, values)


def _without_leading_tags(data: bytes) -> bytes:
    """Remove the tags "self-described CBOR" and "set" from Arguments and ArgumentsKw, but not from the values in them.

    cbor2 decodes a list with these tags as a tuple or set. An Autobahn receiver would reject that and end its session.
    """
    try:
        end = skip(data, 0, len(data))
    except (LookupError, RecursionError):  # the decoder reports the error
        return data
    return _LEADING_TAGS.sub(b"", data[:end]) + _LEADING_TAGS.sub(b"", data[end:])


def _values(family: Family, parts: Parts, depth_max: int) -> list[Any]:
    if family is MSGPACK:
        values: list[Any] = load_msgpack(bytes((0x90 + (parts.elements or 0),)) + parts.payload)
    else:
        begin, end = (b"[", b"]") if family is JSON else (bytes((INDEFINITE_LIST,)), bytes((BREAK,)))
        values = load_untrusted(family, begin + parts.payload + end, depth_max=depth_max)
    # In JSON, a duplicate key hides a value from `values`, but receivers still parse that value.
    if tree_exceeds(values, depth_max) or (family is JSON and validation.json_exceeds(parts.payload, depth_max - 1)):
        raise RecursionError
    if family is JSON and NUL_ESCAPE in parts.payload:
        check_json_values(b"[%b]" % parts.payload)
    return values


def _is_malformed(family: Family, parts: Parts, error: Exception) -> bool:
    """Return True if decoding failed because the bytes are invalid, rather than because of an unsupported value."""
    data = parts.payload
    at = 0
    if family is JSON:
        return isinstance(error, json.JSONDecodeError | msgspec.DecodeError | UnicodeDecodeError)
    try:
        if family is CBOR:
            while at < len(data):
                at = skip(data, at, len(data))
        else:
            unpacker = msgpack.Unpacker(max_buffer_size=len(data))
            unpacker.feed(data)
            for _ in range(parts.elements or 0):
                unpacker.skip()
            at = unpacker.tell()
    except (LookupError, RecursionError, ValueError, msgpack.UnpackException):
        return True
    return at != len(data)


def _normalized(family: Family, data: bytes, values: list[Any]) -> Payload:
    """Build a payload that all clients can read from the serialized `data` and its decoded `values`.

    Null args become an empty list, and null kwargs are removed. Unusual MessagePack map keys become strings. JSON that
    contains NaN or infinity is stored as CBOR.
    """
    absent = [validation.is_absent(values[0]), *map(validation.is_absent_map, values[1:])]
    values = [[] if absent[0] else values[0], *([] if absent[-1] else values[1:])]
    if family is MSGPACK:  # Python's msgpack accepts only string and binary keys
        return Payload(MSGPACK, len(values), msgpack.packb(values)[1:])
    if family is JSON:
        try:
            _check_json(b"[%b]" % replace_lone_surrogates(data))
        except ValueError:  # NaN or infinity, which Python writes but browsers cannot parse
            return Payload(CBOR, len(values), dump(CBOR, values)[1:])
    if any(absent):
        data = _without_absent(family, data, absent)
    return Payload(family, len(values), data)


def _without_absent(family: Family, data: bytes, absent: list[bool]) -> bytes:
    """Replace null Arguments with an empty list, and remove ArgumentsKw that is null or `[]`."""
    if absent[-1] and len(absent) > 1:
        data = data[: data.rindex(b",")] if family is JSON else data[: skip(data, 0, len(data))]
    if absent[0]:
        data = data.replace(b"null", b"[]", 1) if family is JSON else b"\x80" + data[skip(data, 0, len(data)) :]
    return data


# The tag "self-described CBOR", or "set" before a list or another tag, with a head of any width.
_TAG: Final = re.compile(rb"(?:\xd9|\xda\0{2}|\xdb\0{6})(?:\xd9\xf7|\x01\x02(?=[\x80-\x9f\xd9-\xdb]))")
_LEADING_TAGS: Final = re.compile(rb"\A(?:%b)+(?!\Z)" % _TAG.pattern)  # a tag without content stays malformed
_check_json: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode  # checks only the syntax
