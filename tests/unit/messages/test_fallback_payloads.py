"""Unusual payloads: how each format receives them, and which ones fail only their request."""

from __future__ import annotations

import binascii
import datetime
import ipaddress
import itertools
import json
import math
import uuid
from decimal import Decimal
from fractions import Fraction
from typing import Any

import cbor2
import msgpack
import pytest
from autobahn.wamp import serializer as autobahn_serializer

from tests.support.wire import ENCODE, FAMILIES, Wire
from wampha.errors import ProtocolViolation
from wampha.messages.model import NO_OPTIONS, Call, Error, Event, InvalidPayload, Publish, Yield
from wampha.messages.payload import Family

JSON, MSGPACK, CBOR = FAMILIES
NAN = float("nan")
NOON = datetime.datetime(2026, 12, 20, 12, tzinfo=datetime.UTC)
ID = uuid.UUID("12345678-1234-5678-1234-567812345678")

CLIENTS = {
    JSON: autobahn_serializer.JsonObjectSerializer(),
    MSGPACK: autobahn_serializer.MsgPackObjectSerializer(),
    CBOR: autobahn_serializer.CBORObjectSerializer(),
}

# (sent in, the value, what clients of JSON, MessagePack and CBOR get); the same as in docs/reference/payloads.md
CARRIED: list[tuple[Family, Any, Any, Any, Any]] = [
    (CBOR, {1: "a", -2: "b"}, {"1": "a", "-2": "b"}, {"1": "a", "-2": "b"}, {1: "a", -2: "b"}),
    (CBOR, {None: 1, True: 2, 1.5: 3}, {"null": 1, "true": 2, "1.5": 3}, {"null": 1, "true": 2, "1.5": 3}, ...),
    (CBOR, {(1, "b"): 1}, {'[1,"b"]': 1}, {'[1,"b"]': 1}, ...),
    (CBOR, {NOON: 1, ID: 2}, {"2026-12-20T12:00:00Z": 1, str(ID): 2}, {"2026-12-20T12:00:00Z": 1, str(ID): 2}, ...),
    (CBOR, {b"k": 1}, {"\0aw==": 1}, {b"k": 1}, ...),
    (CBOR, {"a": [{1: {2: [3]}}]}, {"a": [{"1": {"2": [3]}}]}, {"a": [{"1": {"2": [3]}}]}, ...),
    (CBOR, {1, 2}, [1, 2], [1, 2], ...),
    (CBOR, NOON, "2026-12-20T12:00:00Z", "2026-12-20T12:00:00Z", ...),
    (CBOR, NOON.date(), "2026-12-20", "2026-12-20", ...),
    (CBOR, Decimal("1.50"), "1.50", "1.50", ...),
    (CBOR, Fraction(1, 3), "1/3", "1/3", ...),
    (CBOR, ID, str(ID), str(ID), ...),
    (CBOR, ipaddress.ip_address("192.0.2.1"), "192.0.2.1", "192.0.2.1", ...),
    (CBOR, 2**64, 2**64, "18446744073709551616", ...),
    (CBOR, cbor2.undefined, None, None, ...),
    (CBOR, cbor2.CBORSimpleValue(7), None, None, ...),
    (CBOR, cbor2.CBORTag(1000, (1, 2)), [1, 2], [1, 2], ...),
    (CBOR, math.inf, None, math.inf, ...),
    (CBOR, "\0text", b"\0text", "\0text", ...),
    (MSGPACK, {1: "a"}, {"1": "a"}, {"1": "a"}, {"1": "a"}),
    (MSGPACK, {1: msgpack.ExtType(5, b"x")}, {"1": b"x"}, {"1": msgpack.ExtType(5, b"x")}, {"1": b"x"}),
    (MSGPACK, {b"k": 1}, {"\0aw==": 1}, ..., {b"k": 1}),
    (MSGPACK, msgpack.ExtType(5, b"x"), b"x", ..., b"x"),
    (MSGPACK, msgpack.ExtType(0, b"\0"), None, ..., None),
    (MSGPACK, msgpack.Timestamp(5, 0), "1970-01-01T00:00:05Z", ..., "1970-01-01T00:00:05Z"),
    (MSGPACK, msgpack.Timestamp(2**40, 0), 2.0**40, ..., 2.0**40),
    (JSON, "half \ud83d", "half \ud83d", "half \ufffd", "half \ufffd"),
    (JSON, {"\ude00": 2**64}, {"\ude00": 2**64}, {"\ufffd": "18446744073709551616"}, {"\ufffd": 2**64}),
    (JSON, [math.inf, "\ud83d\ude00"], [None, "\U0001f600"], [math.inf, "\U0001f600"], [math.inf, "\U0001f600"]),
]


def written(family: Family, message: Any) -> bytes:
    """Serialize as client libraries do: in JSON with escapes, and with Python's NaN."""
    return json.dumps(message).encode() if family is JSON else ENCODE[family](message)


def received(message: Publish | Call | Yield | Error, family: Family) -> list[Any]:
    """Return the payload as an Autobahn client with that format reads it."""
    [seen] = CLIENTS[family].unserialize(Wire()[family].encode(Event(1, 2, NO_OPTIONS, message.payload)))
    elements: list[Any] = seen[4:]
    return elements


@pytest.mark.parametrize(("source", "sent", *[family.name for family in FAMILIES]), CARRIED, ids=repr)
def test_each_value_has_one_form_in_each_format(source: Family, sent: Any, JSON: Any, MSGPACK: Any, CBOR: Any) -> None:  # noqa: N803
    message = Wire()[source].parse(written(source, [16, 1, {}, "a.topic", [sent], {"k": sent}]))
    for family, expected in zip(FAMILIES, (JSON, MSGPACK, CBOR), strict=True):
        value = sent if expected is ... else expected
        assert received(message, family) == [[value], {"k": value}]


@pytest.mark.parametrize("source", [MSGPACK, CBOR])
def test_nan_becomes_null_only_in_json(source: Family) -> None:
    for data in (written(source, [16, 1, {}, "a.topic", [NAN]]), written(JSON, [16, 1, {}, "a.topic", [NAN]])):
        message = Wire()[source if data[0] != ord("[") else JSON].parse(data)
        assert received(message, JSON) == [[None]]
        assert all(math.isnan(received(message, family)[0][0]) for family in (MSGPACK, CBOR))


def test_a_lone_surrogate_is_forwarded_unchanged() -> None:
    tail = b'[ "\\uD83D" ] , {"\\\\ud83d": "\\ud83d\\ude00"} ]'
    message = Wire()[JSON].parse(b'[16, 1, {}, "a.topic", ' + tail)
    assert Wire()[JSON].encode(Event(1, 2, NO_OPTIONS, message.payload)) == (
        b'[36,1,2,{}, [ "\\uD83D" ] , {"\\\\ud83d": "\\ud83d\\ude00"} ]'
    )
    assert received(message, CBOR) == [["\ufffd"], {"\\ud83d": "\U0001f600"}]


# (format, the serialized payload, the error message for its sender)
REFUSED: list[tuple[Family, bytes, str]] = [
    (JSON, b'["\\u0000***"]', "a JSON string begins with NUL, which marks binary in WAMP, but no base64 follows."),
    (JSON, b'["\\u0000AQI"]', "a JSON string begins with NUL"),
    (JSON, b"[" + b"9" * 4301 + b"]", "Exceeds the limit (4300 digits) for integer string conversion"),
    (JSON, b"[" + b" " * 3000 + b"-" + b"1" * 4301 + b"]", "Exceeds the limit (4300 digits)"),
    (MSGPACK, b"\x91\xa1\xff", "'utf-8' codec"),
    (MSGPACK, b"\x91\xa3\xed\xa0\x80", "'utf-8' codec"),
    (MSGPACK, msgpack.packb([{1: 0, "1": 0}]), "a map has two keys that are equal, or would be equal in JSON"),
    (MSGPACK, b"\x90" + msgpack.packb({1: 0}), "the keys of ArgumentsKw must be strings"),
    (MSGPACK, b"\x90" + msgpack.packb({b"k": 0}), "the keys of ArgumentsKw must be strings"),
    (CBOR, cbor2.dumps([{1: 0, "1": 0}]), "a map has two keys that are equal, or would be equal in JSON"),
    (CBOR, bytes.fromhex("81 a2 01 00 01 00"), "a map has two keys that are equal"),
    (CBOR, b"\x80" + cbor2.dumps({1: 0}), "the keys of ArgumentsKw must be strings"),
    (CBOR, b"\x81\x61\xff", "'utf-8' codec"),
    (CBOR, bytes.fromhex("81 d81c 81 d81d 00"), "references, regular expressions and MIME messages"),
    (CBOR, bytes.fromhex("81 d823 61 61"), "references, regular expressions and MIME messages"),
    (CBOR, bytes.fromhex("81 d901 00 80"), "references, regular expressions and MIME messages"),
    (CBOR, bytes.fromhex("81 d90102 01"), "the content of a set must be a list"),
    (CBOR, bytes.fromhex("81 c0 61 61"), "Invalid isoformat string"),
]


def with_payload(family: Family, head: list[Any], payload: bytes) -> bytes:
    """Build a message with these payload bytes. An empty list before a map counts as two elements."""
    data = ENCODE[family](head)
    if family is JSON:
        return data[:-1] + b"," + payload + b"]"
    two = payload[:1] in (b"\x80", b"\x90") and len(payload) > 1
    return bytes((data[0] + 1 + two,)) + data[1:] + payload


@pytest.mark.limit("DIGITS_MAX")  # ERROR invalid_argument
@pytest.mark.parametrize(("family", "payload", "sentence"), REFUSED)
def test_an_undeliverable_payload_fails_only_its_request(family: Family, payload: bytes, sentence: str) -> None:
    for head, kind in [
        ([16, 7, {"_x": 1}, "a.topic"], Publish),
        ([48, 7, {"_x": 1}, "a.procedure"], Call),
        ([70, 7, {"_x": 1}], Yield),
        ([8, 68, 7, {"_x": 1}, "an.error"], Error),
    ]:
        wire = Wire()
        refused = wire[family].parse(with_payload(family, head, payload))
        assert isinstance(refused, InvalidPayload)
        assert str(refused.error).startswith(f"The payload cannot be forwarded: {sentence}")
        assert len(str(refused.error)) < 300
        assert (type(refused.message), refused.message.request, refused.message.payload.count) == (kind, 7, 0)
        assert wire.counters["payloads_refused"] == 1
        assert wire.counters["messages_malformed"] == 0


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
def test_a_wrong_header_is_a_violation_whatever_the_payload_is(family: Family) -> None:
    for head, field in [
        ([16, 2**53 + 1, {}, "a.topic"], "PUBLISH.Request"),
        ([8, 48, 1, {}, "an.error"], "ERROR.REQUEST.Type"),
    ]:
        with pytest.raises(ProtocolViolation, match=field):
            Wire().parse(family, [*head, [{1: 2}]])
    assert "CALL.Arguments must be a list, not a map" in str(Wire().parse(family, [48, 1, {}, "a.b", {1: 2}]).error)
    with pytest.raises(ProtocolViolation, match="CALL must have 4 to 6 elements, not 7"):
        Wire().parse(family, [48, 1, {}, "a.b", [{1: 2}], {}, 1])


def test_unusual_forms_of_cbor_may_have_unusual_payloads() -> None:
    args = bytes.fromhex("9f a1 01 02 ff")
    for data in (
        "9f 10 07 bf ff 61 61 {} ff",
        "98 05 10 07 a0 7f 61 61 ff {}",
        "85 18 10 1b 0000000000000007 a0 61 61 {}",
    ):
        message = Wire()[CBOR].parse(bytes.fromhex(data.format(args.hex())))
        assert message == Publish(7, {}, "a", message.payload)
        assert message.payload.data == args


@pytest.mark.parametrize("family", FAMILIES)
def test_option_values_are_converted_to_their_json_form(family: Family) -> None:
    if family is JSON:
        data = b'[16, 1, {"_x": NaN, "_y": ["\\ud83d"], "_z": 18446744073709551616}, "a"]'
        expected = {"_y": ["\ufffd"], "_z": "18446744073709551616"}
    else:
        data = ENCODE[family]([16, 1, {"_x": {1: NAN}, "_y": "\0a", "_z": b"z"}, "a"])
        expected = {"_x": {"1": None}, "_y": b"\0a", "_z": b"z"}
    options = {name: value for name, value in Wire()[family].parse(data).options.items() if value is not None}
    assert options == expected


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
def test_hello_may_contain_unusual_values(family: Family) -> None:
    extra = {1: {None: b"\1"}, "when": NOON} if family is CBOR else {1: {None: b"\1"}}
    hello = Wire().parse(family, [1, "realm1", {"roles": {"caller": {}}, "authextra": extra}])
    assert hello.authextra["1"] == {"null": b"\1"}
    assert hello.authextra.get("when", "2026-12-20T12:00:00Z") == "2026-12-20T12:00:00Z"


@pytest.mark.parametrize("head", ["bc", "bd", "be"])
def test_a_malformed_indefinite_map_is_detected_after_unusual_keys(head: str) -> None:
    with pytest.raises(ProtocolViolation, match="not valid CBOR"):
        Wire()[CBOR].parse(bytes.fromhex("86 10 01 a0 61 61 81 a1 01 02") + bytes.fromhex(head))


@pytest.mark.parametrize("start", ["", "QUJD" * 50])
def test_binary_in_json_is_accepted_exactly_if_it_can_be_decoded(start: str) -> None:
    for end in itertools.product(["", "A", "AA", "=", "\\/", '\\"', "-", "é"], repeat=4):
        content = start + "".join(end)
        try:
            binascii.a2b_base64(json.loads(f'"{content}"'), strict_mode=True)
            expected: type = Call
        except ValueError:
            expected = InvalidPayload
        assert type(Wire()[JSON].parse(f'[48,1,{{}},"a.b",["\\u0000{content}"]]'.encode())) is expected, content
