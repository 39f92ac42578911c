"""A pytest plugin that makes `--durations` also list the test files that use the most CPU time.

A process counts for the test that waits for its end. Containers do not count.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Generator

import pytest


class CpuTime:
    """CPU seconds by test file."""

    def __init__(self) -> None:
        self._start = 0.0
        self._by_file: dict[str, float] = defaultdict(float)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._start = sum(os.times()[:4])

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown":  # the report carries the figure from a worker to the controller
            report.user_properties.append(("cpu_s", sum(os.times()[:4]) - self._start))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        for name, value in report.user_properties:
            if name == "cpu_s" and isinstance(value, float):
                self._by_file[report.fspath] += value

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
        terminalreporter.section(f"CPU time by file: {sum(self._by_file.values()):.0f} s in all")
        files = sorted(self._by_file, key=self._by_file.__getitem__, reverse=True)
        for file in files[: config.option.durations or None]:
            terminalreporter.line(f"{self._by_file[file]:6.1f}s cpu {file}")
