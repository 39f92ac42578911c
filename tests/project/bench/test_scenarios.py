"""Scenario results match the measurements, and state their caveats."""

from __future__ import annotations

import asyncio
import subprocess
from dataclasses import replace
from typing import Any

import pytest

from bench.rig import load
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.load import Reading
from bench.rig.routers import Wampha
from bench.scenarios import high_load
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, each, part
from bench.scenarios.visitors import Kept, Pair, Tries


def test_a_peers_figure_joins_that_of_as_many_nodes_whichever_comes_first() -> None:
    record = Recorder(Report())
    record.add("wampha, 3 nodes", "lost", [5])
    record.add("crossbar, 1 node", "lost", [2])
    record.add("wampha, 1 node", "lost", [0, 1, 4])
    three, one = record.report.figures
    assert (three.value, three.peers) == (5, [])
    assert (one.value, one.range, [(peer.name, peer.value) for peer in one.peers]) == (1, (0, 4), [("Crossbar.io", 2)])


def test_a_part_that_fails_in_a_way_that_nobody_expected_leaves_the_others_their_figures(
    capfd: pytest.CaptureFixture[str],
) -> None:
    record = Recorder(Report())
    with part(record, "wampha's image"):
        subprocess.run(["false"], check=True)
    assert record.report.faults[0].startswith("wampha's image: Command ")
    assert "['false']" in record.report.faults[0]
    assert "Traceback" in capfd.readouterr().err


def test_a_router_that_fails_leaves_the_others_their_figures() -> None:
    def work(router: Any) -> None:
        if router.name == "crossbar":
            raise BenchError("it has ended")
        record.add(router.name, "a session, KiB", [4.0])

    routers: Any = [type("Named", (), {"name": name}) for name in ("crossbar", "wampha")]
    each(record := Recorder(Report()), routers, work)
    assert record.report.faults == ["crossbar: it has ended"]
    assert [(figure.value, figure.peers) for figure in record.report.figures] == [(4, [])]


def test_a_run_in_which_the_load_source_was_late_gives_no_figure(monkeypatch: pytest.MonkeyPatch) -> None:
    late = Reading(1000, 1.0, [0.1], [1], [1], 0.1, "", 2, 0, 0, 0, 0, "", latency_ms=(1.0, 30.0, 40.0), late_ms=25.0)
    monkeypatch.setattr(load, "drive", lambda *_: late)
    setup = Setup(False, Wampha(), [])
    assert high_load._step(setup, None, high_load.COURSES[0], 1000) is None  # type: ignore[arg-type]
    late = replace(late, late_ms=0.5)
    assert high_load._step(setup, None, high_load.COURSES[0], 1000) is late  # type: ignore[arg-type]


# ---- short-lived and long-lived sessions


def test_a_try_that_was_served_late_counts_by_the_limit() -> None:
    tries = Tries([(0.1, "call", 0.2), (0.2, "call", 1.5), (0.3, "call", None), (1.1, "publish", 0.1)])
    assert (tries.share(1.0), tries.share(5.0)) == (50.0, 75.0)
    assert tries.by_second(0.0, 1.0) == [33.3, 100.0]


def judged(heard: list[int], published: int, *, gaps: list[int] | None = None, stays: bool = True) -> Kept:
    pair, kept = Pair("topic", ("a", "b")), Kept()
    pair._heard.extend(heard)
    pair._gaps.extend(gaps or [])
    pair._published.extend([0.0] * published)
    pair._acknowledged.update(range(published))

    async def judge() -> None:
        session: Any = type("Session", (), {"ended": asyncio.get_running_loop().create_future()})
        if not stays:
            session.ended.set_result(1.0)
        pair._sessions.append(session)
        pair.judge(kept)

    asyncio.run(judge())
    return kept


@pytest.mark.parametrize(
    ("kept", "expected"),
    [
        (judged([0, 1, 2, 3], 4), (0, 0, 0, 0)),
        (judged([0, 1, 3], 4), (1, 0, 0, 0)),
        (judged([0, 1], 4), (2, 0, 0, 0)),
        (judged([0, 1], 4, stays=False), (0, 0, 0, 0)),  # messages in flight are lost with the session
        (judged([0, 3], 4, stays=False), (2, 0, 0, 0)),
        (judged([0, 3], 4, gaps=[1]), (0, 2, 0, 0)),
        (judged([0, 2, 4], 5, gaps=[2]), (1, 1, 0, 0)),  # a gap excuses only losses at its position
        (judged([0, 1, 1, 2], 3), (0, 0, 1, 0)),
        (judged([0, 2, 1, 3], 4), (0, 0, 0, 1)),
    ],
)
def test_what_was_lost_doubled_or_swapped_is_counted(kept: Kept, expected: tuple[int, int, int, int]) -> None:
    assert (kept.lost, kept.announced, kept.doubled, kept.swapped) == expected
