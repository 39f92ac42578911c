"""Test processes never get the same port, or a port that is in use."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

from tests.support.ports import free_ports, holders

ROOT = Path(__file__).parents[2]


def test_another_process_is_given_other_ports() -> None:
    script = "from tests.support.ports import free_ports; print(*free_ports(200))"
    ours = free_ports(200)
    ran = subprocess.run([sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True)
    theirs = list(map(int, ran.stdout.split()))
    assert len({*ours, *theirs}) == 400


def test_a_port_in_use_is_left_out() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", free_ports(1)[0]))
        taken.listen()
        port = taken.getsockname()[1]
        given = [port for _ in range(5) for port in free_ports(100)]  # more than there are: each comes twice
        listening = holders()
    assert f"port {port}: process {os.getpid()}, " in listening
    assert len(set(given)) == 249, f"others hold ports of this process of tests; end them:\n{listening}"
