"""Our parser accepts what Autobahn's accepts, with the same meaning, except for listed differences.

Crossbar.io uses that parser, and Autobahn's clients write for it. These tests notice if a new version accepts more.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from autobahn.wamp import serializer as autobahn_serializer
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.wire import FAMILIES, Wire
from wampha.errors import ProtocolViolation
from wampha.messages.model import InvalidPayload
from wampha.messages.options import _KNOWN
from wampha.messages.payload import Family

# Messages that Autobahn accepts and the router refuses: our error message, and the reason.
DIFFERENCES = {
    r"\.Options\.(disclose_me|disclose_caller|progress|force_reregister|_repeatable) must be true or false": (
        "Autobahn's parser does not look at the option, or takes 1 for true; the specification wants a boolean, and "
        "what the router goes by must not mean something else than the client thinks"
    ),
    r"\.(Options|Details)\.(ppt|enc)_\w+ must be": (
        "it travels on as a detail, and receivers that look at it would end their session"
    ),
    r"\.Arguments must be a list, not (a string|binary data)": (
        "text or binary in its place means nothing without `enc_algo`: receivers would end their session, or drop it"
    ),
    r"^ERROR\.REQUEST\.Type must be 68": "a router sends no request but INVOCATION, so nothing else can be answered",
}

# Every message that a client may send, with all its optional parts.
MESSAGES: dict[str, list[Any]] = {
    "HELLO": [1, "realm1", {"roles": {"caller": {"features": {"call_timeout": True}}}}],
    "ABORT": [3, {}, "a.reason"],
    "AUTHENTICATE": [5, "signature", {}],
    "GOODBYE": [6, {}, "a.reason"],
    "ERROR": [8, 68, 7, {}, "an.error", [1], {"a": 1}],
    "PUBLISH": [16, 7, {}, "a.topic", [1], {"a": 1}],
    "SUBSCRIBE": [32, 7, {}, "a.topic"],
    "UNSUBSCRIBE": [34, 7, 8, {}],
    "CALL": [48, 7, {}, "a.procedure", [1], {"a": 1}],
    "CANCEL": [49, 7, {}],
    "REGISTER": [64, 7, {}, "a.procedure"],
    "UNREGISTER": [66, 7, 8, {}],
    "YIELD": [70, 7, {}, [1], {"a": 1}],
}
VALUES: list[Any] = [
    *(None, True, False, 0, 1, 48, -1, 2**53, 2**53 + 1, 1.0, 1.5, "", "text", "x_text", b"", b"\1\2"),
    *([], [1], ["a"], {}, {"a": 1}, {"a": None}),
]
OPTIONS = {
    name: sorted({*_KNOWN.get(name, ()), "unknown", "_custom", "caller", "caller_authid", "publisher", "callee"})
    for name in MESSAGES
}
OPTIONS["HELLO"] += ["authid", "authmethods", "authextra", "authrole", "resumable", "resume-session", "resume-token"]
OPTIONS["ABORT"] += ["message"]
OPTIONS["GOODBYE"] += ["message", "resumable"]

AUTOBAHN = {
    Family.JSON: autobahn_serializer.JsonSerializer(),
    Family.MSGPACK: autobahn_serializer.MsgPackSerializer(),
    Family.CBOR: autobahn_serializer.CBORSerializer(),
}
WIRE = Wire()


def with_options(message: list[Any], options: dict[str, Any]) -> list[Any]:
    """Return the message with these entries added to its options."""
    at = next(at for at, element in enumerate(message) if type(element) is dict)
    return [*message[:at], {**message[at], **options}, *message[at + 1 :]]


def shapes(name: str) -> Iterator[list[Any]]:
    """Yield variants of the message: truncated, with each element replaced, extended, and with each option."""
    whole = MESSAGES[name]
    for at in range(1, len(whole) + 1):
        yield whole[:at]
        for value in VALUES:
            yield [*whole[:at], value]
            yield [*whole[:at], value, *whole[at + 1 :]]
    for option in OPTIONS[name]:
        yield from (with_options(whole, {option: value}) for value in VALUES)


def judge(family: Family, message: list[Any]) -> str | None:
    """Return our error message if only Autobahn accepts the message. If both do, the results must agree."""
    data = AUTOBAHN[family]._serializer.serialize(message)
    try:
        [theirs] = AUTOBAHN[family].unserialize(data)
    except Exception:  # ProtocolError, InvalidUriError, AssertionError, TypeError: Autobahn's way to refuse
        return None
    try:
        ours = WIRE[family].parse(data)
    except ProtocolViolation as refused:
        return str(refused)
    if isinstance(ours, InvalidPayload):
        return str(ours.error)
    for attribute in ("request", "topic", "procedure", "error", "subscription", "registration", "realm", "reason"):
        assert getattr(ours, attribute, None) == getattr(theirs, attribute, None)
    if hasattr(ours, "payload") and not theirs.payload:
        assert (ours.payload.args(), ours.payload.kwargs()) == (theirs.args or [], theirs.kwargs or {})
    return None


def known(sentence: str | None) -> str | None:
    """Return the listed difference that this error message belongs to."""
    if sentence is None:
        return None
    return next((difference for difference in DIFFERENCES if re.search(difference, sentence)), f"unknown: {sentence}")


@pytest.mark.slow
def test_each_shape_that_autobahn_accepts_is_accepted_or_listed() -> None:
    met = {known(judge(family, shape)) for name in MESSAGES for shape in shapes(name) for family in FAMILIES}
    assert met == {None, *DIFFERENCES}


@st.composite
def odd_messages(draw: st.DrawFn) -> list[Any]:
    """Generate messages with several changes at once."""
    name = draw(st.sampled_from(sorted(MESSAGES)))
    values = st.sampled_from(VALUES)
    message = with_options(MESSAGES[name], draw(st.dictionaries(st.sampled_from(OPTIONS[name]), values, max_size=2)))
    for at in draw(st.sets(st.integers(1, len(message) - 1), max_size=3)):
        message[at] = draw(values)
    return [*message[: draw(st.integers(1, len(message)))], *draw(st.lists(values, max_size=2))]


@pytest.mark.slow
@settings(max_examples=500)
@given(family=st.sampled_from(FAMILIES), message=odd_messages())
def test_shapes_with_several_changes_are_accepted_or_listed(family: Family, message: list[Any]) -> None:
    assert known(judge(family, message)) in {None, *DIFFERENCES}


@pytest.mark.parametrize(
    ("family", "data", "read"),
    [
        (Family.JSON, b'[16, 1, {}, "t", null, []]', [[]]),
        (Family.JSON, b'[16, 1, {}, "t",\n  null , {"a": 1} ]', [[], {"a": 1}]),
        (Family.JSON, b'[16, 1, {}, "t",\n  null , {"a": "\\ud83d"} ]', [[], {"a": "\ufffd"}]),
        (Family.CBOR, b"\x85\x10\x01\xa0\x61t\xd9\xd9\xf7\xf6", [[]]),  # null with the tag "self-described"
        (Family.CBOR, b"\x86\x10\x01\xa0\x61t\x81\x01\xd9\xd9\xf7\xf6", [[1]]),
        (Family.CBOR, b"\x86\x10\x01\xa0\x61t\xd9\xd9\xf7\xf6\x80", [[]]),
    ],
)
def test_null_arguments_may_have_spaces_or_a_tag(family: Family, data: bytes, read: list[Any]) -> None:
    assert WIRE[family].parse(data).payload.elements() == read


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("name", ["ERROR", "PUBLISH", "CALL", "YIELD"])
def test_null_arguments_count_as_absent_and_are_not_forwarded(family: Family, name: str) -> None:
    *head, args, kwargs = MESSAGES[name]
    for written, read in [
        ([None, kwargs], [[], kwargs]),
        ([None], [[]]),
        ([None, None], [[]]),
        ([args, None], [args]),
    ]:
        assert WIRE.parse(family, [*head, *written]).payload.elements() == read


@pytest.mark.parametrize("family", FAMILIES)
def test_null_in_the_place_of_a_map_is_an_empty_one(family: Family) -> None:
    for message in ([16, 7, None, "a.topic"], [48, 7, None, "a.b"], [70, 7, None], [34, 7, 8, None], [49, 7, None]):
        assert not getattr(WIRE.parse(family, message), "options", None)
    assert WIRE.parse(family, [5, "signature", None]).extra == {}
    assert WIRE.parse(family, [6, None, "a.reason"]).reason == "a.reason"


@pytest.mark.parametrize("family", FAMILIES)
def test_an_abort_may_have_arguments(family: Family) -> None:
    for payload in ([["why"]], [["why"], {"code": 7}], [None, {"code": 7}]):
        assert WIRE.parse(family, [3, {"message": "no"}, "a.reason", *payload]).message == "no"
    for wrong in (["why"], [[], [1]], [[], {}, 1]):
        with pytest.raises(ProtocolViolation, match="ABORT cannot be read"):
            WIRE.parse(family, [3, {}, "a.reason", *wrong])
