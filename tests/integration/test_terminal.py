"""The behaviour of a foreground node when its terminal closes."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tests.support.nodes import NodeProcess, eventually

WINDOW: Final = "import pty, sys; pty.spawn(sys.argv[1:])"  # stands in for a terminal window


def test_a_node_stops_with_its_terminal_unless_started_with_nohup(fresh_node: Callable[..., NodeProcess]) -> None:
    nodes = {}
    for name, before in (("plain", []), ("kept", ["nohup"])):
        node = nodes[name] = fresh_node(name)
        node.prefix[:] = [sys.executable, "-c", WINDOW, "sh", "-c", 'echo $$ > "$0.pid"; exec "$@"', name, *before]
    for node in nodes.values():
        node.launch()
    for node in nodes.values():
        node.wait_until_serving()
    pids = {name: int((node.log_path.parent / f"{name}.pid").read_text()) for name, node in nodes.items()}
    try:
        os.kill(pids["plain"], signal.SIGHUP)  # while the terminal is open, this triggers a reload
        eventually(lambda: "reloaded the configuration" in nodes["plain"].log(), 10, "a reload", nodes["plain"].log)
        for node in nodes.values():
            node.kill()  # kill only the window
        eventually(lambda: not Path(f"/proc/{pids['plain']}").exists(), 10, "the end of the node without a terminal")
        nodes["kept"].session().leave()
    finally:
        for pid in pids.values():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
