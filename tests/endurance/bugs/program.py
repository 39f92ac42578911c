"""Run the programs of `programs/`, and restart them as a service manager does.

A program's argument is its plan, as JSON. It prints `ready` when it has carried that out, `lost` after the loss of its
session, `ran` for each careless request that it serves, and `outcome` with the result of each that it makes.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from collections import Counter
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.endurance.sharing.checklist import PASSWORD
from tests.endurance.sharing.client import spawn

_DIRECTORY: Final = Path(__file__).with_name("programs")
_RESTART_S: Final = 1.0

Command = tuple[str | Path, ...]


class Library(NamedTuple):
    """The commands for a backend and its careless user."""

    backend: Command
    user: Command
    is_package: bool  # the backend awaits each PUBLISHED, and can hold a stream
    compresses: bool = False  # its listener has `compression`, unlike the checklist's


_PYTHON: Final = (sys.executable, "-u", _DIRECTORY / "package.py")
_JAVASCRIPT: Final = ("node", _DIRECTORY / "package.mjs")
LIBRARIES: Final = {
    "python": Library(_PYTHON, _PYTHON, is_package=True),
    "javascript": Library(_JAVASCRIPT, _JAVASCRIPT, is_package=True),
    "autobahn-python": Library(
        (sys.executable, "-u", _DIRECTORY / "autobahn_backend.py"), _PYTHON, is_package=False, compresses=True
    ),
    "autobahn-js": Library(("node", _DIRECTORY / "autobahn_backend.mjs"), _JAVASCRIPT, is_package=False),
}


class Program:
    """A supervised process. `directory` has the certificate authority, and gets the program's errors."""

    def __init__(self, command: Command, directory: Path, **plan: Any) -> None:
        self.lines: Final[Counter[str]] = Counter()  # a printed line, or "exit" -> how often
        self._command: Final = (*command, json.dumps({"password": PASSWORD, **plan}))
        self._directory: Final = directory
        self._task: Final = spawn(self._supervise())

    @property
    def outcomes(self) -> Counter[str]:
        return Counter({line.split()[1]: count for line, count in self.lines.items() if line.startswith("outcome ")})

    async def stop(self) -> None:
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _supervise(self) -> None:
        while True:
            await self._run()
            self.lines["exit"] += 1
            await asyncio.sleep(_RESTART_S)

    async def _run(self) -> None:
        authority = str(self._directory / "ca.pem")
        environment = os.environ | {"SSL_CERT_FILE": authority, "NODE_EXTRA_CA_CERTS": authority}
        with (self._directory / "programs.txt").open("a") as errors:
            process = await asyncio.create_subprocess_exec(
                *self._command, stdout=asyncio.subprocess.PIPE, stderr=errors, env=environment, limit=1 << 24
            )
        assert process.stdout
        try:
            async for line in process.stdout:
                self.lines[line[:100].decode(errors="replace").strip()] += 1
        except asyncio.CancelledError:
            process.kill()
            raise
        finally:
            await process.wait()
