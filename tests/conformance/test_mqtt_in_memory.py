"""MQTT's rules about kept sessions also hold without `durable_sessions`. A session then stays in its node's memory."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.integration
def test_sessions_in_memory_follow_the_rules(tmp_path: Path) -> None:
    files = [Path(__file__).parent / "mqtt" / f"test_{name}.py" for name in ("sessions", "delivery", "time")]
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", f"--basetemp={tmp_path}", *files]
    environment = os.environ | {"MQTT_BROKER": "node", "MQTT_SESSIONS": "memory"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
