"""Run the checkers on the histories of random clients."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Final

from tests.chaos.pipelines import check_pipelines, pairs
from tests.chaos.results import Figure, Report
from tests.checkers.every import check
from tests.checkers.history import History

KEPT: Final = "wampha-history-"  # name prefix of the file that stores a history with a violation


def judge(command: str, rows: tuple[int, ...], history: History, case: str = "random clients") -> Report:
    """Run all checkers, and report their violations and how much they checked. Save a bad history in a file."""
    violations = [str(violation) for violation in sorted([*check(history), *check_pipelines(history)])]
    report = Report(command, case, violations=violations)
    report.add(
        Figure(rows, "operations of random clients that the checkers read", len(history.operations)),
        Figure(rows, "events and invocations", len(history.events) + len(history.invocations)),
        Figure(rows, "messages sent right behind a change that they depend on", len(list(pairs(history)))),
        Figure(rows, "violations that they found", len(violations), goal=0),
    )
    if violations:
        with tempfile.NamedTemporaryFile(prefix=KEPT, suffix=".jsonl", delete=False) as file:
            history.write(Path(file.name))
        report.violations.append(f"the history is kept in {file.name}")
    return report
