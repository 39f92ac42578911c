"""A pytest plugin that fails a hanging test, so that its fixtures clean up and the run continues.

Set-up, call and teardown may each take twice `faulthandler_timeout`. `-o faulthandler_timeout=0` turns the limit off.
pytest-timeout cannot replace this: if a test waits for a Deferred, the reactor swallows its exception.
"""

from __future__ import annotations

import signal
from collections.abc import Generator
from types import FrameType
from typing import Final

import pytest

from tests.support.interrupts import RunningTest


class TimeLimit:
    """Interrupts a test with SIGALRM."""

    def __init__(self, config: pytest.Config) -> None:
        self._limit_s = 2 * float(config.getini("faulthandler_timeout") or 0)
        self._test: Final = RunningTest(config)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None]:
        if not self._limit_s or item.get_closest_marker("benchmark"):
            return (yield)
        before = signal.signal(signal.SIGALRM, self._interrupt)
        # The signal repeats, because the test may catch the failure or hang again in a `finally` block.
        signal.setitimer(signal.ITIMER_REAL, self._limit_s, self._limit_s / 10)
        try:
            return (yield)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            signal.signal(signal.SIGALRM, before)

    pytest_runtest_setup = pytest_runtest_teardown = pytest_runtest_call

    def pytest_enter_pdb(self) -> None:
        self._limit_s = 0
        signal.setitimer(signal.ITIMER_REAL, 0)

    def _interrupt(self, _number: int, frame: FrameType | None) -> None:
        failure = pytest.fail.Exception(f"the test hangs: it has not ended after {self._limit_s:g} s")
        self._test.throw(failure, frame)
