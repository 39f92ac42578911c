"""Autobahn|Python on Twisted, as its documentation shows it.

    python autobahn_twisted.py TRANSPORT SERIALIZER URL NAME [TICKET]

A Component reconnects automatically.
"""

from __future__ import annotations

import sys
import time

from autobahn.twisted.component import Component
from harness import on_again, tell
from twisted.internet.defer import ensureDeferred
from twisted.internet.task import react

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


async def main(reactor):
    asked = []

    def leave():
        asked.append(True)
        sessions[0].leave()

    on_again(lambda: reactor.callFromThread(leave))
    await component.start(reactor)  # returns when the component considers itself done
    while asked:
        asked.clear()
        await component.start(reactor)


react(lambda reactor: ensureDeferred(main(reactor)))
