"""An idle client that waits for events and calls, using one of the Python libraries.

    python idle_python.py LIBRARY TRANSPORT PORT

The client subscribes to `test.idle.news` and registers two procedures. `test.idle.LIBRARY.TRANSPORT.heard` returns the
received events and the number of joins. `...busy` blocks the whole program for the given seconds. The client runs until
it is killed.
"""

from __future__ import annotations

import asyncio
import sys
import time
from typing import Any, Final

LIBRARY, TRANSPORT, PORT = sys.argv[1:]
TOPIC: Final = "test.idle.news"
NAME: Final = f"test.idle.{LIBRARY}.{TRANSPORT}"
URL: Final = f"rs://127.0.0.1:{PORT}" if TRANSPORT == "rawsocket" else f"ws://127.0.0.1:{PORT}/ws"

events: Final[list[Any]] = []
joins: Final[list[int]] = []


def heard() -> list[Any]:
    """Return the received events and the number of joins."""
    return [events, len(joins)]


def busy(seconds: float) -> str:
    """Block the whole program."""
    time.sleep(seconds)
    return "done"


def autobahn() -> None:
    """Run an Autobahn component, which rejoins whenever it loses its session."""
    if LIBRARY == "twisted":
        from autobahn.twisted.component import Component, run
    else:
        from autobahn.asyncio.component import Component, run
    endpoint = {"type": "tcp", "host": "127.0.0.1", "port": int(PORT)}
    place = {"type": TRANSPORT, "url": URL, "endpoint": endpoint, "initial_retry_delay": 0.1}
    component = Component(transports=[place], realm="realm1")

    @component.on_join
    async def join(session: Any, details: Any) -> None:
        joins.append(details.session)
        await session.subscribe(events.append, TOPIC)
        await session.register(busy, f"{NAME}.busy")
        await session.register(heard, f"{NAME}.heard")

    run([component])


async def xconn() -> None:
    """Run an xconn client, which does not rejoin."""
    from xconn.async_client import AsyncClient
    from xconn.types import Event, Invocation, Result

    async def hear(event: Event) -> None:
        events.append((event.args or [None])[0])

    async def tell(_: Invocation) -> Result:
        return Result([heard()])

    async def block(invocation: Invocation) -> Result:
        return Result([busy((invocation.args or [0])[0])])

    session = await AsyncClient().connect(URL, "realm1")
    joins.append(1)
    await session.subscribe(TOPIC, hear)
    await session.register(f"{NAME}.busy", block)
    await session.register(f"{NAME}.heard", tell)
    await asyncio.Event().wait()


if LIBRARY == "xconn":
    asyncio.run(xconn())
else:
    autobahn()
