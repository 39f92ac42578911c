"""Behaviour of cbor2, msgpack and msgspec that we rely on, and that a new version may change."""

from __future__ import annotations

from typing import Any

import cbor2
import msgpack
import msgspec
import pytest

from tests.support.wire import Wire
from wampha.errors import StartError
from wampha.messages.loading import CBOR_RULES


def test_a_node_does_not_start_with_a_library_that_builds_maps_of_any_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    Wire()
    with monkeypatch.context() as changed:
        changed.setitem(CBOR_RULES, "strict_hashable_types", False)
        with pytest.raises(StartError, match=r"cbor2 .* is installed, but lacks the `map key` check"):
            Wire()
    lenient = msgpack.unpackb
    monkeypatch.setattr(msgpack, "unpackb", lambda data, **_: lenient(data, strict_map_key=False))
    with pytest.raises(StartError, match=r"msgpack .* is installed"):
        Wire()


def test_a_node_does_not_start_if_cbor2_changes_its_error_text(monkeypatch: pytest.MonkeyPatch) -> None:
    def loads(data: bytes, **rules: Any) -> Any:
        raise cbor2.CBORDecodeError("map key, or too many containers")

    monkeypatch.setattr(cbor2, "loads", loads)
    with pytest.raises(StartError, match="nesting depth"):
        Wire()


def test_msgspec_skips_raw_elements_as_the_readers_expect() -> None:
    """The readers check UTF-8, depth and keys themselves, and rely on msgspec for the syntax."""
    raw = msgspec.json.Decoder(list[msgspec.Raw]).decode
    assert [bytes(item) for item in raw(b'[ "\xff" ,{"a": [1e999]} ]')] == [b'"\xff"', b'{"a": [1e999]}']
    for malformed in (b"[01]", b"[NaN]", b'["\\x"]', b'["\\ud800"]', b"[1,]", b"[{1:2}]"):
        with pytest.raises(msgspec.DecodeError):
            raw(malformed)
    packed = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode
    assert [bytes(item) for item in packed(b"\x92\xa1\xff\x81\x01\x02")] == [b"\xa1\xff", b"\x81\x01\x02"]
    with pytest.raises(msgspec.DecodeError):
        packed(b"\x91\xc1")


def test_msgspec_writes_values_outside_json_as_javascript_does() -> None:
    assert msgspec.json.encode([float("nan"), float("-inf")]) == b"[null,null]"
    assert msgspec.json.encode(2**70) == str(2**70).encode()
    with pytest.raises(OverflowError):
        msgspec.msgpack.encode(2**64)


def test_a_node_does_not_start_if_python_hides_the_keys_of_a_dict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gc.get_referents", lambda *_: [1, 2, 3])
    with pytest.raises(StartError, match="CPython"):
        Wire()
