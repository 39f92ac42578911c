"""A node that has process id 1, as in a container."""

from __future__ import annotations

import subprocess
import sys
from typing import Final

import pytest

# Runs in a separate process, because it reaps all children. The script leaves its own child unreaped.
_SCRIPT: Final = """
import os, sys, time
from twisted.internet.task import Clock
from wampha.node.orphans import reap_orphans

os.getpid = lambda: int(sys.argv[1])
clock = Clock()
reap_orphans(clock)
child = os.posix_spawn("/bin/true", ["true"], {})
os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
clock.advance(5)
try:
    os.waitpid(child, os.WNOHANG)
    print("is left")
except ChildProcessError:
    print("is reaped")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("own_id", "said"), [(1, "is reaped"), (2, "is left")])
def test_process_1_reaps_children_that_twisted_did_not_start(own_id: int, said: str) -> None:
    done = subprocess.run([sys.executable, "-c", _SCRIPT, str(own_id)], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == said
