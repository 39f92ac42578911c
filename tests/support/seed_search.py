"""Search for a seed that notices a planted fault, and list the tests whose named seed has missed it.

Any change to the router's timing changes a seed's run. The search keeps such a test passing, but makes it slower.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

import pytest

_NOTE: Final = re.compile(r"^Trying (\d+) in place of (\d+)\.$", re.MULTILINE)


def search(named: int, others: Iterable[int]) -> Iterator[int]:
    """Yield the seed that has noticed the fault before, and then the others. Stop at the first that notices it."""
    yield named
    for seed in others:
        if seed != named:
            print(f"Trying {seed} in place of {named}.")
            yield seed


class OutdatedSeeds:
    """A pytest plugin that lists the seeds to replace. It reads the tests' output, which also arrives from workers."""

    def __init__(self) -> None:
        self._advice: Final[list[str]] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when != "call" or not report.passed:
            return
        notes = _NOTE.findall(report.capstdout)
        if notes:
            found, named = notes[-1]
            self._advice.append(f"{report.nodeid}: replace {named} with {found} (needless runs: {len(notes)})")

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._advice:
            terminalreporter.section("outdated seeds")
        for line in sorted(self._advice):
            terminalreporter.line(line)
