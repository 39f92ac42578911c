"""A backend with bugs, or its careless user, on the Python package. `../program.py` explains input and output."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import sys
import time
import uuid
from collections.abc import AsyncIterator, Awaitable
from typing import Any, Final

from wampha_client import Call, WampError
from wampha_client.asyncio import Client

_TOPIC: Final = "device.all.news"


async def serve(client: Client) -> None:
    async def publish(*args: Any, **options: Any) -> None:
        try:
            await client.publish(*args, **options)
        except WampError as error:  # the package would hide the router's URI from the caller
            raise WampError(f"app.{error.uri}") from None

    async def act(call: Call) -> Any:
        action, size = call.args[-2:]
        print("ran")
        if action == "result":
            return "x" * size
        if action == "crash":
            os._exit(1)
        if action == "error":
            raise WampError("app.error", "x" * size)
        if action == "event":
            await publish(_TOPIC, "x" * size)
        elif action == "names":
            await publish(_TOPIC, 1, eligible_authid=[str(uuid.uuid4()) for _ in range(size)])
        elif action == "meta":
            await publish(_TOPIC, 1, meta={"_note": "x" * size})
        elif action == "slow":
            await asyncio.gather(*(publish(f"slow.{uuid.uuid4()}") for _ in range(size)))
        return 1

    async def parts(call: Call) -> AsyncIterator[str]:
        count, size = call.args
        print("ran")
        for _ in range(count):
            yield "x" * size

    async def order(_: Call) -> int:
        await asyncio.sleep(0.5)
        return 1

    await client.subscribe("device.toaster.state", lambda _: time.sleep(0.2)).ready()
    for name, handler in {"api.read.act": act, "work.report": act, "api.read.parts": parts, "api.order": order}.items():
        await client.register(name, handler, invoke="roundrobin", concurrency=20).ready()


async def use(client: Client, plan: dict[str, Any]) -> None:
    async def report(request: Awaitable[Any]) -> None:
        try:
            await request
        except WampError as error:
            print("outcome", error.uri)
            raise
        print("outcome passed")

    async def call() -> None:
        await report(client.call("api.read.act", *plan["args"], **plan["options"]))

    async def stream() -> None:
        received = [len(part) async for part in client.stream("api.read.parts", *plan["args"])]
        if len(received) != plan["args"][0]:
            raise WampError("app.incomplete")

    for topic in plan["topics"]:
        client.subscribe(topic, lambda _: None)
    if plan["how"] == "reload":
        await client.subscribe("room_list", lambda _: None, on_missed=call).ready()
    else:
        requests = [report(stream()) if plan["how"] == "stream" else call() for _ in range(plan["count"])]
        await asyncio.gather(*requests, return_exceptions=True)


async def main(plan: dict[str, Any]) -> None:
    tls = ssl.create_default_context()
    login = {"realm": "app", "authid": plan["name"], "ticket": plan["password"]}
    async with Client([plan["url"]], tls=tls, proxy=False, **login) as client:
        client.on_state(lambda state: state == "reconnecting" and print("lost"))
        await (use(client, plan) if "how" in plan else serve(client))
        print("ready")
        await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
