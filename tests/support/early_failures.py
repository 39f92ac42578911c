"""Print each failure when it happens. pytest alone would print only a letter until all tests have ended."""

from __future__ import annotations

from typing import Final

import pytest


class EarlyFailures:
    """A pytest plugin for the process that owns the terminal."""

    def __init__(self, config: pytest.Config) -> None:
        self._config: Final = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.failed:
            return
        terminal = self._config.get_terminal_writer()
        terminal.line()
        terminal.line(f"FAILED {report.nodeid}", red=True)
        if self._config.option.tbstyle != "no":
            report.toterminal(terminal)
        terminal.flush()
