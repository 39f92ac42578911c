"""The nesting limit is exact, equal in all formats, and cheap to check."""

from __future__ import annotations

import json
import re
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.wire import FAMILIES, Wire
from wampha.errors import ProtocolViolation, StartError
from wampha.messages import loading, reading, validation
from wampha.messages.loading import DIGITS_MAX
from wampha.messages.model import Call, InvalidPayload
from wampha.messages.payload import Family
from wampha.messages.validation import count_of, is_flat, json_exceeds, json_structure, msgpack_may_exceed, tree_exceeds

NASTY_TEXT = st.text(st.sampled_from('[]{}"\\a,:\n'), max_size=6)
TREES = st.recursive(
    st.none() | NASTY_TEXT | st.integers(-5, 300),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NASTY_TEXT, inner, max_size=3),
    max_leaves=12,
)


def naive_depth(value: Any) -> int:
    if isinstance(value, dict):
        value = list(value.values())
    return 1 + max(map(naive_depth, value), default=0) if isinstance(value, list) else 0


@pytest.mark.slow
@settings(max_examples=300)
@given(TREES, st.integers(0, 6), st.booleans())
def test_json_depth_is_that_of_the_naive_recursion(tree: Any, depth_max: int, spaced: bool) -> None:
    data = json.dumps(tree, indent=1 if spaced else None, ensure_ascii=spaced).encode()
    assert json_exceeds(data, depth_max) == (naive_depth(tree) > depth_max)


@pytest.mark.slow
@settings(max_examples=300)
@given(TREES, st.integers(0, 6))
def test_tree_depth_is_that_of_the_naive_recursion(tree: Any, depth_max: int) -> None:
    assert tree_exceeds(tree, depth_max) == (naive_depth(tree) > depth_max)


@pytest.mark.slow
@settings(max_examples=300)
@given(TREES, st.integers(0, 6))
def test_the_messagepack_shortcut_never_misses_deep_data(tree: Any, depth_max: int) -> None:
    if naive_depth(tree) > depth_max:
        assert msgpack_may_exceed(msgspec.msgpack.encode(tree), depth_max)
    assert not is_flat(tree) or naive_depth(tree) <= 1


@pytest.mark.parametrize("opening", ["91", "dc0001", "dd00000001", "81a161", "de0001a161", "df00000001a161"])
def test_every_way_to_open_a_messagepack_container_counts(opening: str) -> None:
    inner = bytes.fromhex(opening)
    args = b"\x91" + inner * 63
    Wire()[Family.MSGPACK].parse(publish(Family.MSGPACK, args=args + b"\x00"))
    assert "deeper than 64" in Wire().refusal(Family.MSGPACK, publish(Family.MSGPACK, args=args + inner + b"\x00"))


def test_a_deep_tree_is_checked_without_recursion() -> None:
    tree: Any = []
    for _ in range(100_000):
        tree = [tree]
    assert tree_exceeds(tree, 64)
    assert not tree_exceeds(tree, 100_001)
    while tree:  # take it apart iteratively, because freeing it at once would recurse
        tree = tree[0]


OPENING = {Family.JSON: b"[", Family.MSGPACK: b"\x91", Family.CBOR: b"\x81"}
MAP_OPENING = {Family.JSON: b'{"a":', Family.MSGPACK: b"\x81\xa1a", Family.CBOR: b"\xa1\x61a"}
INNERMOST = {Family.JSON: b"0", Family.MSGPACK: b"\x00", Family.CBOR: b"\x00"}


def nested(family: Family, depth: int, maps: bool) -> bytes:
    opening = MAP_OPENING if maps else OPENING
    closing = (b"}" if maps else b"]") if family is Family.JSON else b""
    return opening[family] * depth + INNERMOST[family] + closing * depth


def publish(family: Family, *, args: bytes = b"", kwargs: bytes = b"", options: bytes = b"") -> bytes:
    elements = [item for item in (args, kwargs) if item]
    if family is Family.JSON:
        return b"[" + b",".join([b"16", b"1", options or b"{}", b'"a"', *elements]) + b"]"
    head, empty, text = (0x90, b"\x80", b"\xa1a") if family is Family.MSGPACK else (0x80, b"\xa0", b"\x61a")
    return bytes((head + 4 + len(elements), 16, 1)) + (options or empty) + text + b"".join(elements)


@pytest.mark.parametrize("depth_max", [4, 64, 256])
@pytest.mark.parametrize("family", FAMILIES)
def test_the_limit_is_exact_for_args_kwargs_and_options(family: Family, depth_max: int) -> None:
    empty_list = {Family.JSON: b"[]", Family.MSGPACK: b"\x90", Family.CBOR: b"\x80"}[family]
    wire = Wire(depth_max)
    for depth, refused in ((depth_max, False), (depth_max + 1, True)):
        for data in (
            publish(family, args=nested(family, depth, maps=False)),
            publish(family, args=empty_list, kwargs=nested(family, depth, maps=True)),
        ):
            if refused:
                assert f"deeper than {depth_max}" in wire.refusal(family, data)
            else:
                assert wire[family].parse(data).payload.count
        options = publish(family, options=nested(family, depth, maps=True))
        if refused:
            assert f"deeper than {depth_max}" in str(wire[family].parse(options).error)
        else:
            assert wire[family].parse(options).options


@pytest.mark.limit("nesting_depth_max")  # ERROR invalid_argument for a request, otherwise ABORT protocol_violation
@pytest.mark.slow
@pytest.mark.parametrize("depth", [100, 1000, 5000, 300_000])  # libraries refuse it from 1,000 on, or much later
@pytest.mark.parametrize("family", FAMILIES)
def test_absurd_nesting_is_refused_and_counted(family: Family, depth: int) -> None:
    wire = Wire()
    assert "deeper than 64" in wire.refusal(family, publish(family, args=nested(family, depth, maps=False)))
    options = publish(family, options=nested(family, depth, maps=True))
    assert "deeper than 64" in str(wire[family].parse(options).error)
    with pytest.raises(ProtocolViolation, match="deeper than 64"):
        wire[family].parse(nested(family, depth, maps=False))
    assert wire.counters["messages_too_deep"] == 3


@pytest.mark.parametrize("family", FAMILIES)
def test_broad_payloads_are_not_deep(family: Family) -> None:
    args = [[{"a": [i]}, "[[[{{{", '\\"]'] for i in range(500)]
    assert Wire().parse(family, [16, 1, {}, "a", args]).payload.args() == args


@pytest.mark.parametrize("family", FAMILIES)
def test_the_limit_applies_to_session_messages(family: Family) -> None:
    for depth, refused in ((60, False), (70, True)):
        extra: Any = {}
        for _ in range(depth):
            extra = {"a": extra}
        hello = [1, "realm1", {"roles": {"caller": {}}, "authextra": extra}]
        if refused:
            with pytest.raises(ProtocolViolation, match="deeper than 64"):
                Wire().parse(family, hello)
        else:
            assert Wire().parse(family, hello).authextra == extra


def test_cbor_tags_count_as_nesting() -> None:
    tags = b"\xd9\x03\xe8"
    for strange in (b"", b"\xa1\x01\x02"):
        args = b"\x82" + (strange or b"\x00") + tags * 64 + b"\x00"
        assert "deeper than 64" in Wire().refusal(Family.CBOR, publish(Family.CBOR, args=args))
        args = b"\x82" + (strange or b"\x00") + tags * 63 + b"\x00"
        assert Wire()[Family.CBOR].parse(publish(Family.CBOR, args=args)).payload.data == args


def test_maps_with_unusual_keys_have_the_same_limit() -> None:
    for depth, refused in ((63, False), (64, True)):
        data = publish(Family.CBOR, args=b"\x81" + b"\xa1\x01" * depth + b"\x00")
        if refused:
            assert "deeper than 64" in Wire().refusal(Family.CBOR, data)
        else:
            assert Wire()[Family.CBOR].parse(data).payload.count == 1


@pytest.mark.parametrize("signs", [0, 1, 15, 16, 17, 500])
@pytest.mark.parametrize("length", [100, 401, 16_384, 16_385, 100_000])
def test_count_of_agrees_for_short_and_long_texts(signs: int, length: int) -> None:
    data = b"".join(b"," + b"x" * (length // 600) for _ in range(signs)).ljust(length, b"x")
    assert count_of(b",", data) == data.count(b",") == signs


@pytest.mark.parametrize("piece", range(1, 12))
def test_strings_are_removed_wherever_a_chunk_ends(monkeypatch: pytest.MonkeyPatch, piece: int) -> None:
    monkeypatch.setattr(validation, "_CHUNK_BYTES", piece)
    text = rb'[1,"a\\",{"b\"[":"\\\"{","c":[]}," \\\\",""]'
    assert json.loads(text) == [1, "a\\", {'b"[': '\\"{', "c": []}, " \\\\", ""]
    assert json_structure(text) == b"[1,,{:,:[]},,]"


def test_the_strings_of_a_long_message_are_scanned_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """One scan serves the checks of elements, depth and integers."""
    passes = []
    monkeypatch.setattr(reading, "json_structure", lambda data: passes.append(len(data)) or json_structure(data))
    text = json.dumps([48, 1, {}, "a.b", [{"a": ["[" * 500]}] * 3000]).encode()
    assert len(text) > 1_000_000
    assert Wire()[Family.JSON].parse(text).payload.count == 1
    assert passes == [len(text)]


@pytest.mark.parametrize("piece", [97, 65_536])
@settings(max_examples=40)
@given(st.lists(TREES, min_size=1, max_size=3))
def test_many_strings_hide_their_brackets_and_quotes(piece: int, trees: list[Any]) -> None:
    tree = [*trees, "", "plain", {'"]': "[{,:\\"}] * 12
    data = json.dumps(tree).encode()
    depth = naive_depth(tree)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(validation, "_CHUNK_BYTES", piece)
        assert json_exceeds(data, depth - 1)
        assert not json_exceeds(data, depth)
        structure = json_structure(data)
    expected = re.sub(rb'"(?:[^"\\]|\\.)*"', b"", data)
    assert re.findall(rb"[][{},:]", structure) == re.findall(rb"[][{},:]", expected)


@pytest.mark.parametrize("offset", [0, 1, 100, 255])
def test_a_long_integer_among_many_strings_is_refused(offset: int) -> None:
    def parsed(digits: int) -> Any:
        return Wire()[Family.JSON].parse(b'[48,1,{},"a.b",[%b%b%b]]' % (b'"a",' * 9000, b" " * offset, b"7" * digits))

    assert type(parsed(DIGITS_MAX)) is Call
    assert type(parsed(DIGITS_MAX + 1)) is InvalidPayload


@pytest.mark.parametrize("depth_max", [4, 64, 256])
@pytest.mark.parametrize("innermost", ["90", "80", "9100", "81a16100"])
@pytest.mark.parametrize("opening", ["91", "dc0001", "81a161", "df00000001a161"])
def test_the_depth_limit_is_exact_for_long_messagepack(opening: str, innermost: str, depth_max: int) -> None:
    def parsed(depth: int) -> Any:
        chain = bytes.fromhex(opening) * (depth - 2) + bytes.fromhex(innermost)
        args = b"\x92" + msgspec.msgpack.encode([[1]] * 3000) + chain
        wire = Wire(depth_max)
        return wire[Family.MSGPACK].parse(b"\x95\x30\x01\x80\xa3a.b" + args)

    assert type(parsed(depth_max)) is Call
    assert type(parsed(depth_max + 1)) is InvalidPayload


def test_long_and_shallow_messagepack_needs_no_walk_through_its_values() -> None:
    records = [{"id": number, "data": b"\x91" * 100} for number in range(100)]
    assert not msgpack_may_exceed(msgspec.msgpack.encode(records), 64)


@pytest.mark.limit("MSGPACK_LEVELS_MAX")  # the node does not start
def test_a_library_with_a_larger_stack_prevents_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    loading.check_libraries()
    monkeypatch.setattr(loading, "MSGPACK_LEVELS_MAX", validation.MSGPACK_LEVELS_MAX - 1)
    with pytest.raises(StartError, match="lacks the `StackError` check"):
        loading.check_libraries()


@pytest.mark.parametrize("depth", [64, 65])
@pytest.mark.parametrize("text", ["06:30:00, or later", "]]]", "[[[", '\\"]', "x" * 70_000], ids=len)
def test_the_depth_limit_is_exact_among_long_json_strings(text: str, depth: int) -> None:
    tree: Any = [text]
    for _ in range(depth - 2):
        tree = [tree]
    strings = [text] * (1 + 30_000 // len(text))
    parsed = Wire()[Family.JSON].parse(json.dumps([48, 1, {}, "a.b", [*strings, tree, text]]).encode())
    assert type(parsed) is (Call if depth == 64 else InvalidPayload)
