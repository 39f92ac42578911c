"""Print the CPU time of Autobahn|Python's calls without and with our layer: `autobahn_caller FRAMEWORK URL ROUNDS`.

Two sessions in this process take turns. Each calls its own procedure, so a call's time includes both sides.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from importlib import import_module
from typing import Any, Final

import txaio

IN_FLIGHT: Final = 20  # calls
TURNS: Final = 25  # of each session, in one round


async def join(component_class: Any, url: str, loop: Any, **options: Any) -> Any:
    transport = {"url": url, "type": "rawsocket", "serializer": "json"} if url.startswith("rs") else {"url": url}
    component = component_class(transports=[transport], realm="realm1", **options)
    joined = txaio.create_future()
    component.on_join(lambda session, _details: txaio.resolve(joined, session))
    component.start(loop)
    return await joined


async def take_turn(session: Any, procedure: str) -> float:
    """Return the CPU time of one call, in microseconds."""
    began_s = time.process_time()
    for call in [session.call(procedure, "x" * 50) for _ in range(IN_FLIGHT)]:
        await call
    return (time.process_time() - began_s) / IN_FLIGHT * 1e6


async def measure(framework: str, url: str, rounds: int, loop: Any) -> None:
    sessions = {
        "plain": await join(import_module(f"autobahn.{framework}.component").Component, url, loop),
        "layer": await join(import_module(f"wampha_client.autobahn.{framework}").Component, url, loop, heartbeat_s=2),
    }
    for name, session in sessions.items():
        await session.register(lambda value: value, f"p{os.getpid()}.{name}")
    times: dict[str, list[float]] = {name: [] for name in sessions}
    for _ in range(1 + rounds):
        spent = dict.fromkeys(sessions, 0.0)
        for _ in range(TURNS):
            for name, session in sessions.items():
                spent[name] += await take_turn(session, f"p{os.getpid()}.{name}")
        for name, total in spent.items():
            times[name].append(total / TURNS)
    print(json.dumps({name: values[1:] for name, values in times.items()}))  # the first round warms up


def main(framework: str, url: str, rounds: str) -> None:
    if framework == "twisted":
        txaio.use_twisted()
        import_module("twisted.internet.task").react(lambda reactor: measure(framework, url, int(rounds), reactor))
    else:
        txaio.use_asyncio()
        loop = txaio.config.loop = asyncio.new_event_loop()
        loop.run_until_complete(measure(framework, url, int(rounds), loop))


if __name__ == "__main__":
    main(*sys.argv[1:])
