"""A client program that runs on the clients' host, and its output."""

from __future__ import annotations

import contextlib
import os
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from tests.chaos.nodes import CLIENT_PORT
from tests.clients.deployment import ADDRESS, Deployment
from tests.clients.outcome import Outcome
from tests.clients.ways import MODULES, Way
from tests.support import warm
from tests.support.nodes import eventually

TICKET: Final = "secret"
START_S: Final = 120.0  # many programs start at once on two cores
END_S: Final = 5.0
LINES_TOLD: Final = 8
URLS: Final = {
    "websocket": f"ws://{ADDRESS}:{CLIENT_PORT}/ws",
    "rawsocket": f"rs://{ADDRESS}:{CLIENT_PORT}",
    "longpoll": f"http://{ADDRESS}:{CLIENT_PORT}/lp",
}


@dataclass
class Said:
    """The numbers in one kind of output line, with their arrival times."""

    numbers: list[int] = field(default_factory=list)
    times: list[float] = field(default_factory=list)

    def __iter__(self) -> Iterator[tuple[float, int]]:
        return iter(list(zip(self.times, self.numbers, strict=False)))

    @property
    def last(self) -> int:
        """Return the latest number, or -1 before the first."""
        return self.numbers[-1] if self.numbers else -1


class Client:
    """A client program. It exits when its standard input closes."""

    def __init__(self, way: Way, deployment: Deployment, *, ticket: bool = False) -> None:
        """Start the program without waiting. With `ticket`, it logs in through the authenticator."""
        self.way: Final = way
        self.joined = 0  # number of joins
        self.answered: Final = Said()  # events whose follow-up call got a result
        self.read: Final = Said()  # events that it processed slowly
        self.lines: Final[deque[str]] = deque(maxlen=100)
        command = [*way.library.command, way.transport, way.serializer, URLS[way.transport], way.name]
        with deployment.clients.inside():
            self._process: Final = warm.Popen[str](
                [*command, TICKET] if ticket else command,
                imports=way.library.imports,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                env={**os.environ, "NODE_PATH": str(MODULES)},
                start_new_session=True,
            )
        self._reader: Final = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def again(self) -> None:
        """Tell the program to send GOODBYE and rejoin."""
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):  # the program has already exited
            self._process.stdin.write("again\n")
            self._process.stdin.flush()

    def running(self) -> bool:
        """Return True if the program is running."""
        return self._process.poll() is None

    def outcome(self, seconds: float | None, remark: str = "") -> Outcome:
        """Return the client's outcome, with its last output if it did not recover."""
        return Outcome(seconds, remark, tuple(self.lines)[-LINES_TOLD:] if seconds is None else ())

    def wait_until_joined(self) -> None:
        """Wait until the client has joined, subscribed and registered. A failure shows its output."""
        eventually(
            lambda: self.joined or not self.running(), START_S, f"{self.way.name} joins", lambda: "\n".join(self.lines)
        )
        assert self.joined, f"{self.way.name} ended:\n" + "\n".join(self.lines)

    def ask_to_end(self) -> None:
        """Close the program's standard input."""
        assert self._process.stdin is not None
        self._process.stdin.close()

    def end(self) -> None:
        """Wait until the program has exited, and kill it if necessary."""
        try:
            self._process.wait(END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait(END_S)
        self._reader.join(END_S)
        assert self._process.stdout is not None
        self._process.stdout.close()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            match line.split():
                case ["joined"]:
                    self.joined += 1
                case ["answered" | "read" as what, number]:
                    said = self.answered if what == "answered" else self.read
                    said.times.append(time.monotonic())
                    said.numbers.append(int(float(number)))
                case _:
                    self.lines.append(line.rstrip()[:500])
