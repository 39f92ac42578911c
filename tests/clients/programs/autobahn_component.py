"""Autobahn|Python on Twisted or asyncio, as its documentation shows it. A Component reconnects automatically."""

from __future__ import annotations

import asyncio

import txaio
from harness import library, name, on_again, serializer, ticket, transport, url, use_autobahn

if library == "autobahn_asyncio":
    from autobahn.asyncio.component import Component
else:
    from autobahn.twisted.component import Component
    from twisted.internet.defer import ensureDeferred
    from twisted.internet.task import react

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
    sessions[:] = [session]
    await use_autobahn(session)


async def main(loop, call_from_thread):
    asked = []

    def leave():
        asked.append(True)
        sessions[0].leave()

    on_again(lambda: call_from_thread(leave))
    await component.start(loop)  # returns when the component considers itself done
    while asked:
        asked.clear()
        await component.start(loop)


if library == "autobahn_asyncio":
    with asyncio.Runner() as runner:
        loop = txaio.config.loop = runner.get_loop()
        runner.run(main(loop, loop.call_soon_threadsafe))
else:
    react(lambda reactor: ensureDeferred(main(reactor, reactor.callFromThread)))
