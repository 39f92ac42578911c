"""A Python client for `libraries.py`: `library_client wampha|autobahn SERIALIZER URL`.

Each line of its input is `load FILE`, `publish COUNT` or `call COUNT`. It answers each with `done`.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

import cbor2
from autobahn.asyncio.component import Component
from autobahn.wamp.types import PublishOptions

from wampha_client.asyncio import Client

PROCEDURE: Final = f"echo.p{os.getpid()}"
Actions = dict[str, Callable[[Any], Awaitable[Any]]]


async def join_wampha(serializer: Any, url: str) -> Actions:
    client = Client([url], realm="realm1", serializer=serializer)
    client.start()
    await client.register(PROCEDURE, lambda call: call.args[0]).ready()
    return {"publish": lambda value: client.publish("news", value), "call": lambda value: client.call(PROCEDURE, value)}


async def join_autobahn(serializer: str, url: str) -> Actions:
    component = Component(transports=[{"url": url, "serializers": [serializer], "max_retries": 0}], realm="realm1")
    joined: asyncio.Future[Any] = asyncio.Future()
    component.on_join(lambda session, _details: joined.set_result(session))
    component.start(asyncio.get_running_loop())
    session = await asyncio.wait_for(joined, 30)
    await session.register(lambda value: value, PROCEDURE)
    return {
        "publish": lambda value: session.publish("news", value, options=PublishOptions(acknowledge=True)),
        "call": lambda value: session.call(PROCEDURE, value),
    }


def read_payload(file: str) -> Any:
    """Read the file's CBOR form. The longer JSON would make glibc keep more memory, and so change the times."""
    return cbor2.loads(Path(file).with_suffix(".cbor").read_bytes())


async def main(library: str, serializer: str, url: str) -> None:
    actions = await {"wampha": join_wampha, "autobahn": join_autobahn}[library](serializer, url)
    value = None
    while line := await asyncio.to_thread(sys.stdin.readline):
        command, argument = line.strip().split(" ", 1)
        if command == "load":
            value = read_payload(argument)
            if await actions["call"](value) != value:
                sys.exit("A call has changed the payload.")
        else:
            for _ in range(int(argument)):
                await actions[command](value)
        print("done", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
