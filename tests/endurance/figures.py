"""Turn the records of a row into a report for each case, and compare the figures with their goals."""

from __future__ import annotations

import re
import statistics
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from tests.chaos.results import Figure, Report
from tests.endurance.records import Run
from tests.endurance.scenario import AtLeast, Goals, Row
from tests.endurance.verdict import Verdict
from tests.endurance.watches.crowd import RANDOM_CLIENTS


def reports(name: str, row: Row, seed: int, run: Run, verdict: Verdict) -> list[Report]:
    """A violation belongs to the whole run, unless a case with figures has recorded it."""
    measured: dict[str, dict[tuple[str, str, str], list[float]]] = defaultdict(lambda: defaultdict(list))
    for record in run.all("measured"):
        how, unit, values = record.detail
        measured[record.sender][record.uri, how, unit] += values
    broken: dict[str, list[str]] = defaultdict(list)
    for each in sorted(verdict.violations):
        who, _, text = each.text.partition(": ")
        case, text = (who, text) if who in measured else ("", f"{each.kind}: {each.text}")
        broken[case].append(text)
    goals = {step.case: step.goals for step in row.steps if step.goals}
    found = []
    for case in dict.fromkeys([*measured, *broken, *goals] or [""]):
        figures = [figure for key, values in measured[case].items() for figure in _summary(*key, values)]
        own = goals.get(case, {} if case == RANDOM_CLIENTS or not figures else row.goals)
        title = row.title.format(case, seed=seed).strip(", ")
        found.append(Report(name, title, list(_with_goals(figures, own)), broken[case]))
    return found


def _summary(name: str, how: str, unit: str, values: list[float]) -> list[Figure]:
    if how == "times":
        summaries = {"median": statistics.median, "worst": max} if values else {}
        return [Figure(f"{name}, {what} of {len(values)}", each(values), "s") for what, each in summaries.items()]
    value = {"total": sum, "none": sum, "most": max, "least": min}[how](values)
    return [Figure(name, value, unit, 0 if how == "none" else None)]


def _with_goals(figures: list[Figure], goals: Goals) -> Iterator[Figure]:
    """A goal without a figure counts as missed."""
    for figure in figures:
        goal = next((goal for start, goal in goals.items() if re.match(start, figure.name)), figure.goal)
        yield replace(figure, goal=goal, least=isinstance(goal, AtLeast))
    for start in goals:
        if not any(re.match(start, figure.name) for figure in figures):
            yield Figure(f"goals without a figure: {start}", 1, goal=0)
