"""A worker of the Python package or of Autobahn|Python. tests/endurance/watches/timed_jobs.py has its plan."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import sys
import time
from importlib import import_module
from pathlib import Path
from typing import Any, Final

sys.path.insert(0, str(Path(__file__).parents[3] / "clients/python/src"))

PLAN: Final = json.loads(sys.argv[1])
FILE: Final = os.open(PLAN["file"], os.O_WRONLY | os.O_CREAT | os.O_APPEND)
RETRY_S: Final = 0.2


def record(what: str, number: int = 0) -> None:
    os.write(FILE, f"{json.dumps([time.monotonic(), PLAN['name'], what, number])}\n".encode())


async def work(job: dict[str, Any], number: int, seconds: float) -> None:
    record("started", number)
    if PLAN["behaviour"] == "crashing":
        raise RuntimeError("the disk is full")
    if PLAN["behaviour"] == "hanging":
        await asyncio.Event().wait()
    await asyncio.sleep(seconds)
    record("ended", number)


async def serve_with_package() -> None:
    client = import_module("wampha_client.asyncio").Client(PLAN["urls"], realm=PLAN["realm"])
    client.on_state(lambda state: None if state == "connected" else record("left"))
    async with client:
        options = {"invoke": "roundrobin", "concurrency": PLAN["concurrency"]}
        await client.register(PLAN["procedure"], lambda call: work(*call.args), **options).ready()
        record("registered")
        await asyncio.Event().wait()


async def serve_with_autobahn() -> None:
    from autobahn.asyncio.component import Component  # this import chooses the framework of txaio
    from autobahn.wamp.types import RegisterOptions

    async def register(session: Any, _: Any) -> None:
        options = RegisterOptions(invoke="roundrobin", concurrency=PLAN["concurrency"])
        await session.register(work, PLAN["procedure"], options)
        record("registered")

    for url in itertools.cycle(PLAN["urls"]):
        component = Component(transports=[{"url": url, "max_retries": 0}], realm=PLAN["realm"])
        component.on_join(register)
        component.on_leave(lambda *_: record("left"))
        await asyncio.gather(component.start(asyncio.get_running_loop()), return_exceptions=True)
        await asyncio.sleep(RETRY_S)


if __name__ == "__main__":
    asyncio.run(serve_with_autobahn() if PLAN["is_autobahn"] else serve_with_package())
