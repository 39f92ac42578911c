"""Parses the payloads that the fast readers reject, such as values that only some serializers support.

If no receiver could decode a payload, only its request fails: the sender gets an ERROR and keeps its session.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final, NamedTuple

import cbor2
import msgpack  # type: ignore[import-untyped]  # it has no stubs
import msgspec

from wampha.errors import InvalidArgument, PayloadSizeExceeded
from wampha.limits import Limits
from wampha.messages import validation
from wampha.messages.cbor_items import BREAK, INDEFINITE_LIST, has_misplaced_set, skip
from wampha.messages.loading import (
    NUL_ESCAPE,
    TooManySpecialValues,
    check_json_values,
    load,
    load_msgpack,
    load_untrusted,
    may_hold_long_integer,
    reason_of,
    replace_lone_surrogates,
)
from wampha.messages.options import SEALED
from wampha.messages.payload import Payload, Transcoder
from wampha.messages.splitting import Parts
from wampha.messages.validation import tree_exceeds
from wampha.messages.values import CBOR, JSON, MSGPACK, Family, Untranscodable, binary_from_text


class MalformedPayload(Exception):
    """The payload is not valid in its serialization format, so the whole message is invalid."""


class PayloadTooDeep(InvalidArgument):
    def __init__(self, depth_max: int) -> None:
        super().__init__(f"The payload nests deeper than {depth_max} lists and maps.")


class _Decoded(NamedTuple):
    """A payload's elements. For JSON without `has_nan`, they are only outlines, because the bytes are forwarded."""

    values: list[Any]
    has_nan: bool = False  # JSON with NaN or infinity, which Python writes but browsers cannot parse


def payload_of(family: Family, parts: Parts, *, sealed: bool, limits: Limits, transcoder: Transcoder) -> Payload:
    """Parse the payload in `parts`. With `sealed` (option `enc_algo`), one binary value or string may replace the args.

    Raise MalformedPayload if the bytes are not valid in their format. Raise InvalidArgument if they are valid but
    cannot be forwarded: nested too deeply, with an unsupported value, or with a key in ArgumentsKw that is no string.
    Raise WrongArgument if Arguments is not a list or ArgumentsKw is not a map, and ProtocolViolation if more elements
    follow them. Raise PayloadSizeExceeded above `limits.message_special_values_max`.
    """
    validation.check_count(parts.code, parts.elements or 0)
    tagged = family is CBOR and _TAG.search(parts.payload)
    if tagged:
        parts = parts._replace(payload=_without_leading_tags(parts.payload))
    try:
        decoded = _decode_json(parts.payload, limits) if family is JSON else _decode_binary(family, parts, limits)
    except RecursionError:
        raise PayloadTooDeep(limits.nesting_depth_max) from None
    except TooManySpecialValues as error:
        raise PayloadSizeExceeded(f"The payload cannot be forwarded: {error}.") from None
    except (ValueError, Untranscodable, cbor2.CBORError) as error:
        if _is_malformed(family, parts, error):
            raise MalformedPayload from None
        raise InvalidArgument(f"The payload cannot be forwarded: {reason_of(error)}.") from None
    values = decoded.values
    if not values or parts.elements not in (None, len(values)):
        raise MalformedPayload
    validation.check_count(parts.code, len(values))
    if tagged and has_misplaced_set(parts.payload):
        raise InvalidArgument("The payload cannot be forwarded: the content of a set or fraction must be a list.")
    if len(values) > 1 and type(values[1]) is dict and not validation.is_map(values[1]):
        raise InvalidArgument("The payload cannot be forwarded: the keys of ArgumentsKw must be strings.")
    if not (sealed and len(values) == 1 and type(values[0]) in SEALED):
        validation.check_payload(parts.code, values)
    return _normalized(family, parts.payload, decoded, transcoder)


def _without_leading_tags(data: bytes) -> bytes:
    """Remove the tags "self-described CBOR" and "set" from Arguments and ArgumentsKw, but not from the values in them.

    cbor2 decodes a list with these tags as a tuple or set. An Autobahn receiver would reject that and end its session.
    """
    try:
        end = skip(data, 0, len(data))
    except (LookupError, RecursionError):  # the decoder reports the error
        return data
    return _LEADING_TAGS.sub(b"", data[:end]) + _LEADING_TAGS.sub(b"", data[end:])


def _decode_binary(family: Family, parts: Parts, limits: Limits) -> _Decoded:
    depth_max = limits.nesting_depth_max + 1  # one more level for the enclosing list
    special_max = limits.message_special_values_max
    if family is MSGPACK:
        values = load_msgpack(bytes((0x90 + (parts.elements or 0),)) + parts.payload, special_max=special_max)
    else:
        whole = b"%c%b%c" % (INDEFINITE_LIST, parts.payload, BREAK)
        values = load_untrusted(CBOR, whole, depth_max=depth_max, special_max=special_max)
    if tree_exceeds(values, depth_max):
        raise RecursionError
    return _Decoded(values)


def _decode_json(data: bytes, limits: Limits) -> _Decoded:
    """Check the text and not its values, because a duplicate key hides a value that receivers still parse."""
    whole = b"[%b]" % replace_lone_surrogates(data)
    text = str(whole, "utf8")
    has_binary = _may_hold_binary(data)
    try:
        raws = _check_json(whole)
    except ValueError:
        values = json.loads(text)
        decoded = _Decoded(binary_from_text(values) if has_binary else values, has_nan=True)
    else:
        decoded = _Decoded([*map(_outline, raws[:2]), *raws[2:]])  # further elements are only counted
    if has_binary or may_hold_long_integer(whole):
        check_json_values(whole)
    if validation.json_exceeds(data, limits.nesting_depth_max):
        raise RecursionError
    return decoded


def _may_hold_binary(data: bytes) -> bool:
    return b"\\" in data and NUL_ESCAPE in data  # the search for one byte is much faster


def _outline(raw: msgspec.Raw) -> Any:
    """Decode a JSON scalar or empty list. For any other value, return a small one of the same type."""
    data = bytes(raw)
    if data.startswith(b"{"):
        return {}
    return [None] if _FILLED_LIST.match(data) else load(JSON, data)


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


def _normalized(family: Family, data: bytes, decoded: _Decoded, transcoder: Transcoder) -> Payload:
    """Build a payload that all clients can read from the serialized `data` and its `decoded` values.

    Null args become an empty list, and null kwargs are removed. Unusual MessagePack map keys become strings. JSON that
    contains NaN or infinity is stored as CBOR.
    """
    values = decoded.values
    absent = [validation.is_absent(values[0]), *map(validation.is_absent_map, values[1:])]
    values = [[] if absent[0] else values[0], *([] if absent[-1] else values[1:])]
    if family is MSGPACK:  # Python's msgpack accepts only string and binary keys
        return Payload(MSGPACK, len(values), msgpack.packb(values)[1:])
    if decoded.has_nan:
        payload = Payload(CBOR, len(values), cbor2.dumps(values)[1:])
        if not _may_hold_binary(data):
            transcoder.remember(payload, JSON, msgspec.json.encode(values)[1:-1])
        return payload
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
_FILLED_LIST: Final = re.compile(rb"\[\s*+[^\]]")
_check_json: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode  # checks only the syntax
