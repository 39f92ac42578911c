"""Kill a node's child processes when the node dies. A node with children runs one `python -I -S guard.py`.

Linux kills a direct child with its node (`launch.py`), but not the child's descendants, such as those of `npm start` or
a shell script. Other systems kill neither. The guard reads process groups and directories from stdin. At end of file,
it kills the groups and deletes the directories.

An exclusive group is a `run: one` component. The guard kills it as soon as the node has sent no heartbeat for the
seconds in the first argument. The node may be partitioned or blocked, and another node is about to start the component.

This file runs as a script, so it may import only the standard library.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import sys
import time

# The node sends a heartbeat every 0.5 s while it has a lease. Other nodes declare a silent node dead no sooner than
# 3.5 s after its lease ends (protocol rule 26). A longer election timeout adds to both times. A node whose connections
# were reset looks killed, and is declared dead earlier.
HEARTBEAT_TIMEOUT_S = 2.5  # without an argument
_POLL_S = 0.25
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # keeps counting while the machine sleeps


class Guard:
    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self.groups: set[int] = set()
        self.exclusive: set[int] = set()  # groups that may run on only one node
        self.directories: list[str] = []
        self.last_heartbeat = 0.0

    def handle_line(self, line: str) -> None:
        """Handle a line from the node.

        `+GROUP` adds a process group, `!GROUP` marks it exclusive, and `-GROUP` removes it. `/PATH` adds a directory.
        An empty line is a heartbeat.
        """
        if line.startswith("/"):
            self.directories.append(line)
        elif not line:
            self.last_heartbeat = time.clock_gettime(_CLOCK)
        else:
            group = int(line[1:])
            if line[0] == "-":
                self.groups.discard(group)
                self.exclusive.discard(group)
            elif line[0] == "+":
                self.groups.add(group)
            else:
                self.exclusive.add(group)
                self.last_heartbeat = time.clock_gettime(_CLOCK)

    def check_heartbeat(self) -> None:
        """Kill the process groups that may run on only one node (exclusive), if the node's heartbeat is overdue."""
        if time.clock_gettime(_CLOCK) - self.last_heartbeat > self.timeout_s:
            _kill(self.exclusive)

    def clean_up(self) -> None:
        _kill(self.groups)
        for directory in self.directories:
            with contextlib.suppress(OSError):
                for name in os.listdir(directory):
                    os.unlink(os.path.join(directory, name))
                os.rmdir(directory)


def _kill(groups: set[int]) -> None:
    for group in groups:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(group, signal.SIGKILL)
    groups.clear()


def main() -> None:
    """Run the guard: read lines from the node until it closes the pipe or dies.

    Then kill the process groups and delete the directories that it has named.
    """
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):  # a service manager signals all processes at once
        signal.signal(number, signal.SIG_IGN)
    guard = Guard(float(sys.argv[1]) if sys.argv[1:] else HEARTBEAT_TIMEOUT_S)
    rest = ""
    while True:
        if select.select([0], [], [], _POLL_S)[0]:
            data = os.read(0, 65536)
            if not data:
                break
            *lines, rest = (rest + data.decode()).split("\n")
            for line in lines:
                guard.handle_line(line)
        guard.check_heartbeat()
    guard.clean_up()


if __name__ == "__main__":
    main()
