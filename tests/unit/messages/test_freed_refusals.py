"""A refused message is freed at once. The garbage collector would never find a cycle through a message (`Hot`)."""

from __future__ import annotations

import sys
from typing import Any

import cbor2
import pytest

from tests.support.wire import Wire
from wampha.base.gc_pause import uncollected
from wampha.messages.model import InvalidPayload
from wampha.messages.payload import Family

SELF_DESCRIBED = b"\xd9\xd9\xf7"
REFUSED = {
    "too deep": (Family.JSON, b'[16,1,{},"a.topic",%b]' % (b"[" * 300 + b"]" * 300)),
    "a key that is no string": (Family.CBOR, cbor2.dumps([16, 1, {}, "a.topic", [], {1: 2}])),
    "self-described": (Family.CBOR, SELF_DESCRIBED + cbor2.dumps([16, 1, {}, "a.topic", [], {1: 2}])),
    "a wrong argument": (Family.JSON, b'[16,1,{},"a.topic","no list"]'),
}


def receive(serializer: Any, data: bytes) -> None:
    """Keep the message in a variable, as a connection does."""
    message = serializer.parse(data)
    assert isinstance(message, InvalidPayload)


@pytest.mark.parametrize("case", REFUSED)
def test_nothing_keeps_the_bytes_of_a_refused_payload(case: str) -> None:
    family, data = REFUSED[case]
    serializer = Wire()[family]
    references = sys.getrefcount(data)
    with uncollected():
        receive(serializer, data)
        assert sys.getrefcount(data) == references
