"""The findings of the checks, and the guarantees' exceptions that excuse a broken promise."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple


class Excuse(NamedTuple):
    """An exception to a guarantee of the manual. A check may use it only if the fault that it names has happened."""

    number: str  # such as "G8b"


class Violation(NamedTuple):
    at: float
    kind: str
    text: str


@dataclass
class Verdict:
    checked: Counter[str] = field(default_factory=Counter)  # promise -> cases
    excused: Counter[tuple[str, Excuse]] = field(default_factory=Counter)  # (kind of violation, excuse) -> cases
    violations: list[Violation] = field(default_factory=list)

    def broken(self, at: float, kind: str, text: str, excuse: Excuse | None = None) -> None:
        """Note a broken promise. Without an excuse, it is a violation."""
        if excuse:
            self.excused[kind, excuse] += 1
        else:
            self.violations.append(Violation(at, kind, text))
