"""Use the Python package with ever new names: `package_user.py asyncio|twisted URL TOKEN`.

Each call of `control.repeat` runs a round. `package_user.mjs` is its twin.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
from collections.abc import AsyncIterator, Awaitable
from contextlib import suppress
from importlib import import_module
from typing import Any

from census import count_on_signal

from wampha_client import Call, WampError

NEW_CLIENT_EVERY = 10


def connect(**options: Any) -> Any:
    loop, url, token = sys.argv[1:]
    options = {"realm": "realm1", "token": lambda: token, "on_error": ignore, "proxy": False, **options}
    return import_module(f"wampha_client.{loop}").Client([url], **options)


def ignore(*_: object) -> None:
    pass


def crash(call: Call) -> None:
    raise ValueError(call.args)


async def parts(call: Call) -> AsyncIterator[str]:
    yield call.args[0]


async def fails(request: Awaitable[object]) -> None:
    with suppress(WampError):
        raise AssertionError(f"not refused: {await request}")


async def use(client: Any, name: str) -> None:
    payload = 200 * name
    subscriptions = [client.subscribe(f"room.{name}", ignore), client.presence(f"room.{name}", ignore)]
    registrations = [client.register(f"own.{name}.crash", crash), client.register(f"own.{name}.parts", parts)]
    await client.publish(f"room.{name}", payload)
    assert await client.call("api.echo", payload) == [payload]
    assert [each async for each in client.stream(f"own.{name}.parts", payload)] == [payload]
    await fails(client.call(f"own.{name}.crash", payload))
    await fails(client.call("api.hang", payload, timeout_s=0.002))
    await fails(client.publish(f"wamp.{name}", payload))
    await fails(client.register(f"wamp.{name}", ignore).ready())
    for subscription in subscriptions:
        subscription.unsubscribe()
    for registration in registrations:
        registration.unregister()


async def visit(name: str) -> None:
    async with connect() as client:
        await client.call("api.echo", name)
    async with connect(realm=name) as refused:
        await fails(refused.ready())


async def main(_reactor: object = None) -> None:
    async def repeat(call: Call) -> None:
        for number in range(call.args[0]):
            name = f"n{secrets.token_hex(8)}"
            await use(client, name)
            if number % NEW_CLIENT_EVERY == 0:
                await visit(name)

    async with connect() as client, connect(on_error=None) as control:
        await control.register("control.repeat", repeat).ready()
        print("ready", flush=True)
        await control.closed()


if __name__ == "__main__":
    count_on_signal()
    if sys.argv[1] == "asyncio":
        asyncio.run(main())
    else:
        import_module("twisted.internet.task").react(main)
