"""Scenario results match the measurements, and state their caveats."""

from __future__ import annotations

import asyncio
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.errors import BenchError
from bench.load import Reading
from bench.scenarios import behind, high_load, model, page
from bench.scenarios.results import Figure, Recorder, Results, read
from bench.scenarios.setup import each, part
from bench.scenarios.visitors import Kept, Pair, Tries

QUIET = {"cores": 2, "processor": "p", "memory_gib": 24, "system": "s", "kernel": "k", "python": "3", "commit": "c"}


def results(**changes: Any) -> Results:
    measured = Results(
        "ram", "full", 1, complete=True, machine=QUIET, load_average=[0.1, 2.0], versions={"wampha": "1"}
    )
    measured.figures = [
        Figure("wampha", "a session", "KiB", [3.0, 5.0, 4.0]),
        Figure("crossbar", "a session", "KiB", [20]),
    ]
    return replace(measured, **changes)


# ---- the page


def test_a_row_has_the_median_and_the_range_of_each_router() -> None:
    assert page.table(results()).splitlines()[-1] == "| a session, KiB | 4 (3-5) | 20 |"


def test_each_footnote_has_a_number_and_follows_its_table() -> None:
    figures = [Figure("wampha", "rate", "/s", [1], note="lower bound"), Figure("model", "size", "", [2], note="guess")]
    parts = page.table(results(figures=figures)).split("\n\n")
    last_lines = [part.splitlines()[-1] for part in parts]
    assert last_lines == ["| rate, /s | 1 [1] |", "[1] lower bound", "| size | 2 [2] |", "[2] guess"]


@pytest.mark.parametrize(
    ("changes", "sentence"),
    [
        ({"form": "short"}, "only shows that the measurement works"),
        ({"complete": False}, "the run was interrupted"),
        ({"load_average": [7.5, 1.0]}, "load average was 7.5 at the start"),
        ({"others": [0.0, 1.3]}, "other work used 1.3 of 2 cores"),
        ({"problems": ["crossbar: it has ended\nits log"]}, "**Failed:** crossbar: it has ended"),
        ({"absent": {"mosquitto": "not at hand"}}, "No figures for mosquitto: not at hand"),
    ],
)
def test_the_page_says_what_forbids_to_trust_a_figure(changes: dict[str, Any], sentence: str) -> None:
    assert sentence in page.page({"ram": results(**changes)})
    assert sentence not in page.page({"ram": results()})


def test_what_the_run_itself_does_is_no_other_work() -> None:
    assert "Busy machine" not in page.page({"ram": results(load_average=[7.5, 1.0], others=[0.1, 0.0])})


def compared(what: str, unit: str, ours: list[float], theirs: list[float]) -> str:
    figures = [Figure("wampha", what, unit, ours), Figure("crossbar", what, unit, theirs)]
    return behind.told(results(figures=figures))


def test_the_page_says_where_a_peer_is_better_and_by_how_much() -> None:
    assert "* Crossbar.io: a session (2)" in compared("a session", "KiB", [4.0], [2.0])
    assert "* Crossbar.io: delivered (5.1)" in compared("delivered", "/s", [1000, 900, 1100], [5123])
    assert "* Crossbar.io: events lost (3 instead of none)" in compared("events lost", "", [3], [0])


@pytest.mark.parametrize(
    "figures",
    [
        ("a session", "KiB", [2.0], [4.0]),
        ("delivered", "/s", [5000], [1000]),
        ("delivered", "/s", [1000, 3000, 1100], [2000, 2100, 2200]),  # the runs overlap
        ("a session", "KiB", [1.05], [1.0]),
        ("tries", "", [10], [20]),
    ],
)
def test_wampha_is_not_behind_where_it_is_better_or_nobody_can_tell(figures: tuple[Any, ...]) -> None:
    assert compared(*figures) == ""


def test_nodes_are_compared_with_as_many_nodes() -> None:
    figures = [
        Figure("wampha, 3 nodes", "events lost", "", [5]),
        Figure("wampha, 1 node", "events lost", "", [0]),
        Figure("crossbar, 1 node", "events lost", "", [0]),
    ]
    assert behind.told(results(figures=figures)) == ""
    assert "events lost (5 instead" in behind.told(results(figures=[figures[0], figures[2]]))


def test_what_wampha_is_behind_in_is_explained_by_its_profile() -> None:
    profile = {"a call": {"dealer": 0.6, "transport": 0.39, "other": 0.01}}
    figures = [Figure("wampha", "calls", "/s", [1]), Figure("nats-server", "calls", "/s", [9])]
    told = behind.told(results(figures=figures, series={behind.PROFILE: profile}))
    assert "| a call | dealer 60 %, transport 39 % |" in told


def test_what_is_not_all_does_not_look_like_it() -> None:
    shares = [Figure("wampha", "served", "%", [share]) for share in (100.0, 99.99952, 99.1)]
    assert list(map(str, shares)) == ["100.00", "99.99", "99.10"]


def test_a_scenario_without_results_has_no_figure() -> None:
    assert "no results yet: `make scenarios ONLY=availability`." in page.page({"ram": results()})


# ---- partial results


def test_an_interrupted_run_keeps_its_figures_and_spoils_no_earlier_ones(tmp_path: Path) -> None:
    whole, unfinished = tmp_path / "ram.json", tmp_path / "unfinished" / "ram.json"
    with Recorder("ram", "full", 1, whole, unfinished) as record:
        record.add("wampha", "a session", "KiB", 4.0)
    with pytest.raises(KeyboardInterrupt), Recorder("ram", "full", 2, whole, unfinished) as record:
        record.add("wampha", "a session", "KiB", 99.0)
        raise KeyboardInterrupt
    assert (read(whole).complete, read(whole).figures[0].middle) == (True, 4.0)
    assert (read(unfinished).complete, read(unfinished).figures[0].middle) == (False, 99.0)


def test_a_killed_run_leaves_the_figures_that_it_had(tmp_path: Path) -> None:
    record = Recorder("ram", "full", 1, tmp_path / "ram.json", tmp_path / "unfinished.json")
    record.add("wampha", "a session", "KiB", 4.0)
    assert read(tmp_path / "unfinished.json").figures[0].middle == 4.0


def test_a_part_that_fails_in_a_way_that_nobody_expected_leaves_the_others_their_figures(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    record = Recorder("ram", "full", 1, tmp_path / "a", tmp_path / "b")
    with part(record, "wampha's image"):
        subprocess.run(["false"], check=True)
    assert record.results.problems[0].startswith("wampha's image: Command '['false']'")
    assert "Traceback" in capfd.readouterr().err


def test_a_router_that_fails_leaves_the_others_their_figures(tmp_path: Path) -> None:
    def work(router: Any) -> None:
        if router.name == "crossbar":
            raise BenchError("it has ended")
        record.add(router.name, "a session", "KiB", 4.0)

    routers: Any = [type("Named", (), {"name": name}) for name in ("crossbar", "wampha")]
    with Recorder("ram", "full", 1, tmp_path / "a", tmp_path / "b") as record:
        each(record, routers, work)
    assert record.results.problems == ["crossbar: it has ended"]
    assert record.results.routers() == ["wampha"]


def test_a_run_in_which_the_load_source_was_late_gives_no_figure() -> None:
    late = Reading(1000, 1.0, [0.1], [1], [1], 0.1, "", 2, 0, 0, 0, 0, "", latency_ms=(1.0, 30.0, 40.0), late_ms=25.0)
    setup: Any = type("Setup", (), {"short": False, "drive": lambda *_: late})()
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


# ---- the model


def test_the_model_finds_the_line_and_tells_its_error() -> None:
    costs = {1: 30.0, 3: 50.0, 5: 70.0, 7: 90.0}
    assert model.line_through(costs).at(50) == pytest.approx(520.0)
    assert model.error_at_the_end(costs) == pytest.approx(0.0)
    assert model.error_at_the_end({**costs, 7: 100.0}) == pytest.approx(-0.1)


def test_a_node_of_the_model_holds_its_sessions_and_all_subscriptions() -> None:
    parameters = model.Parameters(70.0, 4.0, 1.0, 0.5, model.Line(0.0, 10.0))
    held_kib = 20_000 * 5.0 + 980_000 * 0.5
    assert model.node_memory_gb(parameters, 50, 1_000_000) == pytest.approx((70e6 + held_kib * 1024) / 1e9)
    assert model.back_after_s(parameters, 50, 1_000_000) == pytest.approx(20_000 * 500e-6)
