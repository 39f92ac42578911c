"""The worker of test_lasting.py for Python: `worker.py asyncio|twisted URL`. The procedure `release` ends a handler."""

from __future__ import annotations

import asyncio
import sys
from importlib import import_module

from wampha_client import WampError

NAME, URL = sys.argv[1:]
client = import_module(f"wampha_client.{NAME}").Client([URL], realm="realm1", on_error=lambda _: None)
starts, released, minutes = [], set(), set()
waiters = {}  # name -> the functions that end its handlers of `unlimited`
real_later = client._loop.later


def later(seconds, action):
    """Let a timer of one minute wait until "a minute" is released."""
    if seconds != 60:
        return real_later(seconds, action)
    minutes.add(action)
    return lambda: minutes.discard(action)


def release(call):
    released.update(call.args)
    for name in call.args:
        for end in waiters.pop(name, ()):
            end(None)
    while "a minute" in call.args and minutes:
        minutes.pop()()
    return starts


def sleep(seconds):
    return task.deferLater(reactor, seconds) if NAME == "twisted" else asyncio.sleep(seconds)


async def until_released(name):
    while name not in released:
        await sleep(0.005)


async def extend(name):
    yield object()
    await until_released(name)
    yield


async def unlimited(call):
    starts.append(name := call.args[2])
    if name == "yields once":
        return yield_once(name)
    if name not in released:
        waiter = defer.Deferred() if NAME == "twisted" else asyncio.Future()
        waiters.setdefault(name, []).append(waiter.callback if NAME == "twisted" else waiter.set_result)
        await waiter
    return None


async def yield_once(name):
    yield
    await until_released(name)


async def yield_coroutine():
    yield until_released("")


UNSTARTED = {
    "generator": lambda: (each for each in starts),
    "forgotten": lambda: until_released(""),
    "list": lambda: [until_released("")],
    "yielded": yield_coroutine,
}


async def until_released_or_canceled(name, kind):
    try:
        await until_released(name)
    except BaseException:  # asyncio and Twisted cancel with different exceptions
        if kind != "returns if canceled":
            raise
    finally:
        if kind == "slow to stop":
            await until_released(name)


async def work(call):
    _, name, kind = call.args
    if kind in UNSTARTED:
        return UNSTARTED[kind]()
    if kind == "request":
        return await client.request("pump", timeout_s=float(name))
    if kind == "unawaited request":
        return [client.call("audit")]
    starts.append(name)
    if kind == "progress":
        return extend(name)
    await until_released_or_canceled(name, kind)
    if kind == "later":
        raise WampError("wampha.job.later", 30)
    if kind == "large":
        raise WampError("app.error", "x" * 100_000)
    if kind == "crash":
        raise TypeError("secret")
    if kind == "meta":
        raise WampError("app.meta", call.meta, call.is_job)
    return object() if call.is_job else name


async def main():
    client._loop.later = later
    client.register("work", work, concurrency=2, cancelable=True)
    client.register("release", release)
    client.register("unlimited", unlimited)
    await client.serve()


if NAME == "twisted":
    from twisted.internet import defer, reactor, task

    task.react(lambda _: main())
else:
    asyncio.run(main())
