"""Autobahn's parser accepts every payload that the router forwards. Otherwise a sender could end other sessions."""

from __future__ import annotations

from itertools import product
from typing import Any

import cbor2
import pytest
from autobahn.wamp import serializer as autobahn_serializer

from tests.support.wire import ENCODE, FAMILIES, Wire
from wampha.messages.model import Event, InvalidPayload
from wampha.messages.payload import Family

JSON, MSGPACK, CBOR = FAMILIES
WIRE = Wire()
RECEIVERS = {
    JSON: autobahn_serializer.JsonSerializer(),
    MSGPACK: autobahn_serializer.MsgPackSerializer(),
    CBOR: autobahn_serializer.CBORSerializer(),
}
SEALED = {"enc_algo": "mqtt"}  # also allows a string or binary as Arguments
HEADS: list[list[Any]] = [[16, 7, SEALED, "a"], [48, 7, {}, "a"], [70, 7, {}], [8, 68, 7, {}, "a"]]

# The tags that cbor2 or the router decodes, and one that neither knows.
TAGS = (0, 1, 2, 3, 4, 5, 25, 28, 29, 30, 35, 36, 37, 52, 54, 100, 256, 258, 260, 261, 1004, 43000, 55799, 65535, 1000)
CONTENTS = (
    "820102",
    "9f0102ff",
    "82616101",
    "82181843c00002",
    "a1616101",
    "bf616101ff",
    "a10102",
    "6161",
    "4101",
    "f6",
)


def forward(family: Family, *elements: bytes, head: list[Any] = HEADS[0]) -> Any:
    """Parse a message with these payload elements, and check that it fails alone or that all receivers can parse it."""
    data = ENCODE[family](head)
    if family is JSON:
        message = WIRE[family].parse(b",".join((data[:-1], *elements)) + b"]")
    else:
        message = WIRE[family].parse(b"".join((bytes((data[0] + len(elements),)), data[1:], *elements)))
    if not isinstance(message, InvalidPayload):
        for target, receiver in RECEIVERS.items():
            receiver.unserialize(WIRE[target].encode(Event(1, 2, SEALED, message.payload.readable(takes_binary=True))))
    return message


@pytest.mark.slow
@pytest.mark.parametrize("tag", TAGS)
def test_receivers_can_parse_tagged_cbor(tag: int) -> None:
    forms = (cbor2.dumps(cbor2.CBORTag(tag, 0))[:-1], b"\xda" + tag.to_bytes(4), b"\xdb" + tag.to_bytes(8))
    for form, inner, content in product(forms, ("", "d90102", "d9d9f7 da00000102"), CONTENTS):
        item = form + bytes.fromhex(inner + content)
        for elements in ([item], [b"\x80", item], [b"\x81\xa1\1\2", item], [b"\x81" + item]):
            forward(CBOR, *elements)


def test_receivers_can_parse_msgpack_extensions() -> None:
    for code, content in product((0, 1, 127, 128, 254, 255), (b"", b"\0", b"\0" * 4, b"\xff" * 8)):
        item = bytes((0xC7, len(content), code)) + content
        for elements in ([item], [b"\x90", item], [b"\x90", b"\x81%b\1" % item], [b"\x91" + item]):
            forward(MSGPACK, *elements)


@pytest.mark.parametrize("head", HEADS)
@pytest.mark.parametrize("tags", ["d90102", "db0000000000000102", "da0000d9f7 d90102", "d90102 d90102"])
def test_a_set_as_arguments_becomes_a_list(head: list[Any], tags: str) -> None:
    assert forward(CBOR, bytes.fromhex(f"{tags} 8101"), head=head).payload.data == b"\x81\1"


@pytest.mark.parametrize("args", ["81 d90102 81 d90102 8101", "81 d903e8 d90102 8101", "82 a10102 44 c4d90102"])
def test_sets_among_the_arguments_are_unchanged(args: str) -> None:
    assert forward(CBOR, bytes.fromhex(args)).payload.data == bytes.fromhex(args)


@pytest.mark.parametrize("head", HEADS)
@pytest.mark.parametrize("value", [rb'"\u0000A"', b"[" * 600 + b"]" * 600], ids=["binary", "deep"])
@pytest.mark.parametrize("args", [b"[]", b"[NaN]", b'["%b"]' % (b"a" * 5000)], ids=["short", "NaN", "long"])
def test_a_duplicate_json_key_hides_no_invalid_value(head: list[Any], value: bytes, args: bytes) -> None:
    assert isinstance(forward(JSON, args, b'{"a":%b,"a":1}' % value, head=head), InvalidPayload)
    assert not isinstance(forward(JSON, args, rb'{"a":"\u0000AQ==","a":1}', head=head), InvalidPayload)
