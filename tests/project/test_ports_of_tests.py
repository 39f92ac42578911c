"""Test processes never get the same port, a port that is in use, or one that JavaScript clients refuse."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.ports import PORTS, free_ports, holders

ROOT = Path(__file__).parents[2]
# Prints the ports of a range that Node.js refuses. The dispatcher replaces the network, so no connection is opened.
PRINT_BAD_PORTS = """
const [start, stop] = process.argv.slice(1).map(Number);
const allowed = new Error("the request has reached the dispatcher");
const dispatcher = { dispatch() { throw allowed; } };
Error.stackTraceLimit = 0; // saves CPU time
for (let port = start; port < stop; port++) {
  const error = await fetch(`http://127.0.0.1:${port}/`, { dispatcher }).catch((error) => error);
  if (error.cause !== allowed) console.log(String(port));
}
"""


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


def bad_ports(ports: range) -> list[int]:
    """Return the ports that Node.js refuses for `fetch`. Its WebSocket has the same list."""
    command = ["node", "--input-type=module", "--eval", PRINT_BAD_PORTS, str(ports.start), str(ports.stop)]
    return list(map(int, subprocess.check_output(command, text=True).split()))


@pytest.mark.javascript
def test_javascript_clients_may_connect_to_every_port() -> None:
    assert bad_ports(range(10_079, 10_082)) == [10_080], "the script must notice a bad port"
    assert bad_ports(PORTS) == []
