"""The form in which an MQTT publisher's JSON crosses an uplink."""

from __future__ import annotations

import pytest

from wampha.base.metrics import Counters
from wampha.errors import InvalidArgument
from wampha.extensions.mqtt.payloads import Value, parsers_of
from wampha.limits import Limits
from wampha.messages.json_bytes import JsonBytesReader, as_bytes, is_json_args
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.serializers import serializers
from wampha.messages.values import JSON

LIMITS = Limits(nesting_depth_max=8, message_elements_max=20_000)
READER = JsonBytesReader(LIMITS)


@pytest.mark.parametrize(
    "text",
    [
        b'{ "time": 1700000000.123456789, "price": 21.50 }\n',
        b"[1e400, -0, 123456789012345678901234567890]",
        '{"name":"K\\u00e4the", "ä":"a\\/b"}'.encode(),
        b'{"twice":1,"twice":2}',
        b'{"binary":"\\u0000AAE="}',
        b'{"\\u0000key":1}',
        b"[" * 7 + b"]" * 7,
        b"[%b0]" % (b"0, " * 10_000),
    ],
    ids=lambda text: text[:20],
)
def test_the_json_of_an_mqtt_publisher_is_restored_exactly(text: bytes) -> None:
    mapping = Value(parsers_of(serializers(LIMITS, Counters())), LIMITS)
    payload = mapping.arguments(text)
    assert is_json_args(payload)
    assert READER.read(as_bytes(payload)) == payload == Payload(JSON, 1, b"[%b]" % text)


@pytest.mark.parametrize(
    "text",
    [
        *(b"", b"null", b"5", b'"text"', b"{}", b"[1", b"[NaN]", b" [1]"),
        *(b'[1],{"key":2}', b"[1],null", b"[1],{},3", b"[1]]"),
        b'["\xff"]',
        b'["\\u0000no base64"]',
        b"[%b]" % (b"9" * 5000),
        b"[" * 9 + b"]" * 9,
        b"[" * 9000 + b"]" * 9000,
    ],
    ids=lambda text: text[:20],
)
def test_a_text_that_no_client_could_publish_as_arguments_is_refused(text: bytes) -> None:
    with pytest.raises(InvalidArgument, match="must be a valid JSON list, nested at most 8 levels"):
        READER.read(Payload.of_cbor([text]))


def test_too_many_elements_are_refused() -> None:
    with pytest.raises(InvalidArgument, match="message_elements_max"):
        READER.read(Payload.of_cbor([b"[%b0]" % (b"0," * 20_000)]))


@pytest.mark.parametrize(
    "form", [NOTHING, Payload.of([]), Payload.of(["[]"]), Payload.of([b"[]", b"[]"]), Payload.of([b"[]"], {"a": 1})]
)
def test_the_form_is_one_binary_argument(form: Payload) -> None:
    with pytest.raises(InvalidArgument, match="one binary argument"):
        READER.read(form)
