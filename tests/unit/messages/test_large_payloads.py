"""One unusual value does not make a large payload slow, and a limit refuses many special ones."""

from __future__ import annotations

import cProfile
import json
import pstats
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from ipaddress import IPv4Address
from itertools import product

import cbor2
import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.wire import ENCODE, FAMILIES, Wire
from wampha.errors import PayloadSizeExceeded
from wampha.limits import Limits
from wampha.messages.element_limits import CONTAINERS_MAX, KEYS_MAX
from wampha.messages.loading import load, replace_lone_surrogates
from wampha.messages.model import Call, Result
from wampha.messages.payload import Payload
from wampha.messages.values import CBOR, JSON, MSGPACK, dump, dump_large

ROWS = rb'[12,3.5,"\\"],' * 2000
LIMITED = Wire(limits=Limits(message_special_values_max=100))


@pytest.mark.parametrize("kwargs", [b"", b",null"])
@pytest.mark.parametrize(("sent", "received"), [(b"NaN", b"null"), (rb'"\u0000QUJD"',) * 2, (rb'"\ud83d"',) * 2])
def test_one_unusual_value_causes_no_call_for_each_element(sent, received, kwargs):
    own_node = Wire()[JSON]
    other_node = Wire()[JSON]
    with cProfile.Profile() as profile:
        call = own_node.parse(b'[48,1,{},"a",[%b%b]%b]' % (ROWS, sent, kwargs))
        written = {node.encode(Result(1, {}, call.payload)) for node in (own_node, other_node)}
    assert written == {b"[50,1,{},[%b%b]]" % (ROWS, received)}
    assert pstats.Stats(profile).total_calls < 1000


def test_the_senders_node_decodes_a_payload_with_nan_once(monkeypatch):
    serializer = Wire()[JSON]
    earlier = serializer.parse(b'[48,1,{},"a",[1,NaN]]')
    later = serializer.parse(b'[48,2,{},"a",[2,NaN]]')
    with monkeypatch.context() as changed:
        changed.delattr(Payload, "elements")
        assert serializer.encode(Result(2, {}, later.payload)) == b"[50,2,{},[2,null]]"
    assert serializer.encode(Result(1, {}, earlier.payload)) == b"[50,1,{},[1,null]]"


_SCALARS = st.sampled_from([1, 2**70, float("nan"), None, True, "é", "\0x", b"x", Decimal(1), cbor2.undefined])
_KEYS = st.sampled_from(["k", "\0k", b"k"])


@given(st.recursive(_SCALARS, lambda inner: st.lists(inner) | st.dictionaries(_KEYS, inner), max_leaves=4))
def test_large_payloads_are_written_like_small_ones(value):
    for family in FAMILIES:
        assert dump_large(family, [value]) == dump(family, [value])


def test_exactly_the_lone_surrogates_are_replaced():
    for pieces in product((rb"\\", rb"\ud83d", rb"\uDE00", b"ud83d", rb"\""), repeat=4):
        data = b'"%b"' % b"".join(pieces)
        expected = "".join("\ufffd" if "\ud800" <= each <= "\udfff" else each for each in json.loads(data))
        assert json.loads(replace_lone_surrogates(data)) == expected


@pytest.mark.limit("message_special_values_max")
@pytest.mark.parametrize(
    ("family", "value", "allowed"),
    [
        (CBOR, Decimal(1), 100),
        (MSGPACK, msgpack.Timestamp(1), 100),
        (MSGPACK, msgpack.ExtType(1, b"abc"), 100),
        (CBOR, IPv4Address(1), 10),
        (CBOR, {1: 2}, 50),
        (CBOR, {(1, 2): 3}, 25),
        (MSGPACK, {1: 2}, 50),
        (MSGPACK, {(1, 2): 3}, 25),
    ],
)
def test_too_many_special_values_fail_only_their_request(family, value, allowed):
    assert type(LIMITED.parse(family, [48, 7, {}, "a", [value] * allowed])) is Call
    too_many = [48, 7, {}, "a", [value] * (allowed + 1)]
    assert type(Wire().parse(family, too_many)) is Call
    refusal = LIMITED.parse(family, too_many)
    assert refusal.message.request == 7
    assert type(refusal.error) is PayloadSizeExceeded
    assert "limits.message_special_values_max" in str(refusal.error)
    assert "strings" in str(refusal.error)


def calls_to_convert(family, args):
    """Return the number of function calls for parsing a CALL and converting it to JSON, and that JSON's values."""
    wire = Wire()
    data = ENCODE[family]([48, 7, {}, "a", args])
    with cProfile.Profile() as profile:
        written = wire[family].parse(data).payload.data_in(JSON)
    return pstats.Stats(profile).total_calls, json.loads(written)


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
def test_integer_keys_and_their_values_cause_no_call_each(family):
    series = {1_700_000_000 + second: [second / 7, "ok"] for second in range(20_000)}
    calls_to_convert(family, [{1: 2}])  # it compiles a pattern
    calls, received = calls_to_convert(family, [series])
    assert received == json.loads(json.dumps([series]))
    assert calls < 1000


@pytest.mark.parametrize("canonical", [False, True])
def test_the_content_of_a_value_beside_an_integer_key_never_passes_as_a_map(canonical):
    numbers = [0xA1, -0xA2, 0xA1A1, 0xA1A1A1A1, 0xA1A1A1A1A1A1A1A1, 0.010986328125, -0.010986328125, None]
    values = [*numbers, *(b"\xa1" * length for length in range(300)), *("\xa1" * length for length in range(150))]
    data = cbor2.dumps([[value, {1: value}] for value in values], canonical=canonical)
    assert load(CBOR, data) == [[value, {"1": value}] for value in values]


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
def test_one_integer_key_does_not_make_the_other_elements_special(family):
    assert type(LIMITED.parse(family, [48, 7, {}, "a", [{1: list(range(1000))}]])) is Call


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
@pytest.mark.parametrize("special", [{1: 2}, datetime(2026, 1, 1, tzinfo=UTC)], ids=["key", "date"])
def test_the_work_before_a_refusal_does_not_grow_with_the_message(family, special):
    dumps = cbor2.dumps if family is CBOR else partial(msgpack.packb, datetime=True)
    calls = []
    for count in (2000, 2000, 20_000):  # the first one compiles a pattern
        data = dumps([48, 7, {}, "a", [special] * count])
        with cProfile.Profile() as profile:
            assert type(LIMITED[family].parse(data).error) is PayloadSizeExceeded
        calls.append(pstats.Stats(profile).total_calls)
    assert calls[2] == calls[1]


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
def test_the_default_limit_refuses_many_small_maps_with_integer_keys(family):
    refusal = Wire().parse(family, [48, 7, {}, "a", [{1: 2}] * 50_001])
    assert "send the keys and the values as two lists" in str(refusal.error)


def test_the_default_limits_accept_a_table_of_1200_by_1200():
    row = b"[%b]" % b",".join([b"123"] * 1200)
    assert type(Wire()[JSON].parse(b'[48,7,{},"a",[%b]]' % b",".join([row] * 1200))) is Call


@pytest.mark.limit("CONTAINERS_MAX")
@pytest.mark.parametrize("family", FAMILIES)
def test_lists_and_maps_have_a_lower_limit_than_numbers(family, monkeypatch):
    assert Limits().message_elements_max == 3 * CONTAINERS_MAX
    monkeypatch.setattr("wampha.messages.element_limits.CONTAINERS_MAX", 500)
    for elements_max, containers_max in ((1200, 500), (3000, 1000)):
        wire = Wire(limits=Limits(message_elements_max=elements_max))
        lists = [[]] * (containers_max - 3)
        assert type(wire.parse(family, [48, 7, {}, "a", lists])) is Call
        refusal = wire.parse(family, [48, 7, {}, "a", [*lists, {}]])
        assert f"more than {containers_max} lists and maps" in str(refusal.error)


@pytest.mark.limit("KEYS_MAX")
@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("length", [5, 20, 100, 300])
def test_keys_have_a_lower_limit_than_numbers(family, length, monkeypatch):
    assert Limits().message_elements_max == 6 * KEYS_MAX
    monkeypatch.setattr("wampha.messages.element_limits.KEYS_MAX", 300)
    for elements_max, keys_max in ((1000, 300), (3600, 600)):
        wire = Wire(limits=Limits(message_elements_max=elements_max))
        maps = [dict.fromkeys(map(str, range(length)))] * (keys_max // length)
        assert type(wire.parse(family, [48, 7, {}, "a", maps])) is Call
        refusal = wire.parse(family, [48, 7, {}, "a", [*maps, {"one": "more"}]])
        assert f"more than {keys_max} map keys" in str(refusal.error)


@pytest.mark.parametrize(
    "value",
    [1000, "x" * 30, b"\xbf\xff", -0.5, [1], cbor2.CBORTag(1000, [1])],
    ids=["number", "string", "binary", "float", "list", "tag"],
)
def test_the_limit_on_keys_counts_cbor_maps_of_indefinite_length(value, monkeypatch):
    def call(keys):
        pairs = b"".join(cbor2.dumps(str(key)) + cbor2.dumps(value) for key in range(keys - 3))
        nested = b"\x61a\xbf\x61b\x9f\x01\x02\x03\xff\xff"
        return b"\x85\x18\x30\x07\xa0\x61a\x83\xa1\x61c\x01\xbf" + nested + pairs + b"\xff" + cbor2.dumps([0] * 1500)

    monkeypatch.setattr("wampha.messages.element_limits.KEYS_MAX", 300)
    wire = Wire(limits=Limits(message_elements_max=6000))[CBOR]
    assert type(wire.parse(call(1000))) is Call
    assert "more than 1000 map keys" in str(wire.parse(call(1001)).error)


@given(st.sampled_from([4, 30]), st.integers(-1100, 1100), st.integers().filter(bool))
def test_decimals_and_fractions_have_the_value_that_cbor2_gives(tag, first, second):
    data = cbor2.dumps(cbor2.CBORTag(tag, [first, second]))
    assert repr(load(CBOR, data)) == repr(cbor2.loads(data))


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
@pytest.mark.parametrize("kwargs", [{}, []], ids=["fast reader", "fallback reader"])
def test_ordinary_values_are_not_special_even_if_they_contain_the_byte_of_a_tag(family, kwargs):
    rows = [{"binary": b"\xc7\xd4", "number": 0xD4, "gap": float("nan")}] * 200
    assert type(LIMITED.parse(family, [48, 7, {}, "a", rows, kwargs])) is Call


def test_a_binary_value_beside_nan_stays_binary():
    serializer = Wire()[JSON]
    call = serializer.parse(rb'[48,1,{},"a",[NaN,"\u0000QUJD"]]')
    assert serializer.encode(Result(1, {}, call.payload)) == rb'[50,1,{},[null,"\u0000QUJD"]]'
