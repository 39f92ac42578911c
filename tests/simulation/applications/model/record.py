"""The record of one run, which passes as JSON between processes and into the cache."""

from __future__ import annotations

import msgspec


class Outcome(msgspec.Struct, array_like=True):
    """The fate of one request."""

    began_s: float | None = None  # None if the run ended before the request's turn
    took_s: float = 0
    error: str | None = "unfinished"


class Record(msgspec.Struct):
    """The observations of one run. All runs of a seed list the same requests in the same order."""

    outcomes: dict[str, list[Outcome]] = msgspec.field(default_factory=dict)  # kind of request -> outcomes
    invocations: dict[str, int] = msgspec.field(default_factory=dict)  # copy -> the calls that it received
    unread_bytes: int = 0  # the most that a node has queued for slow clients; measured only if it has a budget
    violations: list[str] = msgspec.field(default_factory=list)
    log: list[str] = msgspec.field(default_factory=list)

    def plan(self, kind: str) -> Outcome:
        """Add a request, which counts as failed until it has passed."""
        outcome = Outcome()
        self.outcomes.setdefault(kind, []).append(outcome)
        return outcome
