"""A payload is divided into args and kwargs after one conversion, and in short steps."""

from __future__ import annotations

import cbor2
import pytest

from wampha.messages.payload import NOTHING, Payload
from wampha.messages.payload_parts import STEP_HEADS, parts_in
from wampha.messages.values import CBOR, JSON, Family, dump


def divided(payload: Payload, family: Family) -> tuple[list[bytes], int]:
    """Return the parts, and the number of pauses."""
    steps = parts_in(payload, family)
    pauses = 0
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return [bytes(part) for part in end.value], pauses
        pauses += 1


@pytest.mark.parametrize("source", Family)
@pytest.mark.parametrize("target", Family)
@pytest.mark.parametrize("kwargs", [{}, {"k": [1.5, None]}])
def test_the_parts_are_in_the_wanted_format(source, target, kwargs):
    args = [b"\0\1", {"a": "],{"}]
    payload = Payload.of(args, kwargs)
    parts, _ = divided(Payload(source, payload.count, payload.data_in(source)), target)
    assert parts == [dump(target, each) for each in (args, kwargs) if each]


def test_an_empty_payload_has_no_parts():
    assert divided(NOTHING, CBOR) == ([], 0)


def test_a_lone_surrogate_is_replaced():
    assert divided(Payload(JSON, 2, b'["\\ud800"],{}'), JSON)[0] == ['["\ufffd"]'.encode(), b"{}"]


@pytest.mark.parametrize(
    "args",
    [
        "80",
        "9fff",
        "829f8201029fffff03",  # [[_ [1, 2], [_ ]], 3]
        "9fbf6161820102ff5f41ff41ffff7f6161ffff",  # [_ {_ "a": [1, 2]}, (_ h'ff', h'ff'), (_ "a")]
        "84c11a514b67b0fb3ff199999999999a38ffa101f6",  # [a date, 1.1, -256, {1: null}]
        "815820" + 32 * "ff",
    ],
)
def test_cbor_is_divided_after_the_first_item(args):
    parts = [bytes.fromhex(args), b"\xa1\x61k\x01"]
    cbor2.loads(parts[0])
    assert divided(Payload(CBOR, 2, b"".join(parts)), CBOR)[0] == parts


def test_long_cbor_is_scanned_in_steps():
    args = cbor2.dumps([0] * 3 * STEP_HEADS)
    assert divided(Payload(CBOR, 2, args + b"\xa0"), CBOR) == ([args, b"\xa0"], 3)
