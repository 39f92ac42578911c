"""A day of figures, dead nodes and problems, and the file that stores it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from wampha.observe.status import timeline as module
from wampha.observe.status.history_file import HistoryFile
from wampha.observe.status.timeline import DAY_MS, PastProblem, ProblemState, Sample, Timeline


def sample(at_ms: int) -> Sample:
    return Sample(at_ms, 1, 0, 0.5, (1, 2, 3))


def record(timeline: Timeline, now_ms: int, *states: tuple[Any, ...]) -> bool:
    return timeline.set_problems([ProblemState(*each) for each in states], now_ms)


def periods(timeline: Timeline) -> list[tuple[str, int, int | None]]:
    return [(each.text, each.start_ms, None if each.ongoing else each.end_ms) for each in timeline.problems]


def test_old_samples_are_thinned_and_end_after_a_day() -> None:
    timeline, now = Timeline(), 3 * DAY_MS
    timeline.node("a").seen_ms = now
    timeline.node("a").samples = [sample(at) for at in range(DAY_MS, now + 60_000, 10_000)]
    timeline.trim(now)
    times = [each.at_ms for each in timeline.nodes["a"].samples]
    assert (times[0], times[-1], len(times)) == (2 * DAY_MS, now, 61 + 50 + 276)
    assert times[-61:] == list(range(now - 600_000, now + 1, 10_000))


def test_a_dead_node_stays_for_a_day() -> None:
    timeline = Timeline()
    timeline.node("a").seen_ms, timeline.node("a").died_ms = 1000, 2000
    timeline.trim(DAY_MS + 1999)
    assert timeline.nodes["a"].dead
    timeline.trim(DAY_MS + 2000)
    assert not timeline.nodes


def test_a_problem_keeps_its_start_while_its_text_changes() -> None:
    timeline = Timeline()
    assert record(timeline, 10, ("lag", "lags by 1"), ("link", "no link"))
    assert not record(timeline, 20, ("lag", "lags by 2"), ("link", "no link"))
    assert record(timeline, 30, ("link", "no link"))
    assert record(timeline, 40, ("lag", "lags by 3"), ("link", "no link"))
    assert periods(timeline) == [("lags by 2", 10, 30), ("no link", 10, None), ("lags by 3", 40, None)]


def test_a_problem_keeps_its_gravest_text_also_when_it_is_merged() -> None:
    ours, theirs = Timeline(), Timeline()
    for now_ms, (text, gravity) in enumerate([("silent", 1), ("down", 3), ("joining", 0)]):
        record(theirs, now_ms, ("absent", text, gravity))
    record(ours, 0, ("absent", "joining", 0))
    ours.merge(theirs)
    assert periods(ours) == periods(theirs) == [("down", 0, None)]


def test_merging_joins_overlapping_problems_and_can_be_repeated() -> None:
    ours = Timeline(problems=[PastProblem("x", "x", 50, 60, ongoing=True)])
    theirs = Timeline(
        problems=[PastProblem("x", "x", 1, 5), PastProblem("x", "x", 20, 55, True), PastProblem("y", "y", 30, 55, True)]
    )
    for _ in range(2):
        ours.merge(theirs)
        assert periods(ours) == [("x", 1, 5), ("x", 20, None), ("y", 30, 55)]


def test_a_removed_node_does_not_return_with_an_older_history() -> None:
    ours, theirs = Timeline(), Timeline()
    ours.node("d").forgotten_ms = 30_000
    theirs.node("d").died_ms, theirs.node("d").samples = 20_000, [sample(10_000)]
    ours.merge(theirs)
    ours.trim(40_000)
    assert not ours.nodes["d"].dead and not ours.nodes["d"].samples


@pytest.mark.limit("PROBLEMS_MAX", "NODES_MAX")
def test_the_numbers_of_nodes_and_problems_are_limited() -> None:
    timeline = Timeline()
    for number in range(1, 1001):
        timeline.node(f"n{number}").seen_ms = number
        record(timeline, number, ("lasting", "lasting"), (str(number), "brief"))
    timeline.trim(1000)
    assert len(timeline.nodes) == module.NODES_MAX and "n1000" in timeline.nodes
    assert len(timeline.problems) == module.PROBLEMS_MAX and periods(timeline)[0] == ("lasting", 1, None)


def test_a_flood_of_one_kind_pushes_no_other_problem_out_of_the_history() -> None:
    timeline = Timeline()
    record(timeline, 1, ("None no_quorum ", "no quorum"))
    for number in range(2, 1001):
        record(timeline, number, (f"a jobs_failed {number}", "advice"))
    timeline.trim(1000)
    assert len(timeline.problems) == module.PROBLEMS_MAX
    assert [each.start_ms for each in timeline.problems[:2]] == [1, 502]


def test_the_file_format_stays_readable(tmp_path: Path) -> None:
    stored = {
        "nodes": {"a": {"samples": [[10, 1, 0, 0.5, [1, 2, 3]]], "seen_ms": 10, "died_ms": 11, "forgotten_ms": 0}},
        "problems": [{"key": "k", "text": "t", "start_ms": 1, "end_ms": 2, "ongoing": False}],
    }
    (tmp_path / "status-history").write_bytes(b"wampha status history 1\n" + msgspec.msgpack.encode(stored))
    timeline = HistoryFile(tmp_path).read()
    assert timeline.nodes["a"].samples == [sample(10)] and timeline.nodes["a"].dead
    assert periods(timeline) == [("t", 1, 2)]


@pytest.mark.parametrize("content", [b"", b"wampha status history 1\n\x82\xa5no", b"wampha status history 2\n\x80"])
def test_an_unreadable_file_gives_an_empty_history(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "status-history").write_bytes(content)
    assert HistoryFile(tmp_path).read() == Timeline()
