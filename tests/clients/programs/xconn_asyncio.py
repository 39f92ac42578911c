"""xconn on asyncio. The library does not reconnect. This program does, one second after the reported loss."""

from __future__ import annotations

import asyncio

from harness import DOUBLE, FILM, TICK, name, on_again, read_slowly, serializer, tell, ticket, url
from wampproto.auth import AnonymousAuthenticator, TicketAuthenticator
from wampproto.serializers import CBORSerializer, JSONSerializer, MsgPackSerializer
from xconn.async_client import AsyncClient
from xconn.types import Result

client = AsyncClient(
    TicketAuthenticator(name, ticket[0]) if ticket else AnonymousAuthenticator(""),
    {"json": JSONSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}[serializer](),
)
sessions = []


async def main():
    loop = asyncio.get_running_loop()
    lost = asyncio.Event()

    async def on_disconnect():
        lost.set()

    async def again():
        await sessions[0].leave()
        lost.set()  # the library has no callback for this case

    on_again(lambda: asyncio.run_coroutine_threadsafe(again(), loop))
    while True:
        lost.clear()

        try:
            session = await client.connect(url, "realm1", disconnect_callback=on_disconnect)
        except Exception as error:
            print("not joined:", error)
        else:
            sessions[:] = [session]
            await joined(session)
            await lost.wait()
        await asyncio.sleep(1)


async def joined(session):
    async def double(invocation):
        return Result([2 * invocation.args[0]])

    async def tick(event):
        result = await session.call(DOUBLE, event.args)
        tell("answered", result.args[0] // 2)

    async def film(event):
        read_slowly(*event.args)

    await session.register(DOUBLE, double)
    await session.subscribe(TICK, tick)
    await session.subscribe(FILM, film)
    tell("joined")


asyncio.run(main())
