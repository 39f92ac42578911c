"""Three copies of a backend, each in a process that faults can hit. This module is also their program.

SIGUSR1 makes all calls of a copy crash, SIGUSR2 ends that, and SIGTERM drains it. It ends with its standard input.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import math
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tests.chaos.namespaces import Host
from tests.endurance.features.backends import CAUTIOUS, OPTIONS, REPEATABLE, WORK_S
from tests.endurance.load import Load, spawn
from tests.endurance.packages import Plan, Python
from tests.endurance.records import OWN, Run

if TYPE_CHECKING:
    from wampha_client import Call

COUNT: Final = 3


class Copies:
    """The running copies. Each new process has a new name."""

    def __init__(self, host: Host, directory: Path, plan: dict[str, Any]) -> None:
        self.processes: Final[dict[str, subprocess.Popen[bytes]]] = {}  # name -> process
        self._host, self._directory, self._plan = host, directory, plan
        self._numbers: Final = itertools.count(1)

    def start(self) -> None:
        number = next(self._numbers)
        with self._host.inside():
            self.processes[f"copy{number}"] = spawn("copies", self._directory, {**self._plan, "first": number})

    def end(self, name: str, number: int) -> int:
        """Send a signal, and return the exit status. A copy that still runs after 30 s is killed."""
        with self.processes.pop(name) as process:
            process.send_signal(number)
            try:
                return process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                return process.wait()

    def absent(self, run: Run) -> list[str]:
        sessions = [name + suffix for name in self.processes for suffix in ("", CAUTIOUS)]
        return [f"{who} is absent" for who in sessions if all(each.end < math.inf for each in run.connections[who])]

    def close(self) -> None:
        for name in list(self.processes):
            self.end(name, signal.SIGKILL)


class _CrashError(Exception):
    """The injected bug of a handler."""


class _Session(Python):
    crashes = False

    async def _serve(self, call: Call) -> int:
        self._load.record(self.name, "got", call.procedure, *call.args, detail="crash" if self.crashes else None)
        if self.crashes:
            raise _CrashError
        await asyncio.sleep(WORK_S[call.procedure])
        return int(call.args[1])

    def _state_changed(self, state: str) -> None:
        if state == "closed" and self._is_up:
            self._load.record(self.name, "down", detail=OWN)
        else:
            super()._state_changed(state)

    def _error(self, error: BaseException) -> None:
        if not isinstance(error, _CrashError):
            super()._error(error)


async def _main(directory: Path, plan: dict[str, Any]) -> None:
    load, name, options = Load(directory, **plan), f"copy{plan['first']}", dict(OPTIONS)
    load.record(name + CAUTIOUS, "ends-by-itself")
    cautious = _Session(load, Plan(name + CAUTIOUS, registers={REPEATABLE: options.pop(REPEATABLE)}), steady=False)
    session = _Session(load, Plan(name, registers=options), steady=False)
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    loop.add_signal_handler(signal.SIGUSR1, setattr, _Session, "crashes", True)
    loop.add_signal_handler(signal.SIGUSR2, setattr, _Session, "crashes", False)
    loop.add_signal_handler(signal.SIGTERM, stop.set)
    loop.add_reader(sys.stdin, os._exit, 0)
    await stop.wait()
    await asyncio.gather(session.client.drain(), cautious.client.drain())


if __name__ == "__main__":
    asyncio.run(_main(Path(sys.argv[1]), json.loads(sys.argv[2])))
