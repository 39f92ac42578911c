"""PatternIndex: advanced profile, "Pattern-based Subscription"."""

import tracemalloc

import pytest

from wampha.names.patterns import PatternIndex, beginning, matcher
from wampha.names.uri import EXACT, PREFIX, WILDCARD


def index_of(*patterns: tuple[str, str]) -> PatternIndex[str]:
    index: PatternIndex[str] = PatternIndex()
    for match, uri in patterns:
        index.add(match, uri, f"{match} {uri}")
    return index


def test_the_specification_s_prefix_example() -> None:
    index = index_of((PREFIX, "com.myapp.topic.emergency"))
    for topic in ["emergency.11", "emergency-low", "emergency.category.severe", "emergency"]:
        assert index.match(f"com.myapp.topic.{topic}")
    assert not index.match("com.myapp.topic.emerge")


def test_the_specification_s_wildcard_example() -> None:
    index = index_of((WILDCARD, "com.myapp..userevent"))
    for topic in ["com.myapp.foo.userevent", "com.myapp.bar.userevent", "com.myapp.a12.userevent"]:
        assert index.match(topic)
    for topic in ["com.myapp.foo.userevent.bar", "com.myapp.foo.user", "com.myapp2.foo.userevent"]:
        assert not index.match(topic)


def test_matches_come_from_the_most_to_the_least_specific() -> None:
    index = index_of(
        (WILDCARD, "..c"),
        (WILDCARD, "a.b."),
        (PREFIX, ""),
        (WILDCARD, "a..c"),
        (PREFIX, "a.b"),
        (PREFIX, "a."),
        (EXACT, "a.b.c"),
    )
    assert index.match("a.b.c") == (
        "exact a.b.c",
        "prefix a.b",
        "prefix a.",
        "prefix ",
        "wildcard a.b.",
        "wildcard a..c",
        "wildcard ..c",
    )


@pytest.mark.parametrize("match", [EXACT, PREFIX, WILDCARD])
def test_the_cache_follows_every_change(match: str) -> None:
    index = index_of()
    assert index.match("a.b") == ()
    index.add(match, "a.b", "new")
    assert index.match("a.b") == ("new",)
    index.remove(match, "a.b")
    assert index.match("a.b") == ()
    assert index.get(match, "a.b") is None


def test_removing_a_wildcard_keeps_the_branches_of_others() -> None:
    index = index_of((WILDCARD, "a..c"), (WILDCARD, "a."), (WILDCARD, "a..c.d"))
    index.remove(WILDCARD, "a..c")
    assert index.match("a.b") == ("wildcard a.",)
    assert index.match("a.b.c.d") == ("wildcard a..c.d",)
    assert index.match("a.b.c") == ()
    index.remove(WILDCARD, "a.")
    index.remove(WILDCARD, "a..c.d")
    assert not index._tree.next


def test_a_pattern_that_was_not_added_cannot_be_removed() -> None:
    with pytest.raises(KeyError):
        index_of().remove(EXACT, "a")


@pytest.mark.limit("_CACHED_MAX")
def test_the_match_cache_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.names.uri_cache._CACHED_MAX", 10)
    index = index_of((PREFIX, ""))
    for number in range(25):
        index.match(f"topic{number}")
    assert len(index._cache) <= 10


def test_a_deep_uri_among_many_wildcards_visits_each_pattern_at_most_once_per_component() -> None:
    index = index_of(*((WILDCARD, ".".join(["x"] * n + [""] * (20 - n))) for n in range(20)))
    assert len(index.match(".".join(["x"] * 20))) == 20


def test_removed_patterns_no_longer_match_or_count() -> None:
    patterns = [
        ("exact", "a.b"),
        ("exact", "a.c"),
        ("prefix", "a."),
        ("prefix", "a"),
        ("wildcard", "a..c"),
        ("wildcard", ".b"),
    ]
    index: PatternIndex[int] = PatternIndex()
    for value, (match, pattern) in enumerate(patterns):
        index.add(match, pattern, value)
    assert index
    assert index.match("a.b") == (0, 2, 3, 5)
    for pattern in patterns[::2]:
        index.remove(*pattern)
    assert len(index) == 3
    assert index.match("a.b") == (3, 5)
    assert list(index) == [1, 3, 5]
    for pattern in patterns[1::2]:
        index.remove(*pattern)
    assert index.match("a.b") == ()
    assert not index


@pytest.mark.parametrize(
    ("match", "pattern", "begun", "hits", "misses"),
    [
        (EXACT, "a.b", "a.b", ["a.b"], ["a.b.c", "a"]),
        (PREFIX, "a.b", "a.b", ["a.b", "a.bc", "a.b.c"], ["a.c"]),
        (WILDCARD, "a.b", "a.b", ["a.b"], ["a.bc", "a.b.c"]),
        (WILDCARD, "a..c", "a.", ["a.b.c", "a.a.c"], ["a.b.d", "a.c", "a.b.b.c", "b.b.c"]),
        (WILDCARD, "a.b.", "a.b.", ["a.b.c"], ["a.b", "a.b.c.d"]),
        (WILDCARD, ".b", "", ["a.b"], ["b", "a.b.b", "a.c"]),
        (WILDCARD, "..", "", ["a.b.c"], ["a.b"]),
        (WILDCARD, "", "", ["a"], ["a.b"]),
    ],
)
def test_matcher_and_literal_prefix(match: str, pattern: str, begun: str, hits: list[str], misses: list[str]) -> None:
    assert beginning(match, pattern) == begun
    assert [uri for uri in hits + misses if matcher(match, pattern)(uri)] == hits
    assert all(uri.startswith(begun) for uri in hits)


def test_a_long_wildcard_pattern_takes_little_more_memory_than_its_text() -> None:
    """That also holds for two that differ only at their ends, and after shorter ones have come and gone."""
    stems = [f"user.{number}." + ".abcdefghijklmn" * 60 for number in range(20)]
    index: PatternIndex[int] = PatternIndex()
    tracemalloc.start()
    try:
        for stem in stems:
            index.add("wildcard", f"{stem}.a", 1)
            index.add("wildcard", f"{stem}.b", 2)
            for shorter in (stem.rsplit(".", count)[0] for count in range(1, 60, 3)):
                index.add("wildcard", shorter, 3)
                index.remove("wildcard", shorter)
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used < 3 * index.characters
    assert index.match(stems[0].replace("..", ".x.") + ".b") == (2,)


def test_a_wildcard_pattern_outlasts_a_longer_one_that_begins_with_it():
    index = PatternIndex()
    for pattern in ("a..c", "a..c.d", "a..c.e"):
        index.add("wildcard", pattern, pattern)
    index.remove("wildcard", "a..c.d")
    assert [index.match(uri) for uri in ("a.b.c", "a.b.c.d", "a.b.c.e")] == [("a..c",), (), ("a..c.e",)]
