"""A hanging test fails, its fixtures clean up, and the next test runs."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from tests.support.skips import ROOT

# A short limit would also interrupt pytest's own work on a busy machine. So each test sends the signal when it hangs.
TESTS = """
import asyncio, signal, time, pytest
from twisted.internet import reactor
from twisted.internet.defer import Deferred

def time_is_up():
    left_s, repeat_s = signal.getitimer(signal.ITIMER_REAL)
    assert 0 < left_s <= 600 and repeat_s == 60
    signal.setitimer(signal.ITIMER_REAL, 0.05, 10)

def hang():
    time_is_up()
    time.sleep(600)

@pytest.fixture
def node():
    yield
    print("cleaned up")

@pytest.fixture
def never_starts(node): hang()

def test_sleeps(node): hang()
def test_waits_for_asyncio(node): time_is_up(); asyncio.run(asyncio.sleep(600))
def test_waits_for_twisted(node): time_is_up(); return Deferred()
def test_waits_for_a_fixture(never_starts): pass
def test_the_reactor_still_runs():
    reactor.callLater(0, (done := Deferred()).callback, None)
    return done
"""
CONFTEST = """
from tests.support.time_limit import TimeLimit

def pytest_configure(config): config.pluginmanager.register(TimeLimit(config))
"""


def test_hanging_tests_fail_and_the_run_continues(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_some.py").write_text(TESTS)
    (tmp_path / "conftest.py").write_text(CONFTEST)
    command = [sys.executable, "-m", "pytest", "-qs", "--tb=no", "-p", "twisted", "-o", "faulthandler_timeout=300"]
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "3 failed, 1 passed, 1 error" in done.stdout, done.stdout + done.stderr
    assert len(re.findall("the test hangs: it has not ended after 600 s", done.stdout)) == 4
    assert done.stdout.count("cleaned up") == 4
