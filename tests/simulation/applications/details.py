"""Print the details of a seed's runs, to find the cause of a difference."""

from __future__ import annotations

from collections import defaultdict

from tests.simulation.applications.model.record import Outcome
from tests.simulation.applications.verdicts import Runs, errors, p95_s

PERIOD_S = 5


def show(name: str, runs: Runs) -> None:
    """Print the totals of each run, and then the first run's requests over time and its log."""
    for number, record in enumerate(runs.records):
        print(f"  {name}, run {number}: invocations {record.invocations}")
        for kind, outcomes in record.outcomes.items():
            print(f"    {kind}: {_summary(outcomes)}")
    first = runs.records[0]
    print(f"  {name}, run 0 over time:")
    for kind, outcomes in first.outcomes.items():
        for from_s, begun in sorted(_by_period(outcomes).items()):
            print(f"    {kind} from {from_s:.0f} s: {_summary(begun)}")
    for line in first.log:
        print(f"    {line}")


def _by_period(outcomes: list[Outcome]) -> dict[float, list[Outcome]]:
    periods = defaultdict(list)
    for outcome in outcomes:
        if outcome.began_s is not None:
            periods[outcome.began_s // PERIOD_S * PERIOD_S].append(outcome)
    return periods


def _summary(outcomes: list[Outcome]) -> str:
    passed = [outcome for outcome in outcomes if not outcome.error]
    parts = [f"{len(passed)} passed (p95 {p95_s(passed):.2f} s)"] if passed else []
    parts += [f"{count} {error}" for error, count in errors(outcomes).most_common()]
    return ", ".join(parts)
