"""The payload type `value` skips parsing where it can. The results equal those of the full conversion."""

from __future__ import annotations

import json
import random
import tracemalloc

import pytest
import txaio

from wampha.base.metrics import Counters
from wampha.errors import ProtocolViolation
from wampha.extensions.mqtt import payloads
from wampha.extensions.mqtt.payloads import Value, parsers_of
from wampha.limits import Limits
from wampha.messages.model import Publish
from wampha.messages.payload import Payload
from wampha.messages.serializers import serializers
from wampha.messages.values import JSON

txaio.use_twisted()
LIMITS = Limits(nesting_depth_max=4, message_elements_max=1000)
PARSERS = parsers_of(serializers(LIMITS, Counters()))
VALUE = Value(PARSERS, LIMITS)
ITEMS = [
    b"1",
    b"1e999",
    b"NaN",
    b'"\\u0000!"',
    b'"\\u0000AA=="',
    b'"\\ud800"',
    b'"\xff"',
    '"é"'.encode(),
    b'"[[[[["',
    b"]",
    b"",
]


def _text(source: random.Random, depth: int) -> bytes:
    if not depth:
        return source.choice(ITEMS)
    inner = [_text(source, source.choice((0, depth - 1))) for _ in range(source.randrange(3))]
    return b"[%b]" % b",".join(inner) if source.random() < 0.5 else b"{%b}" % b",".join(b'"k":' + x for x in inner)


def _is_published_by_wamp(data: bytes) -> bool:
    try:
        parsed = PARSERS[JSON](b'[16,1,{},"",[%b]]' % data)
        json.loads(data, parse_constant=int)  # a single value, and no NaN
    except (ProtocolViolation, ValueError):
        return False
    return type(parsed) is Publish and parsed.payload == Payload(JSON, 1, b"[%b]" % data)


def test_short_json_is_accepted_exactly_if_a_wamp_client_could_publish_it() -> None:
    source = random.Random(1)
    texts = [_text(source, source.randrange(1, 7)) for _ in range(2000)]
    texts += [b"[" * depth + b"]" * depth for depth in range(1, 7)]
    texts += [b"[%b]" % b",".join([b"1"] * count) for count in (490, 500, 990, 1000)]
    for data in texts:
        payload = VALUE.arguments(data)
        if b"ud800" not in data:
            assert (payload.family is JSON) is _is_published_by_wamp(data), data
        assert VALUE.encode(payload) == data


def test_a_long_payload_is_a_string_only_if_all_of_it_is_utf_8() -> None:
    for start in ("", "a", "ab"):  # the sample ends at each byte of a character
        text = start + "€" * 10_000
        assert VALUE.arguments(text.encode()).elements()[0] == [text]
        assert VALUE.arguments(text.encode() + b"\xff").elements()[0] == [text.encode() + b"\xff"]


def test_a_photo_is_recognized_without_a_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(payloads, "_pack", lambda _: b"")
    photo = b"\xff\xd8" + bytes(1_000_000)
    tracemalloc.start()
    try:
        VALUE.arguments(photo)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < len(photo) / 2


@pytest.mark.parametrize("size", [0, 1, 31, 32, 255, 256, 65_535, 65_536])
def test_one_string_or_binary_value_is_its_own_payload(size: int) -> None:
    for value in ("x" * size, b"\xff" * size):
        expected = value.encode() if isinstance(value, str) else value
        assert VALUE.encode(Payload.of([value])) == VALUE.encode(Payload.of_cbor([value])) == expected
    assert json.loads(VALUE.encode(Payload.of(["x" * size], {"a": 1})))["kwargs"] == {"a": 1}


@pytest.mark.parametrize(
    ("item", "is_json"),
    [
        pytest.param(b"7" * 4300, True, id="longest integer"),
        pytest.param(b"7" * 4301, False, id="longer integer"),
        pytest.param(b'"%b"' % (b"7" * 4301), True, id="digits in a string"),
        pytest.param(b"[[1]]", True, id="deepest list"),
        pytest.param(b"[[[1]]]", False, id="deeper list"),
        pytest.param(b'"\\u0000!"', False, id="bad binary"),
        pytest.param(b"1],[2", False, id="two values"),
        pytest.param(b"1," * 20_000 + b"1", False, id="too many elements"),
    ],
)
def test_long_json_has_the_limits_of_a_wamp_client(item: bytes, is_json: bool) -> None:
    limits = Limits(nesting_depth_max=4, message_elements_max=20_000)
    value = Value(parsers_of(serializers(limits, Counters())), limits)
    data = b"[%b%b]" % (b'"06:30",' * 1000, item)
    payload = value.arguments(data)
    assert (payload.family is JSON) is is_json
    assert value.encode(payload) == data
