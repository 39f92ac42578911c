"""A node that runs as PID 1, as in a container, gets SIGTERM during startup."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.support.nodes import START_S, client_settings, eventually
from tests.support.ports import free_ports

ALONE: Final = ("unshare", "--pid", "--fork", "--kill-child")  # runs a process as PID 1 of a new namespace
BIN: Final = Path(sys.executable).parent
AGAIN_S: Final = 0.02
ENDED_BY_SIGTERM: Final = 128 + signal.SIGTERM  # a fully started node would exit with 0


def why_impossible() -> str:
    """Return the reason why this user cannot create a PID namespace, or an empty string."""
    try:
        tried = subprocess.run([*ALONE, "true"], capture_output=True, text=True, check=False)
    except OSError as error:
        return str(error)
    return tried.stderr.strip()


def child_of(process: int) -> int | None:
    """Return the pid of the process's first child."""
    return next(iter(map(int, Path(f"/proc/{process}/task/{process}/children").read_text().split())), None)


@pytest.mark.skipif(bool(why_impossible()), reason=f"a process 1 of one's own: {why_impossible()}")
@pytest.mark.parametrize("command", [["wampha", "run"], ["twistd", "-n", "--pidfile=", "wampha", "-c"]], ids=" ".join)
def test_sigterm_stops_the_node_during_startup(tmp_path: Path, command: list[str]) -> None:
    (port,) = free_ports(1)
    file = tmp_path / "config.yaml"
    file.write_text(yaml.safe_dump(client_settings(port)))
    program, *options = command
    with subprocess.Popen([*ALONE, str(BIN / program), *options, str(file)], stdout=subprocess.DEVNULL) as outside:
        node = eventually(lambda: child_of(outside.pid), START_S, "process 1")
        ends_at = time.monotonic() + START_S
        while outside.poll() is None and time.monotonic() < ends_at:
            with contextlib.suppress(ProcessLookupError):  # the node ends before `unshare` does
                os.kill(node, signal.SIGTERM)  # PID 1 ignores it until it installs a handler
            time.sleep(AGAIN_S)
        outside.kill()
    assert outside.returncode == ENDED_BY_SIGTERM
