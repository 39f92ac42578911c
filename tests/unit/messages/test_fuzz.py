"""Any input gives a message or a `ProtocolViolation`, and every client can receive an accepted message."""

from __future__ import annotations

import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.wire import ENCODE, FAMILIES, Wire
from tests.unit.messages.judging import SEEDS, judge
from wampha.messages.payload import Family

WIRE = Wire()
MUTATIONS = 20_000  # per family: half a second to a second


def mutated(data: bytes, chance: random.Random) -> bytes:
    changed = bytearray(data)
    for _ in range(chance.randint(1, 4)):
        at = chance.randrange(len(changed) + 1)
        kind = chance.randrange(5)
        if kind == 0:
            changed[at : at + 1] = bytes((chance.randrange(256),))
        elif kind == 1:
            del changed[at : at + chance.randint(1, 4)]
        elif kind == 2:
            changed[at:at] = chance.randbytes(chance.randint(1, 3))
        elif kind == 3:
            changed[at:at] = changed[at : at + chance.randint(1, 12)]
        else:
            changed[at:at] = chance.choice(
                (b"[", b"{", b"\\u0000", b'"', b"\x9f", b"\xff", b"\xd8\x1c", b"\xdf", b"\xc7")
            )
    return bytes(changed)


@pytest.mark.slow
@pytest.mark.parametrize("family", FAMILIES)
def test_mutated_messages_are_messages_or_violations(family: Family) -> None:
    chance = random.Random(f"mutations of {family.name}")
    wire = Wire()
    accepted = 0
    for _ in range(MUTATIONS):
        accepted += judge(wire, family, mutated(ENCODE[family](chance.choice(SEEDS)), chance))
    assert 0 < accepted < MUTATIONS / 2
    assert wire.counters["messages_malformed"] + wire.counters["messages_too_deep"] == MUTATIONS - accepted


@pytest.mark.slow
@settings(max_examples=600, deadline=None)
@given(family=st.sampled_from(FAMILIES), data=st.binary(max_size=60))
def test_random_bytes_are_messages_or_violations(family: Family, data: bytes) -> None:
    judge(WIRE, family, data)


JUNK = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.sampled_from([1, 3, 5, 6, 8, 16, 32, 34, 48, 49, 64, 66, 68, 70])
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=7)
        | st.dictionaries(
            st.text(max_size=4) | st.sampled_from(["roles", "match", "features", "authid"]), inner, max_size=3
        )
    ),
    max_leaves=15,
)


@pytest.mark.slow
@settings(max_examples=400, deadline=None)
@given(
    family=st.sampled_from(FAMILIES),
    code=st.sampled_from([1, 2, 3, 5, 6, 8, 16, 32, 34, 36, 48, 49, 64, 66, 70]),
    rest=st.lists(JUNK, max_size=6),
)
def test_any_values_in_any_place_are_messages_or_violations(family: Family, code: int, rest: list[Any]) -> None:
    judge(WIRE, family, ENCODE[family]([code, *rest]))
