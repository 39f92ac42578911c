"""Decide if new code serves an application better or worse than old code."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import product

from tests.simulation.applications import checklist
from tests.simulation.applications.kinds import Seed, generate
from tests.simulation.applications.model.changes import UNCHANGED
from tests.simulation.applications.model.record import Outcome, Record
from tests.simulation.applications.trees import Tree

REPETITIONS = 3
# Failures differ if the gap reaches all of these.
GAP_MIN = 4
GAP_OF_REQUESTS = 0.02
GAP_OF_FAILURES = 0.2
# Latencies differ if one p95 exceeds the other by this factor and this margin.
LATENCY_FACTOR = 1.5
LATENCY_MARGIN_S = 0.25
LATENCY_SAMPLES_MIN = 10
# The bytes that a node queues for slow clients differ in the same way.
MEMORY_FACTOR = 1.5
MEMORY_MARGIN_MB = 20


@dataclass(frozen=True)
class Difference:
    """A gain or loss for one kind of request."""

    kind: str
    is_loss: bool
    figures: str = field(compare=False)

    def __str__(self) -> str:
        return f"{self.kind} {self.figures}"


class Runs:
    """The runs of one seed on one tree. Each happens when it is first needed."""

    def __init__(self, tree: Tree, seed: Seed) -> None:
        self._tree = tree
        self.records: list[Record] = []
        self._application = generate(seed)
        self._changes = checklist.read_limits() if self._application.checklist else UNCHANGED

    def first(self, count: int) -> list[Record]:
        while len(self.records) < count:
            self.records.append(self._tree.run(self._application, len(self.records), self._changes))
        return self.records[:count]

    @property
    def violations(self) -> list[str]:
        return [violation for record in self.records for violation in record.violations]


def compare(old: Runs, new: Runs) -> list[Difference]:
    """Return the differences that hold between each old run and each new one, with the figures of the first two.

    Only a loss is worth the time of further runs.
    """
    for count in range(1, REPETITIONS + 1):
        first, *others = (_differences(*pair) for pair in product(old.first(count), new.first(count)))
        common = [difference for difference in first if all(difference in other for other in others)]
        if verdict(common) != "worse":
            break
    return common


def verdict(differences: list[Difference]) -> str:
    """Return "worse", "better" or "alike". One loss outweighs all gains."""
    if any(difference.is_loss for difference in differences):
        return "worse"
    return "better" if differences else "alike"


def errors(outcomes: Iterable[Outcome]) -> Counter[str]:
    return Counter(outcome.error for outcome in outcomes if outcome.error)


def p95_s(outcomes: Iterable[Outcome]) -> float:
    durations = sorted(outcome.took_s for outcome in outcomes)
    return durations[int(0.95 * (len(durations) - 1))]


def _differences(old: Record, new: Record) -> list[Difference]:
    found = []
    for kind, before in old.outcomes.items():
        after = new.outcomes[kind]
        difference = _in_failures(kind, before, after) or _in_latency(kind, before, after)
        if difference:
            found.append(difference)
    if difference := _in_memory(old.unread_bytes / 1e6, new.unread_bytes / 1e6):
        found.append(difference)
    return found


def _in_memory(before_mb: float, after_mb: float) -> Difference | None:
    if max(before_mb, after_mb) <= MEMORY_FACTOR * min(before_mb, after_mb) + MEMORY_MARGIN_MB:
        return None
    return Difference("memory", after_mb > before_mb, f"{before_mb:.0f} -> {after_mb:.0f} MB")


def _in_failures(kind: str, old: list[Outcome], new: list[Outcome]) -> Difference | None:
    before = errors(old)
    after = errors(new)
    fewer, more = sorted([before, after], key=Counter.total)
    if more.total() - fewer.total() < max(GAP_MIN, GAP_OF_REQUESTS * len(old), GAP_OF_FAILURES * fewer.total()):
        return None
    main_error, _ = (more - fewer).most_common(1)[0]
    return Difference(kind, more is after, f"{before.total()} -> {after.total()} of {len(old)} fail ({main_error})")


def _in_latency(kind: str, old: list[Outcome], new: list[Outcome]) -> Difference | None:
    """Compare the requests that passed in both runs."""
    passed = [(before, after) for before, after in zip(old, new, strict=True) if not (before.error or after.error)]
    if len(passed) < LATENCY_SAMPLES_MIN:
        return None
    before_s = p95_s(before for before, _ in passed)
    after_s = p95_s(after for _, after in passed)
    if max(before_s, after_s) <= LATENCY_FACTOR * min(before_s, after_s) + LATENCY_MARGIN_S:
        return None
    return Difference(kind, after_s > before_s, f"p95 {before_s:.2f} -> {after_s:.2f} s")
