"""Send a large event to the own session on uvloop, and print its length: `slow_line.py URL LENGTH HEARTBEAT_S`."""

from __future__ import annotations

import asyncio
import sys
from typing import Any

import uvloop
from autobahn.wamp.types import PublishOptions

from wampha_client.autobahn.asyncio import Component


async def echo(url: str, length: int, heartbeat_s: float) -> None:
    outcomes: asyncio.Queue[object] = asyncio.Queue()
    component = Component(transports=[url], realm="realm1", heartbeat_s=heartbeat_s)
    component.on_leave(lambda _session, details: outcomes.put_nowait(details.reason))

    @component.on_join
    async def publish(session: Any, _details: object) -> None:
        await session.subscribe(lambda text: outcomes.put_nowait(len(text)), "python")
        session.publish("python", "ü" * length, options=PublishOptions(exclude_me=False))

    component.start(asyncio.get_running_loop())
    print(await outcomes.get())


uvloop.run(echo(sys.argv[1], int(sys.argv[2]), float(sys.argv[3])))
