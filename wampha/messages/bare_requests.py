"""Find the request in a message whose options cannot be decoded, so that the router can refuse that request alone.

The options may be too long, too deep or cut off. So this module decodes only the integers before them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgpack  # type: ignore[import-untyped]  # it has no stubs

from wampha.errors import InvalidArgument
from wampha.messages.cbor_items import INDEFINITE_LIST, LIST, UNSIGNED, argument
from wampha.messages.model import NO_OPTIONS, Call, Error, Options, Publish, Subscribe, Yield
from wampha.messages.payload import NOTHING
from wampha.messages.validation import FORMS, ID_MAX
from wampha.messages.values import CBOR, JSON, MSGPACK, Family, dump

BareRequest = Publish | Subscribe | Call | Yield | Error

_INVOCATION: Final = 68
_LEADING_BYTES: Final = 256  # hold the type and the ids, also in indented JSON
_JSON_INTEGERS: Final = re.compile(rb"\s*\[((?:\s*\d+\s*,)+)")


def bare_request(family: Family, data: bytes) -> BareRequest | None:
    """Return a message's type and id, without its URI and payload. `data` may be only the start of the message.

    Return None if those are unreadable, or if the message must end its session. The released client libraries rely on
    that for a long REGISTER.
    """
    found = _name_and_id(family, data[:_LEADING_BYTES])
    if found is None:
        return None
    name, request = found
    if name == "PUBLISH":
        return Publish(request, _flag(family, data, "acknowledge"), "", NOTHING)
    if name == "SUBSCRIBE":
        return Subscribe(request, NO_OPTIONS, "")
    if name == "CALL":
        return Call(request, _flag(family, data, "progress"), "", NOTHING)
    if name == "YIELD":
        return Yield(request, _flag(family, data, "progress"), NOTHING)
    return Error(_INVOCATION, request, NO_OPTIONS, InvalidArgument.uri, NOTHING) if name == "ERROR" else None


def _name_and_id(family: Family, data: bytes) -> tuple[str, int] | None:
    elements = _LEADING_ELEMENTS[family](data)
    try:
        name = FORMS[next(elements)].name
        if name == "ERROR" and next(elements) != _INVOCATION:
            return None
        request = next(elements)
    except Exception:  # libraries raise all kinds of errors for untrusted input
        return None
    is_id = type(request) is int and 0 <= request <= ID_MAX
    return (name, request) if is_id else None


def _flag(family: Family, data: bytes, name: str) -> Options:
    """Return `{name: True}` if the data has that entry anywhere, and otherwise no options.

    After a match in the payload, the sender gets a needless ERROR or INTERRUPT. At worst, it then ends its session.
    """
    if family is JSON:
        is_set = re.search(rb'"%b"\s*:\s*true' % name.encode(), data) is not None
    else:
        is_set = dump(family, name) + dump(family, True) in data
    return {name: True} if is_set else NO_OPTIONS


def _json_elements(data: bytes) -> Iterator[int]:
    found = _JSON_INTEGERS.match(data)
    if found is not None:
        yield from map(int, found[1].split(b",")[:-1])


def _msgpack_elements(data: bytes) -> Iterator[Any]:
    unpacker = msgpack.Unpacker(max_buffer_size=_LEADING_BYTES)
    unpacker.feed(data)
    for _ in range(unpacker.read_array_header()):
        yield unpacker.unpack()


def _cbor_elements(data: bytes) -> Iterator[int]:
    at = 1 if data[0] == INDEFINITE_LIST else argument(data, 0, LIST)[1]
    while True:
        value, at = argument(data, at, UNSIGNED)
        if at > len(data):
            return
        yield value


_LEADING_ELEMENTS: Final[Mapping[Family, Callable[[bytes], Iterator[Any]]]] = {
    JSON: _json_elements,
    MSGPACK: _msgpack_elements,
    CBOR: _cbor_elements,
}
