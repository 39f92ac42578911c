"""Without Node.js, only the tests that need it are skipped, and the list at the end names them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.skips import NO_JAVASCRIPT, NOT_SHARED, ROOT, summary

CONFTEST = """
from tests.support import skips

def pytest_configure(config):
    config.pluginmanager.register(skips.WithoutJavaScript())
    config.pluginmanager.register(skips.Record(config.rootpath / "skipped"))
"""
TESTS = """
import subprocess, pytest
from tests.support.skips import ROOT

def test_starts_node(): subprocess.run(["node", "--version"])
def test_reads_a_package(): (ROOT / "clients/js/node_modules/missing/index.js").read_text()
@pytest.mark.javascript
def test_is_marked(): pass
def test_has_another_reason(): pytest.skip("needs root")
def test_reads_another_missing_file(): (ROOT / "missing.js").read_text()
def test_passes(): subprocess.run(["true"], check=True)
"""


def test_tests_that_need_javascript_are_skipped_and_listed(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_some.py").write_text(TESTS)
    environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "--quiet"]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert "1 failed, 1 passed, 4 skipped" in done.stdout
    lines = [line.strip() for line in summary((tmp_path / "skipped").read_text()).splitlines()]
    assert lines[1:] == [f"3  {NO_JAVASCRIPT}", "in test_some.py", "1  needs root", "in test_some.py"]


def test_an_empty_list_says_so() -> None:
    assert summary("") == "No test was skipped."


@pytest.mark.parametrize(
    ("ci", "reason", "status"), [("", NO_JAVASCRIPT, 0), ("1", NO_JAVASCRIPT, 1), ("1", NOT_SHARED, 0)]
)
def test_only_ci_fails_for_a_missing_tool(tmp_path: Path, ci: str, reason: str, status: int) -> None:
    (record := tmp_path / "skipped").write_text(json.dumps(["test_some.py", reason]))
    command = [sys.executable, "-m", "tests.support.skips", str(record)]
    done = subprocess.run(command, cwd=ROOT, env={**os.environ, "CI": ci}, capture_output=True, text=True, check=False)
    assert (done.returncode, reason in done.stdout, reason in done.stderr) == (status, True, bool(status))
