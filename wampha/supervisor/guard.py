"""Kill a node's child processes when the node dies. A node with children runs one `python -I -S guard.py`.

Linux kills a direct child with its node (`launch.py`), but not the child's descendants, such as those of `npm start` or
a shell script. Other systems kill neither. The guard reads process groups and directories from stdin. At end of file,
it kills the groups and deletes the directories.

An exclusive group is a `run: one` component. The guard kills it as soon as the node has sent no heartbeat for the
time that it has named. The node may be partitioned or blocked, and another node is about to start the component.

This file runs as a script, so it may import only the standard library.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time

# The node sends heartbeats while it has a lease. The timeout ends before a silent node is declared dead (protocol rule
# 472). A node whose connections were reset looks killed, and is declared dead earlier.
HEARTBEAT_TIMEOUT_S = 2.5  # with the default settings
_POLL_S = 0.25
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # keeps counting while the machine sleeps


class Guard:
    def __init__(self) -> None:
        self.timeout_s = HEARTBEAT_TIMEOUT_S
        self.groups: set[int] = set()
        self.exclusive: set[int] = set()  # groups that may run on only one node
        self.directories: list[str] = []
        self.last_heartbeat = 0.0

    def handle_line(self, line: str) -> None:
        """Handle a line from the node.

        `+GROUP` adds a process group, `!GROUP` marks it exclusive, and `-GROUP` removes it. `/PATH` adds a directory.
        An empty line is a heartbeat, and `=SECONDS` sets their timeout.
        """
        if line.startswith("/"):
            self.directories.append(line)
        elif line.startswith("="):
            self.timeout_s = float(line[1:])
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

    def wait_s(self) -> float:
        """Return the time until the next check. It is short, because `select` does not count a machine's sleep."""
        if not self.exclusive:
            return _POLL_S
        left_s = self.last_heartbeat + self.timeout_s - time.clock_gettime(_CLOCK)
        return min(_POLL_S, max(0.0, left_s))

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
    guard = Guard()
    rest = ""
    while True:
        if select.select([0], [], [], guard.wait_s())[0]:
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
