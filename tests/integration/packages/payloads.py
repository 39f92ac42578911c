"""Check that finished requests free their payloads without the garbage collector: `payloads.py LIBRARY URL`."""

import asyncio
import gc
import importlib
import sys
import tracemalloc
from contextlib import nullcontext, suppress

from wampha_client import Hooks, WampError

LIBRARY, URL = sys.argv[1:]
Client = importlib.import_module(f"wampha_client.{LIBRARY}").Client
TEXT = "x" * 100_000
REPEATS = 10


async def parts(call):
    yield call.args[0]


async def read(stream):
    return [part async for part in stream]


async def check(hooks):
    async with Client([URL], realm="realm1", hooks=hooks) as client:
        await client.register("echo", lambda call: call.args[0]).ready()
        await client.register("parts", parts).ready()
        requests = {
            "call": lambda: client.call("echo", TEXT),
            "stream": lambda: read(client.stream("parts", TEXT)),
            "publication": lambda: client.publish("news", TEXT),
            "refused call": lambda: client.call("missing", TEXT),
            "unanswered command": lambda: client.request("device", TEXT, timeout_s=1e-6),
        }
        for name, start in requests.items():
            before = tracemalloc.get_traced_memory()[0]
            for _ in range(REPEATS):
                with suppress(WampError) if name.startswith(("refused", "unanswered")) else nullcontext():
                    await start()
            await client.call("echo", "")
            kept = tracemalloc.get_traced_memory()[0] - before
            assert kept < REPEATS * len(TEXT) / 2, f"{name} keeps {kept} bytes with {len(hooks)} hooks"


async def main():
    gc.disable()
    tracemalloc.start()
    await check([])
    await check([Hooks(around_request=lambda *_: nullcontext(), around_handler=lambda *_: nullcontext())])


if LIBRARY == "asyncio":
    asyncio.run(main())
else:
    from twisted.internet.task import react

    react(lambda _: main())
