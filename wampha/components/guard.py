"""Kills what a node has started when the node is gone: `python -I -S guard.py`, one process beside each such node.

The kernel ends a child with its node (`launch.py`), but not what the child has started in its turn, as `npm start` and
every shell script do; and only Linux does so at all. This process reads from the node which process groups there are,
and kills them when it can read no more; then it removes the folders that it was told of.

Some it kills as soon as the node has not said for a while that it serves, since another node may start the same then:
this one may have lost the others, or stand still and know nothing of it.

Standard library only: it is run as a file, not as a module of the package.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import time

# The node says so every half second while it has a lease. Others take it for dead 3.5 s after the end of that at the
# earliest (docs/development/protocol.md, constants F, S and D).
SILENCE_S = 2.5
_LOOK_S = 0.25
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # goes on while the machine sleeps


class Guard:
    """What is to be done when the node is gone."""

    def __init__(self) -> None:
        self.groups: set[int] = set()
        self.exclusive: set[int] = set()  # of those, what may run on one node only
        self.folders: list[str] = []
        self.heard = 0.0  # when the node has last said that it serves

    def told(self, line: str) -> None:
        """A line of the node: `+GROUP` is there, and may run on one node only if `!GROUP` follows; `-GROUP` is gone.

        `/FOLDER` is to be removed. An empty one says that the node serves.
        """
        if line.startswith("/"):
            self.folders.append(line)
        elif not line:
            self.heard = time.clock_gettime(_CLOCK)
        else:
            group = int(line[1:])
            if line[0] == "-":
                self.groups.discard(group)
                self.exclusive.discard(group)
            elif line[0] == "+":
                self.groups.add(group)
            else:
                self.exclusive.add(group)
                self.heard = time.clock_gettime(_CLOCK)

    def look(self) -> None:
        """Kill what may run elsewhere by now."""
        if time.clock_gettime(_CLOCK) - self.heard > SILENCE_S:
            _kill(self.exclusive)

    def gone(self) -> None:
        """The node has ended."""
        _kill(self.groups)
        for folder in self.folders:
            with contextlib.suppress(OSError):
                for name in os.listdir(folder):
                    os.unlink(os.path.join(folder, name))
                os.rmdir(folder)


def _kill(groups: set[int]) -> None:
    for group in groups:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(group, signal.SIGKILL)
    groups.clear()


def main() -> None:
    """Listen until the node closes its end, by intent or by its death."""
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):  # a service manager tells all processes to end
        signal.signal(number, signal.SIG_IGN)
    guard, rest = Guard(), ""
    while True:
        if select.select([0], [], [], _LOOK_S)[0]:
            data = os.read(0, 65536)
            if not data:
                break
            *lines, rest = (rest + data.decode()).split("\n")
            for line in lines:
                guard.told(line)
        guard.look()
    guard.gone()


if __name__ == "__main__":
    main()
