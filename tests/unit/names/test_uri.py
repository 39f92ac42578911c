"""URIs: basic profile, "URIs"."""

import re
import sys

import pytest

from wampha.errors import InvalidUri
from wampha.names.uri import _LOOSE, EXACT, PREFIX, WILDCARD, UriRules, check_not_reserved

LOOSE = UriRules(strict=False, bytes_max=100, components_max=5)
STRICT = UriRules(strict=True, bytes_max=100, components_max=5)


@pytest.mark.parametrize("uri", ["a", "com.myapp.topic", "Com.My-App.Tópic", "0.1", "a.b.c.d.e", "_"])
def test_loose_rules_accept(uri: str) -> None:
    LOOSE.check(uri)


@pytest.mark.parametrize(
    "uri",
    ["", ".", "a.", ".a", "a..b", "a b", "a\tb", "a\n", "a.b\n", "a#b", "a\u2003b", "a.b.c.d.e.f", "a" * 101, "é" * 51],
)
def test_loose_rules_refuse_empty_components_whitespace_hashes_and_what_is_too_long(uri: str) -> None:
    with pytest.raises(InvalidUri):
        LOOSE.check(uri)


@pytest.mark.parametrize("uri", ["Com.myapp", "com.my-app", "com.mÿapp", "com.myapp.Ünd"])
def test_strict_rules_refuse_what_loose_ones_accept(uri: str) -> None:
    LOOSE.check(uri)
    with pytest.raises(InvalidUri):
        STRICT.check(uri)


@pytest.mark.parametrize(
    ("rules", "uri", "fault"),
    [
        (LOOSE, "my topic", "it must not contain whitespace or #"),
        (LOOSE, "com..topic", "it has an empty component"),
        (LOOSE, "", "it has an empty component"),
        (STRICT, "com.MyApp", "this realm allows only a-z, 0-9, _ and dots"),
        (STRICT, "com.", "it has an empty component"),
    ],
)
def test_a_refusal_says_what_is_wrong_with_the_uri(rules: UriRules, uri: str, fault: str) -> None:
    with pytest.raises(InvalidUri, match=f"policy 'exact': {fault}[.]$"):
        rules.check(uri)


def test_a_uri_with_a_surrogate_is_refused() -> None:
    with pytest.raises(InvalidUri):
        LOOSE.check("a\ud800")


@pytest.mark.parametrize("rules", [LOOSE, STRICT])
def test_a_wildcard_pattern_may_leave_out_any_component(rules: UriRules) -> None:
    for pattern in ["a..b", ".", "", ".a", "a.", "..", "a"]:
        rules.check_pattern(WILDCARD, pattern)
    with pytest.raises(InvalidUri):
        rules.check_pattern(WILDCARD, "a b")


@pytest.mark.parametrize("rules", [LOOSE, STRICT])
def test_a_prefix_may_be_empty_or_end_in_a_dot_but_has_no_empty_component(rules: UriRules) -> None:
    for pattern in ["", "a", "a.", "a.b."]:
        rules.check_pattern(PREFIX, pattern)
    for pattern in ["a..b", ".", "a..", ".a"]:
        with pytest.raises(InvalidUri):
            rules.check_pattern(PREFIX, pattern)


def test_exact_patterns_follow_the_rules_of_topics() -> None:
    with pytest.raises(InvalidUri):
        LOOSE.check_pattern(EXACT, "a..b")


@pytest.mark.parametrize("uri", ["wamp", "wamp.error.x", "wamp.session.on_join", "wampha", "wampha.link.on_gap"])
def test_names_below_wamp_and_wampha_are_reserved(uri: str) -> None:
    with pytest.raises(InvalidUri):
        check_not_reserved(uri)


def test_names_that_merely_start_with_wamp_are_not_reserved() -> None:
    check_not_reserved("wampham.test")


@pytest.mark.limit("_CACHED_MAX")  # the cache is cleared
@pytest.mark.parametrize(("length", "count_max"), [(100, 50_000), (101, 10_000)])
def test_the_cache_of_valid_uris_is_limited(length: int, count_max: int) -> None:
    rules = UriRules(strict=False, bytes_max=200, components_max=5)
    rules._known.update(dict.fromkeys(map(str, range(count_max - 1))))
    rules.check("a" * length)
    assert len(rules._known) == count_max
    rules.check("b" * length)
    assert len(rules._known) == 1


@pytest.mark.slow
def test_a_loose_uri_may_contain_every_character_except_whitespace_dots_and_hashes() -> None:
    everything = "".join(map(chr, range(sys.maxunicode + 1)))
    assert re.sub(_LOOSE, "", everything) == re.sub(r"[^\s.#]", "", everything)
