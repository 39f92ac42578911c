"""The process of the clients. It runs on the clients' host, whose network has no faults.

The first line on standard input starts the sending, the second stops it, and the end of the input ends the process.
"""

from __future__ import annotations

import asyncio
import json
import os
import pkgutil
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final

import jwt

from tests.endurance.records import FILE, Recorder
from tests.support.signing import signing_key

TOKEN_SECRET: Final = "only inside the test's own network namespaces"
TOKEN_S: Final = 120
_ROOT: Final = Path(__file__).parents[2]


class Load:
    """The state that all clients share."""

    def __init__(self, directory: Path, addresses: dict[str, str], realm: str, death_s: float, first: int = 0) -> None:
        """A node that is silent for `death_s` is declared dead. `first` shifts the nodes of `route`."""
        self.directory: Final = directory
        self.addresses: Final = addresses  # node -> IP address
        self.nodes: Final = list(addresses)
        self.realm: Final = realm
        self.patience_s: Final = death_s + 3  # a steady client never leaves a node that may still be a member
        self.record: Final = Recorder(directory)
        self.sending = False
        self.javascript: Final[list[dict[str, Any]]] = []  # the plans for `packages.mjs`
        self._seen: Final[set[str]] = set()
        self._tasks: Final[list[asyncio.Task[None]]] = []
        self._placed = first

    def token(self, name: str, lasts_s: float = TOKEN_S, **claims: Any) -> str:
        claims |= {"iss": "endurance", "aud": "wampha", "sub": name, "exp": int(time.time() + lasts_s)}
        return jwt.encode(claims, signing_key(TOKEN_SECRET))

    def saw(self, effect: str, seen: object = True) -> None:
        if seen and effect not in self._seen:
            self._seen.add(effect)
            self.record("load", "saw", effect)

    def route(self) -> list[str]:
        """Return all nodes, starting with another one for each client."""
        self._placed = first = (self._placed + 1) % len(self.nodes)
        return self.nodes[first:] + self.nodes[:first]

    def thread(self, name: str, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.record(name, "error", detail=traceback.format_exc())

        threading.Thread(target=guarded, name=name, daemon=True).start()

    def task(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        async def guarded() -> None:
            try:
                await work
            except Exception:
                self.record(name, "error", detail=traceback.format_exc())

        self._tasks.append(asyncio.create_task(guarded()))

    def turns(self, period_s: float) -> Iterator[int]:
        """Yield rising numbers while the load is sending, for a thread."""
        number = 0
        while True:
            time.sleep(period_s)
            if self.sending:
                yield (number := number + 1)

    async def ticks(self, period_s: float) -> AsyncIterator[int]:
        """Yield rising numbers while the load is sending, for a task."""
        number = 0
        while True:
            await asyncio.sleep(period_s)
            if self.sending:
                yield (number := number + 1)


def spawn(module: str, directory: Path, plan: dict[str, Any]) -> subprocess.Popen[bytes]:
    """Run a module of this package with the arguments of a `Load`. Its output goes to `MODULE.log`."""
    command = [sys.executable, "-m", f"tests.endurance.{module}", str(directory), json.dumps(plan)]
    environment = os.environ | {"PYTHONPATH": f"{_ROOT}:{_ROOT / 'clients/python/src'}"}
    with (directory / f"{module}.log").open("ab") as log:
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0, env=environment)


async def _main(directory: Path, plan: dict[str, Any]) -> None:
    features, load = plan.pop("features"), Load(directory, **plan)
    for name in features:
        pkgutil.resolve_name(name)().start(load)
    shared = {"file": str(directory / FILE), "secret": TOKEN_SECRET, "token_s": TOKEN_S, "clients": load.javascript}
    program = ["node", str(Path(__file__).with_name("packages.mjs")), json.dumps(shared)]
    with subprocess.Popen(program, stdin=subprocess.PIPE, bufsize=0) if load.javascript else nullcontext() as process:
        load.record("load", "started")
        while await asyncio.to_thread(sys.stdin.readline):
            load.sending = not load.sending
            if process and process.stdin:
                process.stdin.write(b"\n")
    os._exit(0)  # the clients never end


if __name__ == "__main__":
    asyncio.run(_main(Path(sys.argv[1]), json.loads(sys.argv[2])))
