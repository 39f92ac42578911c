"""Run the `wampha` command in its own process, forked from one that has already imported it."""

from __future__ import annotations

import json
import os
import re
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from tests.support import warm
from tests.support.nodes import eventually

LIMIT_S: Final = 60.0  # a command takes less than a second; two cores may be shared by a whole test run
WAMPHA: Final = (sys.executable, "-m", "wampha")


def environment(**variables: str) -> dict[str, str]:
    """Return the test environment, without the variables that tell commands where the router is."""
    ours = {name: value for name, value in os.environ.items() if not name.startswith("WAMPHA_")}
    return {**ours, **variables}


class Done:
    """The exit status and output of a finished command."""

    def __init__(self, arguments: Sequence[str], code: int, out: str, err: str) -> None:
        self.code: Final = code
        self.out: Final = out
        self.err: Final = err
        assert "Traceback" not in err and "Unhandled" not in err, f"wampha {' '.join(arguments)}:\n{err}"

    @property
    def lines(self) -> list[dict[str, Any]]:
        """Return standard output, parsed as one JSON object per line."""
        return [json.loads(line) for line in self.out.splitlines()]


class Command:
    """A running command."""

    def __init__(self, arguments: Sequence[str], folder: Path, variables: dict[str, str], given: str) -> None:
        self._arguments: Final = arguments
        self._folder: Final = folder
        (folder / "in").write_text(given)
        with (folder / "in").open() as read, (folder / "out").open("wb") as out, (folder / "err").open("wb") as err:
            self._process: Final = warm.wampha(
                arguments,
                folder,
                environment(**variables),
                given=read.fileno(),
                out=out.fileno(),
                errors=err.fileno(),
            )

    @property
    def out(self) -> str:
        """Return the standard output so far."""
        return (self._folder / "out").read_text()

    @property
    def err(self) -> str:
        """Return the standard error so far."""
        return (self._folder / "err").read_text()

    def wait_for(self, pattern: str) -> None:
        """Wait for matching text on standard output or error. Fail if the command exits first."""

        def found() -> bool:
            ended = self._process.poll() is not None
            if re.search(pattern, self.out + self.err):
                return True
            assert not ended, f"it ended without {pattern!r}:\n{self.out}{self.err}"
            return False

        eventually(found, LIMIT_S, f"{pattern!r} from wampha {' '.join(self._arguments)}", lambda: self.out + self.err)

    def end(self, number: int = signal.SIGINT) -> Done:
        """Interrupt the command, as Ctrl-C does, and wait for it to exit."""
        self._process.send_signal(number)
        return self.done()

    def done(self) -> Done:
        """Wait for the command to exit."""
        code = self._process.wait(LIMIT_S)
        return Done(self._arguments, code, self.out, self.err)

    def kill(self) -> None:
        """Kill the command during clean-up."""
        if self._process.poll() is None:
            self._process.kill()
            self._process.wait(LIMIT_S)


class Commands:
    """Starts commands in separate directories, with shared environment variables."""

    def __init__(self, folder: Path, **variables: str) -> None:
        self._folder: Final = folder
        self._variables: Final = variables
        self._started: Final[list[Command]] = []

    def start(self, *arguments: str, given: str = "", **variables: str) -> Command:
        """Start a command without waiting. `given` is its standard input."""
        folder = self._folder / f"command{len(self._started)}"
        folder.mkdir()
        self._started.append(Command(arguments, folder, {**self._variables, **variables}, given))
        return self._started[-1]

    def __call__(self, *arguments: str, given: str = "", **variables: str) -> Done:
        """Run a command to completion."""
        return self.start(*arguments, given=given, **variables).done()

    def kill_all(self) -> None:
        """Kill all commands during clean-up."""
        for command in self._started:
            command.kill()


@contextmanager
def commands(folder: Path, **variables: str) -> Iterator[Commands]:
    """Yield a `Commands` whose processes are killed after the test."""
    made = Commands(folder, **variables)
    try:
        yield made
    finally:
        made.kill_all()
