"""Serve a stream of numbered pieces, and the number of running generators: `streaming.py URL REALM PREFIX`."""

import asyncio
import sys

from wampha_client.asyncio import Client


async def serve(url, realm, prefix):
    running = 0

    async def pieces(call):
        nonlocal running
        running += 1
        try:
            for number in range(call.args[0]):
                yield [number, "x" * 500_000]
        finally:
            running -= 1

    async with Client([url], realm=realm) as client:
        await client.register(f"{prefix}.file", pieces).ready()
        await client.register(f"{prefix}.running", lambda _: running).ready()
        print("ready", flush=True)
        await client.closed()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
