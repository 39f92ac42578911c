"""Make the README's table and chart of the failover."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from bench.figures import plots, summary
from bench.figures.results import Figure
from bench.figures.tables import number

Medians = dict[tuple[str, str], float]  # (`FAILURE: SETUP`, case) -> its rounded median

_FAILURES: Final = ("Planned restart", "Crash", "Power failure")
# Failure -> the times that the table shows. Only in a crash do stored events wait much longer than calls.
_WAITS: Final = {
    "Planned restart": ("Slowest call",),
    "Crash": ("Slowest call", "Slowest stored event"),
    "Power failure": ("Slowest call",),
}
# Failure -> the counts that the table shows. The chart has all of them.
_COUNTS: Final = {
    "Planned restart": ("Calls to retry", "Stored events lost"),
    "Crash": (),
    "Power failure": ("Calls to retry", "Stored events lost", "Plain events lost"),
}
# Recorded name -> its label. A setup without figures gets no column.
_SETUPS: Final = {
    "Wampha, own client": "Wampha, own client",
    "Wampha, Autobahn with the layer": "Wampha, Autobahn + layer",
    "Wampha, default Autobahn": "Wampha, default Autobahn",
    "Crossbar.io, tuned Autobahn": "Crossbar.io, tuned Autobahn",
    "NATS, tuned nats-py": "NATS, tuned client",
}
_LOSSES: Final = {
    "Calls to retry": "calls to retry",
    "Stored events lost": "missed stored events",
    "Plain events lost": "lost plain events",
}


def filled(readme: str, figures: Sequence[Figure]) -> str:
    """Return the README with the table for these figures of the benchmark `failover`."""
    table = "\n".join([*_table(_medians(figures)), "", summary.warning(figures)]).strip()
    return re.sub(r"(?s)(?<=<!-- failover -->).*(?=<!-- end -->)", f"\n\n{table}\n\n", readme)


def chart(figures: Sequence[Figure]) -> str:
    """Return the plot of each setup's retried calls and missed events."""
    medians = _medians(figures)
    groups: dict[str, dict[str, list[float]]] = {failure: {} for failure in _FAILURES}
    for failure, rows in groups.items():
        for setup, label in _measured_setups(medians).items():
            rows[label] = [medians[f"{failure}: {setup}", case] for case in _LOSSES]
    return plots.image(plots.bar_columns("Fewer is better", list(_LOSSES.values()), groups))


def _medians(figures: Sequence[Figure]) -> Medians:
    return {(each.name, each.case): summary.two_digits(each.value) for each in figures if each.value is not None}


def _measured_setups(medians: Medians) -> dict[str, str]:
    recorded = {name.partition(": ")[2] for name, _ in medians}
    return {setup: label for setup, label in _SETUPS.items() if setup in recorded}


def _table(medians: Medians) -> Iterator[str]:
    setups = _measured_setups(medians)
    yield _row("Median of three rounds", list(setups.values()))
    yield "|---" + "|--:" * len(setups) + "|"
    for failure in _FAILURES:
        names = [f"{failure}: {setup}" for setup in setups]
        for case in _WAITS[failure]:
            yield _row(f"{failure}: {case.lower()}", [_wait(medians, name, case) for name in names])
        for case in _COUNTS[failure]:
            yield _row(f"{failure}: {_LOSSES[case]}", [number(medians[name, case]) for name in names])


def _wait(medians: Medians, name: str, case: str) -> str:
    """Format a time. An unanswered call has none, so the slowest call's time alone would hide it."""
    cell = f"{number(medians[name, f'{case}, s'])}&nbsp;s"
    unanswered = medians.get((name, "Unanswered calls"))
    if case == "Slowest call" and unanswered:
        return f"{cell}, and {number(unanswered)}&nbsp;unanswered"
    return cell


def _row(label: str, cells: Sequence[str]) -> str:
    return f"| {label} | {' | '.join(cells)} |"
