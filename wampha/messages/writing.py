"""Serializes the router's messages: it writes a new header, and appends the already serialized payload."""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping
from typing import Any, Final

import cbor2
import msgspec
from msgspec import Raw

from wampha.messages import model
from wampha.messages.payload import NOTHING, Payload, Transcoder
from wampha.messages.values import CBOR, JSON, MSGPACK, text_from_binary

_Header = Callable[[Any], tuple[Any, ...]]  # returns the header's elements; `attrgetter` is twice as slow
_Layout = tuple[_Header, int, bool]  # a NamedTuple is slower to unpack


def _layout(header: _Header, details_at: int = 0, *, with_payload: bool = False) -> _Layout:
    """Describe a message. `details_at` is the position of its details or options, and 0 if it has none."""
    return header, details_at, with_payload


_LAYOUTS: Final[Mapping[type, _Layout]] = {
    model.Welcome: _layout(lambda welcome: (2, welcome.session, welcome.details), 2),
    model.Abort: _layout(lambda abort: (3, abort.details, abort.reason), 1),
    model.Challenge: _layout(lambda challenge: (4, challenge.method, challenge.extra), 2),
    model.Goodbye: _layout(lambda goodbye: (6, goodbye.details, goodbye.reason), 1),
    model.Error: _layout(
        lambda error: (8, error.request_type, error.request, error.details, error.error), 3, with_payload=True
    ),
    model.Published: _layout(lambda published: (17, published.request, published.publication)),
    model.Subscribed: _layout(lambda subscribed: (33, subscribed.request, subscribed.subscription)),
    model.Unsubscribed: _layout(lambda unsubscribed: (35, unsubscribed.request)),
    model.SubscriptionRevoked: _layout(lambda revoked: (35, revoked.request, revoked.details), 2),
    model.Event: _layout(
        lambda event: (36, event.subscription, event.publication, event.details), 3, with_payload=True
    ),
    model.Result: _layout(lambda result: (50, result.request, result.details), 2, with_payload=True),
    model.Registered: _layout(lambda registered: (65, registered.request, registered.registration)),
    model.Unregistered: _layout(lambda unregistered: (67, unregistered.request)),
    model.Revoked: _layout(lambda revoked: (67, revoked.request, revoked.details), 2),
    model.Invocation: _layout(
        lambda invocation: (68, invocation.request, invocation.registration, invocation.details), 3, with_payload=True
    ),
    model.Interrupt: _layout(lambda interrupt: (69, interrupt.request, interrupt.options), 2),
}


class JsonWriter:
    """Serializes messages as JSON. The payload's text, one or two elements, is inserted as one raw element.

    In all three writers, `write` takes an outbound `model` message and returns its bytes, without framing. It raises
    `Untranscodable` if the payload cannot be converted to the writer's format.
    """

    def __init__(self, transcoder: Transcoder) -> None:
        self.transcoder: Final = transcoder
        self._encode: Final = msgspec.json.Encoder().encode

    def write(self, message: Any) -> bytes:
        header, details_at, with_payload = _LAYOUTS[type(message)]
        values = header(message)
        if details_at and (details := values[details_at]) and not _PLAIN_TEXT.issuperset(map(type, details.values())):
            values = tuple(map(_text_for_binary, values))
        if not with_payload or not (payload := message.payload).count:
            return self._encode(values)
        data = payload.data if payload.family is JSON else self.transcoder.data(payload, JSON)
        return self._encode(values + (Raw(data),))  # noqa: RUF005 - `*values` would build a list first


class MsgpackWriter:
    """Serializes messages as MessagePack. A list starts with 0x90 plus its number of elements."""

    def __init__(self, transcoder: Transcoder) -> None:
        self.transcoder: Final = transcoder
        self._encode: Final = msgspec.msgpack.Encoder().encode

    def write(self, message: Any) -> bytes:
        header, _, with_payload = _LAYOUTS[type(message)]
        values = header(message)
        if not with_payload or not (payload := message.payload).count:
            return self._encode(values)
        data = payload.data if payload.family is MSGPACK else self.transcoder.data(payload, MSGPACK)
        if payload.count == 1:
            return self._encode(values + (Raw(data),))  # noqa: RUF005 - `*values` would build a list first
        return b"%c%b%b" % (0x90 + len(values) + payload.count, self._encode(values)[1:], data)


class CborWriter:
    """Serializes messages as CBOR. A list starts with 0x80 plus its length. Ids bypass cbor2, which is slower."""

    def __init__(self, transcoder: Transcoder) -> None:
        self.transcoder: Final = transcoder

    def write(self, message: Any) -> bytes:
        header, _, with_payload = _LAYOUTS[type(message)]
        values = header(message)
        payload: Payload = message.payload if with_payload else NOTHING
        parts = [_SMALL[0x80 + len(values) + payload.count][1:]]
        for field in values:
            if type(field) is int:
                parts.append(_unsigned(field))
            else:
                parts.append(cbor2.dumps(field) if field else _EMPTY[type(field)])
        parts.append(payload.data if payload.family is CBOR else self.transcoder.data(payload, CBOR))
        return b"".join(parts)


Writer = JsonWriter | MsgpackWriter | CborWriter


_PLAIN_TEXT: Final = frozenset((str, int, bool, float, type(None), model.TextMap))  # these need no conversion for JSON
_EMPTY: Final[Mapping[type, bytes]] = {dict: b"\xa0", str: b"\x60"}
_SMALL: Final = [cbor2.dumps(number) for number in range(256)]
_two_bytes: Final = struct.Struct(">BH").pack
_four_bytes: Final = struct.Struct(">BI").pack
_eight_bytes: Final = struct.Struct(">BQ").pack


def _unsigned(number: int) -> bytes:
    if number < 0x100:
        return _SMALL[number]
    if number < 0x10000:
        return _two_bytes(0x19, number)
    if number < 0x1_0000_0000:
        return _four_bytes(0x1A, number)
    return _eight_bytes(0x1B, number)


def _text_for_binary(value: Any) -> Any:
    # Details are already portable (`options.py`) or come from the router, so only binary needs converting.
    kind = type(value)
    if kind is bytes:
        return text_from_binary(value)
    if kind is dict:
        return {key: _text_for_binary(item) for key, item in value.items()}
    if kind is list:
        return [_text_for_binary(item) for item in value]
    return value
