"""The background sessions stay throughout the measurement, and the load does not touch them."""

from __future__ import annotations

from bench.crowded import PATTERNS, TOPICS, subscriptions
from wampha.names.patterns import PatternIndex


def test_nothing_of_the_crowd_matches_what_the_load_publishes() -> None:
    index: PatternIndex[str] = PatternIndex()
    for match, topic in subscriptions():
        index.add(match, topic, topic)
    assert len(index) == TOPICS + PATTERNS
    assert index.match("bench.run1") == ()
    assert index.match("com.example.thing7.changed") == ("com..thing7.changed",)
