"""The JavaScript package's choice of a node, with fake sockets. test_connections.py has the cases with real ones."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.support.nodes import START_S


def test_javascript() -> None:
    command = ["node", "--no-warnings", str(Path(__file__).with_name("choice.mjs"))]
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
