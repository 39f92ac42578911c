"""One unusual value does not make a large payload slow, and a limit refuses many special ones."""

from __future__ import annotations

import cProfile
import json
import pstats
from decimal import Decimal
from itertools import product

import cbor2
import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.wire import FAMILIES, Wire
from wampha.errors import PayloadSizeExceeded
from wampha.limits import Limits
from wampha.messages.loading import replace_lone_surrogates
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
        (CBOR, {1: 2}, 32),
        (MSGPACK, {1: 2}, 32),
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


@pytest.mark.parametrize("family", [MSGPACK, CBOR])
@pytest.mark.parametrize("kwargs", [{}, []], ids=["fast reader", "fallback reader"])
def test_ordinary_values_are_not_special_even_if_they_contain_the_byte_of_a_tag(family, kwargs):
    rows = [{"binary": b"\xc7\xd4", "number": 0xD4, "gap": float("nan")}] * 200
    assert type(LIMITED.parse(family, [48, 7, {}, "a", rows, kwargs])) is Call


def test_a_binary_value_beside_nan_stays_binary():
    serializer = Wire()[JSON]
    call = serializer.parse(rb'[48,1,{},"a",[NaN,"\u0000QUJD"]]')
    assert serializer.encode(Result(1, {}, call.payload)) == rb'[50,1,{},[null,"\u0000QUJD"]]'
