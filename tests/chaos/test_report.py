"""The page of figures summarizes the recorded runs, and each fault has a test."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from bench.figures import page
from tests.chaos.matrix import FAULTS
from tests.chaos.measurements import MEASUREMENTS
from tests.chaos.report import matching
from tests.chaos.results import Figure, Report, record, recorded
from tests.support.markers import marked
from tools import programs

pytestmark = pytest.mark.needs_no_hosts


def page_of(file: Path) -> str:
    return page.files([], recorded(file))[page.PAGE]


def test_every_table_row_matches_a_recorded_figure() -> None:
    found = recorded()
    assert set(MEASUREMENTS) <= set(programs.read(Path(__file__).parents[1] / "faults.toml")), "the page names these"
    for command, measurement in MEASUREMENTS.items():
        own = [run for run in found if run["command"] == command]
        assert [line.label for line in measurement.lines if not matching(line, own)] == []
        assert len({line.label for line in measurement.lines}) == len(measurement.lines), "one row would hide another"


def test_the_worst_rate_is_the_lowest_even_if_some_cases_have_no_goal(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    record([Report("weather", "flapping", [Figure("events heard", 99.0, "%")])], file)
    record([Report("weather", "5% loss", [Figure("events heard", 80.0, "%", 30.0, least=True)])], file)
    assert "healthy network: 80 %\n" in page_of(file)


def test_every_fault_of_the_matrix_has_a_test() -> None:
    assert set(marked("fault")) == set(FAULTS) >= {*range(1, 29), 38, 40}


def test_the_last_run_of_a_case_counts(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    for value in (7.0, 3.0):
        record([Report("kills", "leader", [Figure("worst", value, "s", 2.0)])], file)
    record([Report("kills", "follower", [Figure("worst", 1.0, "s", 2.0)])], file)
    found = recorded(file)
    assert [(run["case"], run["figures"][0]["value"]) for run in found] == [("leader", 3.0), ("follower", 1.0)]
    text = page_of(file)
    assert "* worst (leader): 3 s, **misses 2**" in text and ": 7 s" not in text
    assert json.loads(file.read_text().splitlines()[0])["cores"] > 0
    record([Report("weather")], file)
    record([Report("kills", "observer")], file, is_whole=True)
    assert [(run["command"], run["case"]) for run in recorded(file)] == [("weather", ""), ("kills", "observer")]


def test_the_order_of_recording_does_not_change_the_page(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    record([Report("churn", "", [Figure("bytes", 1_800_000, "", 1_000_000)])], file)
    record([Report("kills", "leader", [Figure("events lost", 0)])], file)
    text = page_of(file)
    assert text.index("### Node failover") < text.index("### Memory leaks")
    assert "* bytes: 1,800,000, **misses 1,000,000**" in text


def test_a_new_command_shows_all_its_figures_and_its_violations(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    record([Report("floods", "", [Figure("lost (all)", 4.0)], ["an event was lost"])], file)
    assert "### floods\n\n* lost (all): 4\n" in page_of(file)
    assert "* **Broken promise:** an event was lost" in page_of(file)
