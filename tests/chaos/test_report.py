"""`RESULTS.md` matches the measurements and names tests that exist."""

from __future__ import annotations

import ast
import json
from pathlib import Path

import pytest

from tests.chaos.matrix import ROWS
from tests.chaos.measurements import MEASUREMENTS
from tests.chaos.report import PAGE, matching, page, runs
from tests.chaos.results import FILE, Figure, Report

pytestmark = pytest.mark.needs_no_hosts
ROOT = Path(__file__).parents[2]
ASKED_FOR = {*range(1, 29), 38, 40}


def test_the_page_matches_the_results() -> None:
    assert PAGE.read_text() == page(runs(FILE.read_text().splitlines())), "run: make reliability"


def test_every_table_row_matches_a_recorded_figure() -> None:
    found = runs(FILE.read_text().splitlines())
    for command, measurement in MEASUREMENTS.items():
        own = [run for run in found if run["command"] == command]
        assert [line.label for line in measurement.lines if not matching(line, own)] == []


def test_the_worst_rate_is_the_lowest_even_if_some_cases_have_no_goal(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    Report("weather", "flapping", [Figure((9,), "events heard", 99.0, "%")]).record(file)
    Report("weather", "5% loss", [Figure((10,), "events heard", 80.0, "%", 30.0, least=True)]).record(file)
    assert "| 80 % |" in page(runs(file.read_text().splitlines()))


def test_every_required_row_appears_once_and_has_a_test() -> None:
    numbers = [row.number for row in ROWS]
    assert len(numbers) == len(set(numbers)) and set(numbers) >= ASKED_FOR
    assert [row.number for row in ROWS if not row.tests and row.number in ASKED_FOR] == []


@pytest.mark.parametrize("test", sorted({test for row in ROWS for test in row.tests}))
def test_every_test_that_is_named_exists(test: str) -> None:
    file, *names = test.split("::")
    tree = ast.parse((ROOT / file).read_text())
    assert names[-1] in {node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}


def test_the_last_run_of_a_case_counts(tmp_path: Path) -> None:
    file = tmp_path / "results.jsonl"
    for value in (7.0, 3.0):
        Report("kills", "leader", [Figure((1,), "worst", value, "s", 2.0)]).record(file)
    Report("kills", "follower", [Figure((2,), "worst", 1.0, "s", 2.0)]).record(file)
    found = runs(file.read_text().splitlines())
    assert [(run["case"], run["figures"][0]["value"]) for run in found] == [("leader", 3.0), ("follower", 1.0)]
    text = page(found)
    assert "| worst (leader) | 3 s (at most 2 s: MISSED) |" in text and "| 7 s" not in text
    assert json.loads(file.read_text().splitlines()[0])["cores"] > 0
