"""A program for test_pairings.py: `peer.py URLS NAME`. PYTHONPATH names the package."""

from __future__ import annotations

import asyncio
import sys
from collections import defaultdict

from wampha_client import WampError
from wampha_client.asyncio import Client

URLS, NAME = sys.argv[1:]
client = Client(URLS.split(), realm="realm1", heartbeat_s=30)
tried = set()  # the ids of jobs
done = defaultdict(asyncio.Event)  # (worker, word) -> set when that job has run


def refuse(call):
    raise WampError("app.error", *call.args)


async def count(_):
    yield 1
    yield 2


async def work(call):
    """Fail each job once, and then notify its publisher."""
    job, publisher, word = call.args
    if job["id"] not in tried:
        tried.add(job["id"])
        raise WampError("app.error")
    await client.publish(f"done.{publisher}", NAME, word)


async def visit(call):
    peer, word = call.args
    outcome = {"echo": await client.call(f"{peer}.echo", word)}
    outcome["parts"] = [part async for part in client.stream(f"{peer}.count")]
    try:
        await client.call(f"{peer}.refuse", word)
    except WampError as error:
        outcome["error"] = [error.uri, *error.args]
    await client.publish(f"jobs.{peer}", NAME, word)
    await done[peer, word].wait()
    return outcome


async def main():
    async with client:
        client.subscribe(f"done.{NAME}", lambda event: done[tuple(event.args)].set())
        client.register(f"{NAME}.echo", lambda call: call.args[0])
        for handler in (refuse, count, work, visit):
            client.register(f"{NAME}.{handler.__name__}", handler, concurrency=100)
        await client.closed()


asyncio.run(main())
