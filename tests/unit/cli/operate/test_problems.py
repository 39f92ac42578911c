"""The tables of `wampha problems`."""

from __future__ import annotations

from wampha.cli.operate.problems import _lines

NO_PROBLEMS = "No problems in the last 24 hours."


def test_a_planned_stop_is_listed_apart_from_the_problems() -> None:
    stop = {"start_ms": 1000, "end_ms": None, "message": "b: planned stop"}
    summary, _, head, row = _lines({"problems": [], "planned_stops": [stop], "dead": []})
    assert summary == NO_PROBLEMS
    assert head.endswith("EVENT")
    assert row.endswith("ongoing  b: planned stop")
