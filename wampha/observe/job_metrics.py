"""Prepares the metrics that only the dispatcher of a job queue has. A template's realms count under its name."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, NamedTuple

from wampha.routing.queries.job_reports import OUTCOMES

if TYPE_CHECKING:
    from wampha.routing.ports import Ledger
    from wampha.routing.router import Router

_Stored = Iterable[tuple[str, str, int, int]]  # `Reading.jobs`
_Samples = list[tuple[tuple[str, ...], float]]


class QueueLoad(NamedTuple):
    section: str  # the realm, or its template
    name: str
    running: int = 0
    repeating: int = 0
    delayed: int = 0
    oldest_due_s: float = 0.0


def dispatched_loads(ledger: Ledger, router: Router) -> list[QueueLoad]:
    """Describe each queue that this process dispatches."""
    dispatched = router.job_reports.dispatched
    now_ms = ledger.time.now_ms()
    return [
        QueueLoad(
            section=router.stores.public_name(each.key.realm),
            name=each.key.name,
            running=each.running,
            repeating=each.repeating,
            delayed=each.delayed,
            oldest_due_s=0.0 if each.oldest_due_ms is None else max(0, now_ms - each.oldest_due_ms) / 1000,
        )
        for each in (() if dispatched is None else dispatched.summaries())
    ]


def combined(
    loads: Iterable[QueueLoad], stored: _Stored, field: str, combine: Callable[[list[float]], float]
) -> _Samples:
    """Combine one field over the realms of each template. Every node knows that an empty queue has the value 0."""
    empty = (QueueLoad(section, name) for section, name, unfinished, _ in stored if not unfinished)
    values: dict[tuple[str, ...], list[float]] = {}
    for load in (*empty, *loads):
        values.setdefault((load.section, load.name), []).append(getattr(load, field))
    return [(labels, combine(each)) for labels, each in sorted(values.items())]


def outcome_figures(router: Router) -> dict[str, int]:
    """Return this process's attempts by "SECTION QUEUE OUTCOME", the form in which a node adds up its workers."""
    dispatched = router.job_reports.dispatched
    return {} if dispatched is None else {" ".join(key): count for key, count in dispatched.outcomes().items()}


def attempts(figures: Mapping[str, int], stored: _Stored) -> _Samples:
    """Label the result of `outcome_figures`. Each counter starts at 0, so that Prometheus sees its first increase."""
    counts: dict[tuple[str, ...], float] = {
        (section, name, outcome): 0 for section, name, _, _ in stored for outcome in OUTCOMES
    }
    counts.update((tuple(label.rsplit(" ", 2)), count) for label, count in figures.items())
    return sorted(counts.items())
