"""Summarize the recorded fault tests for the page of figures."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from bench.figures import results as page
from tests.chaos.measurements import MEASUREMENTS, Line, Measurement
from tests.chaos.results import Figure, Run

_INTRODUCTION: Final = """\
## Failover times and message loss

Real nodes run in network namespaces, with signals, firewall rules and a delaying proxy as faults. Random clients
recorded {operations:,.0f} operations, with {violations} violations of promises P1 to P7, P9 and P10 of
[the protocol](../docs/development/protocol.md).
A figure is the worst case of the latest runs, or their total for a count.
Some runs had smaller sizes: `tests/chaos/results.jsonl` has each run's arguments, figures and goals.
`make chaos` records new ones.
"""


def introduction(runs: Sequence[Run]) -> str:
    """Return the heading and the method that all fault tests share."""
    operations = sum(figure.value for figure in matching(Line("", "operations of random clients"), runs))
    return _INTRODUCTION.format(operations=operations, violations=sum(len(run["violations"]) for run in runs))


def sections(runs: Sequence[Run]) -> Iterator[tuple[str, str, list[page.Figure], list[str]]]:
    """Yield each command's title, method, figures and violations. Without a `Measurement`, all its figures show."""
    for command in dict.fromkeys([*MEASUREMENTS, *(run["command"] for run in runs)]):
        if not (own := [run for run in runs if run["command"] == command]):
            continue
        names = dict.fromkeys(figure.name for run in own for figure in _figures(run))
        everything = Measurement(command, "", tuple(Line(name, re.escape(name) + "$") for name in names))
        measurement, origin = MEASUREMENTS.get(command, everything), _origin(own)
        figures = [_row(label, figure, origin) for label, figure in _shown(measurement, own)]
        yield measurement.title, measurement.method, figures, [each for run in own for each in run["violations"]]


def matching(line: Line, runs: Sequence[Run]) -> list[Figure]:
    """Return the recorded figures that a row summarizes."""
    figures = (figure for run in runs if re.match(line.case, run["case"]) for figure in _figures(run))
    return [figure for figure in figures if re.match(line.figure, figure.name)]


def _figures(run: Run) -> list[Figure]:
    return [Figure(**fields) for fields in run["figures"]]


def _shown(measurement: Measurement, runs: Sequence[Run]) -> list[tuple[str, Figure]]:
    """Return the rows with their labels, and then every other figure that missed its goal."""
    shown = []
    for line in measurement.lines:
        if figures := matching(line, runs):
            worst = (min if any(each.least for each in figures) else max)(figures, key=lambda each: each.value)
            total = sum(each.value for each in figures)
            shown.append((line.label, replace(worst, value=total) if line.total else worst))
    known = [figure for _, figure in shown]
    missed = ((run["case"], each) for run in runs for each in _figures(run) if not each.kept and each not in known)
    return shown + [(f"{figure.name} ({case})" if case else figure.name, figure) for case, figure in missed]


def _row(label: str, figure: Figure, origin: page.Run) -> page.Figure:
    name = f"{label}, {figure.unit}" if figure.unit else label
    return page.Figure(name=name, value=figure.value, goal=figure.goal, least=figure.least, run=origin)


def _origin(runs: Sequence[Run]) -> page.Run:
    """Describe the runs of one command together."""
    commits = "/".join(dict.fromkeys(run["commit"] for run in runs))
    dates = " to ".join(dict.fromkeys(end(run["date"][:10] for run in runs) for end in (min, max)))
    load = max(run["load"][0] for run in runs)
    return page.Run(f"make faults ONLY={runs[0]['command']}", commits, dates, conditions=f"load {load:.0f}")
