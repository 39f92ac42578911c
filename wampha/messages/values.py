"""Payload values, and how each serializer family writes them.

All families share null, booleans, integers of 64 bits, finite floats, strings, binary, lists and maps with string keys.
JSON writes binary as a string: NUL, then base64 (advanced profile, "Binary support in JSON"). Within its family a
payload stays as it came. What another one lacks has one form there, for users in docs/guide/payloads.md:

| value                                           | in JSON                | in MessagePack | in CBOR        |
|-------------------------------------------------|------------------------|----------------|----------------|
| NaN, infinities                                 | null                   | as it is       | as it is       |
| integers beyond 64 bits                         | as it is               | text           | as it is       |
| a string that begins with NUL                   | binary, its UTF-8      | as it is       | as it is       |
| half a surrogate pair                           | as it is, as an escape | U+FFFD         | U+FFFD         |
| undefined, simple values                        | null                   | nil            | null           |
| dates, decimals, fractions, UUIDs, IP addresses | text                   | text           | as they are    |
| sets                                            | list                   | list           | as they are    |
| other CBOR tags, MessagePack extensions         | their content          | content of tag | binary         |
| binary map keys                                 | as binary values       | as they are    | as they are    |
| other map keys than these and strings           | their JSON, as text    | likewise       | as they are    |
"""

from __future__ import annotations

import base64
import binascii
import enum
from collections.abc import Callable
from typing import Any, Final

import cbor2
import msgpack  # type: ignore[import-untyped]  # it has no stubs
import msgspec

from wampha.errors import WamphaError


class Family(enum.IntEnum):
    """A family of serializers that write payloads alike."""

    JSON = 0
    MSGPACK = 1
    CBOR = 2


# For the hot path: to look a member up in its enum costs ten times as much as a name of the module.
JSON: Final = Family.JSON
MSGPACK: Final = Family.MSGPACK
CBOR: Final = Family.CBOR


class Untranscodable(WamphaError):
    """The payload holds a value that the receiver's serializer cannot express; the sentence names it."""


def dump(family: Family, value: Any) -> bytes:
    """Encode `value`, as `loading.load` of any family gave it; raises `Untranscodable`."""
    try:
        if family is Family.JSON:
            return _json_encode(for_json(value))
        shared = for_binary(value)
        return _msgpack(shared) if family is Family.MSGPACK else cbor2.dumps(shared)
    except Untranscodable:
        raise
    except (ValueError, TypeError, RecursionError, cbor2.CBORError) as error:
        raise Untranscodable(f"the payload cannot be written as {family.name}: {error}") from None


def for_json(value: Any) -> Any:
    """The value as JSON has it; NaN and infinities are left to the encoder, which writes null."""
    kind = type(value)
    if kind is str:
        return text_from_binary(value.encode()) if value[:1] == "\0" else value
    if kind is list:
        return [for_json(item) for item in value]
    if kind is dict:
        return {key if type(key) is str else key_text(key): for_json(item) for key, item in value.items()}
    if kind in _SCALARS:
        return value
    return text_from_binary(value) if kind is bytes else for_json(_simpler(value))


def for_binary(value: Any) -> Any:
    """The value as MessagePack and CBOR share it, but for integers beyond 64 bits."""
    kind = type(value)
    if kind is list:
        return [for_binary(item) for item in value]
    if kind is dict:
        return {key: for_binary(item) for key, item in value.items()}
    if kind is str or kind is bytes or kind in _SCALARS:
        return value
    return for_binary(_simpler(value))


def key_text(key: Any) -> str:
    """What a map's key is in JSON: its own JSON text, without quotation marks if it is a string."""
    written = for_json(key)
    return written if type(written) is str else _json_encode(written).decode()


def text_from_binary(value: bytes) -> str:
    """Binary as JSON carries it (advanced profile, "Binary support in JSON")."""
    return "\0" + base64.b64encode(value).decode("ascii")


def binary_from_text(value: Any) -> Any:
    """The decoded JSON value with its binary; raises `Untranscodable` for a NUL that no base64 follows."""
    kind = type(value)
    if kind is str and value[:1] == "\0":
        try:
            return base64.b64decode(value[1:], validate=True)
        except (binascii.Error, ValueError):
            raise Untranscodable(
                "a JSON string begins with NUL, which stands for binary in WAMP, but no base64 follows"
            ) from None
    if kind is list:
        return [binary_from_text(item) for item in value]
    if kind is dict:
        return {key: binary_from_text(item) for key, item in value.items()}
    return value


def _msgpack(value: Any) -> bytes:
    try:
        return _msgpack_encode(value)
    except OverflowError:
        return _msgpack_encode(_with_long_integers_as_text(value))


def _with_long_integers_as_text(value: Any) -> Any:
    kind = type(value)
    if kind is int and not -(2**63) <= value < 2**64:
        return _json_encode(value).decode()  # `str` refuses thousands of digits
    if kind is list:
        return [_with_long_integers_as_text(item) for item in value]
    if kind is dict:
        return {key: _with_long_integers_as_text(item) for key, item in value.items()}
    return value


def _simpler(value: Any) -> Any:
    """What stands for a value that only its own family has, in the others."""
    simpler = _SIMPLER.get(type(value))
    # Dates, decimals and UUIDs have a text that msgspec knows; for the rest it is Python's.
    return msgspec.to_builtins(value, enc_hook=str) if simpler is None else simpler(value)


_SCALARS: Final = frozenset((int, bool, float, type(None)))
_SIMPLER: Final[dict[type, Callable[[Any], Any]]] = {
    **dict.fromkeys((set, frozenset, tuple), list),
    **dict.fromkeys((type(cbor2.undefined), cbor2.CBORSimpleValue), lambda _: None),
    cbor2.CBORTag: lambda tag: tag.value,
    msgspec.msgpack.Ext: lambda extension: extension.data,
    msgpack.Timestamp: lambda timestamp: timestamp.to_unix(),  # of a year that Python's dates do not know
}

_json_encode: Final = msgspec.json.Encoder().encode
_msgpack_encode: Final = msgspec.msgpack.Encoder().encode
