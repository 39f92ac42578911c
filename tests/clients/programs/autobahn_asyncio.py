"""Autobahn|Python on asyncio, as its documentation shows it.

    python autobahn_asyncio.py TRANSPORT SERIALIZER URL NAME [TICKET]

A Component reconnects automatically.
"""

from __future__ import annotations

import asyncio
import sys
import time

import txaio
from autobahn.asyncio.component import Component
from harness import on_again, tell

transport, serializer, url, name, *ticket = sys.argv[1:]
component = Component(
    transports={
        "type": transport,
        "url": url,
        **({"serializers": [serializer]} if transport == "websocket" else {"serializer": serializer}),
    },
    realm="realm1",
    authentication={"ticket": {"authid": name, "ticket": ticket[0]}} if ticket else None,
)
sessions = []


@component.on_join
async def joined(session, details):
    async def tick(number):
        tell("answered", await session.call(f"com.example.double.{name}", number) // 2)

    def film(number, _picture):
        time.sleep(0.2)
        tell("read", number)

    sessions[:] = [session]
    await session.register(lambda number: 2 * number, f"com.example.double.{name}")
    await session.subscribe(tick, "com.example.tick")
    await session.subscribe(film, "com.example.film")
    tell("joined")


async def main():
    asked = []

    def leave():
        asked.append(True)
        sessions[0].leave()

    loop = txaio.config.loop = asyncio.get_running_loop()
    on_again(lambda: loop.call_soon_threadsafe(leave))
    await component.start(loop)  # returns when the component considers itself done
    while asked:
        asked.clear()
        await component.start(loop)


asyncio.run(main())
