"""The JavaScript package's choice of a node, pages, outages and long catch-ups, with fake sockets.

test_connections.py and frameworks/ have the cases with real ones.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.nodes import START_S


@pytest.mark.parametrize("script", ["choice.mjs", "offline.mjs", "rewinding.mjs"])
def test_javascript(script: str) -> None:
    command = ["node", "--no-warnings", str(Path(__file__).with_name(script))]
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
