"""Run the public WebSocket test cases with few messages each. Skip the multi-megabyte cases."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.websocket.__main__ import GROUPS, INTENDED, surprises
from tests.websocket.cases import FOLDER
from tests.websocket.client import Verdict

pytestmark = pytest.mark.integration


@pytest.mark.slow
def test_all_cases_pass_except_the_intended_failures() -> None:
    if not FOLDER.exists():
        pytest.skip("the cases are missing: make .venv-websocket/.ready")
    groups = [each for each in GROUPS if each != "9"]
    command = [sys.executable, "-m", "tests.websocket", "--messages", "2", *groups]
    done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    passed = {line.split(" | ")[1]: int(line.split(" | ")[2]) for line in done.stdout.splitlines()[2:]}
    assert passed["compression: payloads"] == 90
    assert passed["compression: what is offered"] == 126
    assert passed["UTF-8"] == passed["UTF-8, compression agreed"] == 141


def test_unexpected_failures_and_unexpected_passes_are_reported() -> None:
    good, wrong_code = Verdict("OK", "OK", "fine"), Verdict("OK", "WRONG CODE", "1002 was due")
    late = next(iter(INTENDED))
    assert surprises({"1.1.1": good, late: Verdict("NON-STRICT", "OK", "late")}) == []
    assert surprises({"3.1": wrong_code, late: good}) == [
        "3.1: OK, close WRONG CODE: 1002 was due",
        f"{late} is passed by now",
    ]
