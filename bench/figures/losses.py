"""Make the chart of what a failover costs each kind of client."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from bench.figures import plots, summary
from bench.figures.results import Figure

Medians = dict[tuple[str, str], float]  # (`FAILURE: SETUP`, case) -> its rounded median

_FAILURES: Final = ("Planned restart", "Crash", "Power failure")
# Recorded name -> its label. A setup without figures gets no row.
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
