"""Sample messages for fuzzing, and the check that any input is either refused or deliverable."""

from __future__ import annotations

from typing import Any

from tests.support.wire import FAMILIES, Wire
from wampha.errors import ProtocolViolation
from wampha.messages.model import NO_OPTIONS, Event, InvalidPayload
from wampha.messages.payload import Family, Payload, Untranscodable

SEEDS: list[Any] = [
    [1, "realm1", {"roles": {"caller": {"features": {"call_timeout": True}}}, "authmethods": ["anonymous"]}],
    [5, "signature", {}],
    [6, {"message": "bye"}, "wamp.close.normal"],
    [8, 68, 5, {"_x": 1}, "a.error", ["x"], {"y": 1}],
    [16, 1, {"acknowledge": True, "exclude": [1, 2]}, "a.topic", [1, 2.5, None, "ü"], {"k": {"l": []}}],
    [16, 70_000, {}, "a.topic", [{"deep": [[[[[]]]]]}]],
    [32, 1, {"match": "prefix"}, "a."],
    [34, 1, 2, {}],
    [48, 1, {"timeout": 1000, "rkey": [1]}, "a.procedure", [2**63, -(2**63)]],
    [49, 1, {"mode": "kill"}],
    [64, 1, {"invoke": "single"}, "a.procedure"],
    [66, 1, 2],
    [70, 1, {"progress": True}, ["x" * 30]],
    [70, 1, {}, ["\0AQI=", "a\0b"], {"\0k": "\0"}],
]


def judge(wire: Wire, family: Family, data: bytes) -> bool:
    """Return True if the bytes are a message. Any exception other than a violation is a bug."""
    head = wire[family].parse_head(data)  # as if an oversized message began with these bytes
    try:
        message = wire[family].parse(data)
    except ProtocolViolation as refused:
        assert 0 < len(str(refused)) <= 300
        return False
    if head is not None:
        sent = message.message if isinstance(message, InvalidPayload) else message
        assert (type(head), head.request) == (type(sent), sent.request)
    deliver(wire, getattr(message, "payload", None), getattr(message, "options", NO_OPTIONS))
    return True


def deliver(wire: Wire, payload: Any, options: Any) -> None:
    if isinstance(payload, Payload):
        for target in FAMILIES:
            try:
                data = wire[target].encode(Event(1, 2, options or NO_OPTIONS, payload))
            except Untranscodable as error:
                assert target is not payload.family
                assert "4300 digits" in str(error)
            else:
                DECODE[target](data)


def _decodes(family: Family) -> Any:
    # Decode like a client, with Autobahn's object serializers.
    return Wire()[family]._serializer.unserialize


DECODE = {family: _decodes(family) for family in FAMILIES}
