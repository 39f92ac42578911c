"""The check of `Traffic` notices each loss in made-up records, unless a gap or the end of a session explains it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tests.endurance.traffic import Traffic

A, B = SimpleNamespace(name="a"), SimpleNamespace(name="b")


@pytest.mark.parametrize(
    ("seen", "options", "kinds"),
    [
        ("0 1 2", {}, set()),
        ("0 2", {}, {"lost"}),
        ("0 1", {}, {"lost"}),
        ("0 1 1 2", {}, {"doubled"}),
        ("0 2 1", {}, {"reordered"}),
        ("0 a>b 2", {}, set()),
        ("0 c>b 2", {}, {"lost"}),
        ("0 2 a>b", {}, {"lost"}),
        ("0 1 2 receiver", {}, {"disconnected"}),
        ("0 receiver", {"stopping": [B]}, set()),
        ("0 2 receiver", {"dying": [B]}, {"lost"}),
        ("0 sender", {"dying": [A]}, set()),
        ("0 sender", {"stopping": [A]}, {"lost"}),
        ("0 sender", {"stopping": [A], "acknowledged": 1}, set()),
        ("0 2 sender", {"stopping": [A], "acknowledged": 1}, {"lost"}),
        ("0 1 2", {"acknowledged": 2}, {"failed"}),
    ],
)
def test_three_events_from_a_to_b(seen: str, options: dict[str, Any], kinds: set[str]) -> None:
    """`seen` has the numbers that arrive, the announced gaps, and the sessions that end."""
    acknowledged, traffic = (
        options.get("acknowledged", 3),
        Traffic([], stopping=options.get("stopping", ()), dying=options.get("dying", ())),
    )
    for record in (("sender", "up", "a"), ("receiver", "up", "b"), ("receiver", "wants", "topic")):
        traffic.record(*record)
    for number in range(3):
        for what in ("sent", "done") if number < acknowledged else ("sent",):
            traffic.record("sender", what, "topic", "sender", number)
    for word in seen.split():
        if word.isdigit():
            traffic.record("receiver", "got", "topic", "sender", int(word))
        elif ">" in word:
            traffic.record("receiver", "gap", detail=word.split(">"))
        else:
            traffic.record(word, "down")
    assert {each.kind.split()[-1] for each in traffic.check().violations} == kinds
