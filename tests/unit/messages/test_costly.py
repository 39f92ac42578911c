"""Short messages that would be slow to parse: colliding keys and expensive numbers."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal
from fractions import Fraction
from itertools import islice, product
from typing import Any

import cbor2
import msgpack
import pytest

from tests.support.wire import FAMILIES, Wire
from wampha.errors import ProtocolViolation
from wampha.limits import Limits
from wampha.messages.payload import Family

LONG = 2**4096
PRIME = 2**61 - 1  # Python hashes a number modulo this
MANY = 15_000  # if each is compared with all before it, that takes seconds
ENCODE = {Family.MSGPACK: msgpack.packb, Family.CBOR: cbor2.dumps}


def map_of(family: Family, keys: Iterable[Any]) -> bytes:
    """Serialize a map from these keys to 0, without building a dict."""
    pairs = [ENCODE[family](key) + b"\0" for key in keys]
    return (b"\xba" if family is Family.CBOR else b"\xdf") + len(pairs).to_bytes(4, "big") + b"".join(pairs)


def holding(family: Family, message: list[Any], item: bytes) -> bytes:
    """Return the message with these bytes in place of its value "here"."""
    return bytes(ENCODE[family](message).replace(ENCODE[family]("here"), item))


@pytest.mark.limit("_SAME_HASHES_MAX")  # ERROR invalid_argument
@pytest.mark.slow
@pytest.mark.parametrize("family", [Family.MSGPACK, Family.CBOR])
def test_keys_of_the_same_hash_are_refused_and_no_dict_is_built_of_them(family: Family) -> None:
    keys = islice(product([factor * PRIME for factor in range(8)], repeat=6), MANY)
    colliding = map_of(family, keys)
    wire = Wire(limits=Limits(message_special_values_max=0))  # the default refuses so many keys earlier
    sentence = "a map or set has more than 100 keys of the same hash"
    for message in (
        [16, 1, {}, "a.topic", ["here"]],
        [16, 1, {}, "a.topic", [], {"k": "here"}],
        [70, 1, {}, [["here"]]],
    ):
        assert sentence in wire.refusal(family, holding(family, message, colliding))
    for message in (
        [1, "realm1", {"roles": {"caller": {}}, "authextra": "here"}],
        [5, "signature", "here"],
        [16, 1, {"_x": "here"}, "a.topic"],
    ):
        with pytest.raises(ProtocolViolation, match=sentence):
            wire[family].parse(holding(family, message, colliding))


@pytest.mark.slow
@pytest.mark.parametrize("family", [Family.MSGPACK, Family.CBOR])
def test_many_ordinary_keys_pass(family: Family) -> None:
    for keys in (range(-MANY, MANY), [(x, y) for x in range(100) for y in range(100)], [n / 7 for n in range(MANY)]):
        read = Wire()[family].parse(holding(family, [16, 1, {}, "a.topic", ["here"]], map_of(family, keys)))
        assert len(read.payload.args()[0]) == len(keys)


def test_maps_as_keys_have_the_same_limit() -> None:
    def message(numbers: Iterable[int]) -> bytes:
        keys = map_of(Family.CBOR, ({"k": number} for number in numbers))
        return holding(Family.CBOR, [16, 1, {}, "a.topic", ["here"]], keys)

    assert "keys of the same hash" in Wire().refusal(Family.CBOR, message(range(0, 101 * PRIME, PRIME)))
    assert len(Wire()[Family.CBOR].parse(message(range(101))).payload.args()[0]) == 101


def test_set_members_have_the_same_limit() -> None:
    members = [number * PRIME for number in range(101)]
    data = cbor2.dumps([16, 1, {}, "a.topic", [cbor2.CBORTag(258, members)]])
    assert "keys of the same hash" in Wire().refusal(Family.CBOR, data)
    data = cbor2.dumps([16, 1, {}, "a.topic", [cbor2.CBORTag(258, members[1:])]])
    assert Wire()[Family.CBOR].parse(data).payload.args() == [members[1:]]


@pytest.mark.parametrize("family", [Family.MSGPACK, Family.CBOR])
def test_binary_keys_pass_because_their_hashes_are_randomized(family: Family) -> None:
    payload = Wire().parse(family, [16, 1, {}, "a.topic", [{b"k": 1}]]).payload
    assert payload.args() == [{b"k": 1}]


@pytest.mark.limit("_FRACTION_BITS_MAX")  # ERROR invalid_argument
@pytest.mark.parametrize(
    "number", [Decimal(LONG), Fraction(LONG, 3), Fraction(3, LONG), cbor2.CBORTag(5, [1, LONG])], ids=str
)
def test_fractions_of_long_integers_are_refused(number: Any) -> None:
    refusal = Wire().refusal(Family.CBOR, cbor2.dumps([16, 1, {}, "a.topic", [number]]))
    assert "a fraction must consist of two integers of at most 4096 bits" in refusal


@pytest.mark.parametrize("value", [1, "1", [1], [1, "2"], [1, [2]], [1, 2, 3], [1, 1.5], [10**30, 1], b"\0\1"], ids=str)
@pytest.mark.parametrize("tag", [4, 5])
def test_an_invalid_fraction_is_refused(value: Any, tag: int) -> None:
    refusal = Wire().refusal(Family.CBOR, cbor2.dumps([16, 1, {}, "a.topic", [cbor2.CBORTag(tag, value)]]))
    assert "fraction" in refusal or "bigfloat" in refusal


@pytest.mark.parametrize(
    "number", [Decimal("1.5"), Decimal(LONG - 1), Fraction(1, 3), cbor2.CBORTag(5, [-1, 3]), LONG**3]
)
def test_ordinary_numbers_pass(number: Any) -> None:
    read = cbor2.loads(cbor2.dumps(number))
    assert Wire().parse(Family.CBOR, [16, 1, {}, "a.topic", [number]]).payload.args() == [read]


@pytest.mark.parametrize("family", FAMILIES)
def test_many_string_keys_pass(family: Family) -> None:
    keys = {f"k{number}": number for number in range(10_000)}
    assert Wire().parse(family, [16, 1, {}, "a.topic", [keys]]).payload.args() == [keys]


@pytest.mark.limit("_KEY_LEVELS_MAX")  # ERROR invalid_argument
@pytest.mark.parametrize(
    ("family", "level"),
    [(Family.MSGPACK, b"\x81"), (Family.MSGPACK, b"\x81\x91"), (Family.CBOR, b"\xa1"), (Family.CBOR, b"\xa1\xd8\x63")],
)
def test_keys_in_keys_are_refused_before_their_text_grows_exponentially(family: Family, level: bytes) -> None:
    def nested(count: int) -> bytes:
        return holding(family, [16, 1, {}, "a.topic", ["here"]], level * count + b"\x01" * (count + 1))

    assert Wire()[family].parse(nested(4)).payload.data_in(Family.JSON).count(b"{") == 4
    assert "more than 4 levels" in Wire().refusal(family, nested(5))
