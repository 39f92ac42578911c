"""Converted permissions give the answers that Crossbar gives to the same ones."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from pydantic import ValidationError

from tests.model.rights import UNIVERSE, fits
from wampha.config.crossbar.permissions import Converted, convert_permissions
from wampha.config.crossbar.realms import ACTIONS
from wampha.config.realms import Permission as Stated
from wampha.config.rules import permission_of
from wampha.config.section import parse_stars
from wampha.errors import NotAuthorized
from wampha.routing.rules.permissions import Permissions

ALL: Final = dict.fromkeys(ACTIONS, True)
EVERYTHING: Final = {"uri": "*", "allow": ALL}
META: Final = {"uri": "wamp.*", "allow": ALL}


def crossbar(stated: Sequence[Mapping[str, Any]], uri: str) -> frozenset[str]:
    """Return the actions that Crossbar allows on a URI, by checking each permission."""
    best: tuple[int, Mapping[str, Any]] | None = None
    wild: tuple[int, Mapping[str, Any]] | None = None
    for each in stated:  # of equally long texts the later one counts
        begun, gap, _ = each["uri"].partition("..")
        if not uri.startswith(begun):
            continue
        if gap and (wild is None or len(begun) >= wild[0]):
            wild = len(begun), each
        if not gap and (best is None or len(begun) >= best[0]):
            best = len(begun), each
    found = best[1] if best else None
    if found and found["match"] != "prefix" and found["uri"] != uri:
        found = None
    if (found is None or found["match"] != "exact") and wild and fits("wildcard", wild[1]["uri"], uri):
        found = wild[1]
    return frozenset(action for action in ACTIONS if found and found["allow"].get(action))


def here(converted: Converted) -> Permissions:
    return Permissions(
        (permission_of(Stated.model_validate(each)) for each in converted.permissions), filtered=converted.filtered
    )


def allowed(permissions: Permissions, uri: str) -> frozenset[str]:
    return frozenset(action for action in ACTIONS if permissions.judge(action, "exact", uri)[0])


text = st.sampled_from(["a", "b", "ab", "a.", "a.b", "a.a", "a.ab", "a.b.", "a.b.a", "b.a", ""])
allow = st.sampled_from([{}, {"call": True}, {"call": True, "subscribe": True}, ALL])
plain = st.builds(
    lambda match, uri, allow: {
        "match": match if uri and not uri.endswith(".") else "prefix",
        "uri": uri,
        "allow": allow,
    },
    st.sampled_from(["exact", "prefix"]),
    text,
    allow,
)
wildcard = st.builds(
    lambda uri, allow: {"match": "wildcard", "uri": uri, "allow": allow},
    st.sampled_from(["a..b", "a..", "a.b..", "ab..a", "b..", "a..b.a", "..a", ".a"]),
    allow,
)


@pytest.mark.slow
@settings(max_examples=60)
@example([{"match": "prefix", "uri": "", "allow": ALL}, {"match": "exact", "uri": "a", "allow": {"call": True}}])
@example([{"match": "exact", "uri": "a", "allow": ALL}, {"match": "prefix", "uri": "a", "allow": {}}])
@given(st.lists(plain, max_size=6))
def test_each_uri_gets_the_same_decision_as_in_crossbar(stated: list[dict[str, Any]]) -> None:
    permissions = here(convert_permissions(stated))
    for uri in UNIVERSE:
        assert allowed(permissions, uri) == crossbar(stated, uri), uri


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(plain | wildcard, max_size=5))
def test_wildcards_decide_as_in_crossbar_or_get_a_note(stated: list[dict[str, Any]]) -> None:
    converted = convert_permissions(stated)
    if not any("work differently" in sentence for sentence in converted.differences):
        permissions = here(converted)
        for uri in UNIVERSE:
            assert allowed(permissions, uri) == crossbar(stated, uri), uri


def test_a_role_that_may_call_everything_may_use_the_whole_meta_api() -> None:
    for stated, more in (
        ([EVERYTHING], [META]),
        ([{"uri": "wamp", "match": "prefix", "allow": ALL}], [{"uri": "wamp.", "match": "prefix", "allow": ALL}]),
        ([META], []),
        ([EVERYTHING, {"uri": "wamp.*", "allow": {}}], []),
        ([{"uri": "com.*", "allow": ALL}], []),
        ([{"uri": "*", "allow": {"subscribe": True}}], []),
    ):
        converted = convert_permissions(stated)
        assert converted.permissions == [*stated, *more]
        if more:
            here(converted).require_explicit("call", "wamp.session.kill")
        else:
            with_meta = stated[-1]["uri"] == "wamp.*" and stated[-1]["allow"]
            assert _may_kill(here(converted)) is bool(with_meta)


def _may_kill(permissions: Permissions) -> bool:
    try:
        permissions.require_explicit("call", "wamp.session.kill")
    except NotAuthorized:
        return False
    return True


def test_a_pattern_that_crossbar_lets_a_role_subscribe_to_is_filtered() -> None:
    converted = convert_permissions([EVERYTHING, {"uri": "com.secret", "allow": {"register": True}}])
    assert converted.filtered
    here(converted).require_pattern("subscribe", "prefix", "com.")
    assert not convert_permissions([EVERYTHING]).filtered
    assert not convert_permissions([{"uri": "com.*", "allow": ALL}, {"uri": "org.x"}]).filtered


def test_a_generated_deny_rule_follows_the_style_of_its_permission() -> None:
    assert convert_permissions([EVERYTHING, {"uri": "com.a", "allow": {"call": True}}]).permissions == [
        EVERYTHING,
        {"uri": "com.a", "allow": {"call": True}},
        {"uri": "com.a*", "allow": {}},
        META,
    ]
    given_match = {"uri": "com.a", "match": "exact", "allow": {}}
    assert {"uri": "com.a", "match": "prefix", "allow": {}} in convert_permissions(
        [EVERYTHING, given_match]
    ).permissions


@pytest.mark.parametrize(
    ("stated", "words"),
    [
        (
            [{"uri": "com.secret.*", "allow": {}}, {"uri": "com.*.read", "allow": ALL}],
            "for example with com.secret.read, refused here: call, publish, register, subscribe",
        ),
        ([EVERYTHING, {"uri": "com.a", "allow": {}}], 'cannot register a pattern that also matches "com.a"'),
    ],
)
def test_a_different_decision_is_reported_with_an_example(stated: list[dict[str, Any]], words: str) -> None:
    assert any(words in sentence for sentence in convert_permissions(stated).differences), convert_permissions(
        stated
    ).differences


@pytest.mark.parametrize("match", ["exact", "prefix", "wildcard", None])
def test_every_combination_of_uri_and_match_is_converted(match: str | None) -> None:
    samples = ("a", "ab", "a.b", "a.x.b", "b.a")
    for uri in ("", "*", "a", "a b", "a..b", "a.*", "a.*.b", ".a", "a.", "#"):
        converted = convert_permissions([{"uri": uri, "allow": ALL, **({"match": match} if match else {})}])
        if uri in ("a b", "#"):  # the check of the converted file removes them
            with pytest.raises(ValidationError):
                here(converted)
            continue
        policy, text = (match, uri) if match else parse_stars(uri)
        expected = [crossbar([{"uri": text, "match": policy, "allow": ALL}], each) for each in samples]
        assert [allowed(here(converted), each) for each in samples] == expected, uri
