"""Print the spans of each step for test_tracing.py: `traced_fleet.py asyncio|twisted URL TRACEPARENT`."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import aclosing, contextmanager, suppress
from importlib import import_module

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from wampha_client import Hooks, WampError
from wampha_client.opentelemetry import tracing

NAME, URL, TRACEPARENT = sys.argv[1:]
Client = import_module(f"wampha_client.{NAME}").Client
exporter = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))


@contextmanager
def name_span(request):
    if request.uri.startswith("orders."):
        trace.get_current_span().update_name(f"{request.kind} {request.uri}")
    yield


templates = ["lamp.*.on", "user.ann.ring", "user.*", "device.*.reboot", "stall"]
hooks = [tracing(provider, templates=templates), Hooks(around_request=name_span)]
client = Client([URL], realm="realm1", authid="ann", ticket="secret", hooks=hooks)


def sleep(seconds):
    return task.deferLater(reactor, seconds) if NAME == "twisted" else asyncio.sleep(seconds)


def ignore(_):
    pass


async def take(count):
    while len(exporter.get_finished_spans()) < count:
        await sleep(0.005)
    spans = [json.loads(each.to_json()) for each in exporter.get_finished_spans()]
    exporter.clear()
    return spans


async def names():
    client.register("lamp..on", ignore, match="wildcard")
    client.subscribe("user.", ignore, match="prefix")
    for name in ("bob", "eve"):
        await client.subscribe(f"user.{name}.inbox", ignore).ready()
        await client.publish(f"user.{name}.inbox")
        await client.call(f"lamp.{name}.on")
    for procedure in ("device.hall.reboot", "device.a.b.reboot", "user.ann.ring", "stall.ann"):
        await client.register(procedure, ignore).ready()
        await client.call(procedure)
    return await take(18)


async def renamed():
    await client.publish("orders.placed")
    return await take(1)


async def own():
    client.subscribe("outbox", lambda event: client.publish("sent", meta=event.meta))
    await client.subscribe("sent", ignore).ready()
    await client.publish("outbox", meta={"_traceparent": TRACEPARENT})
    return await take(4)


async def left():
    async def tick(_):
        while True:
            yield 1
            await sleep(0.01)

    await client.register("tick", tick).ready()
    async with aclosing(client.stream("tick")) as ticks:
        await anext(ticks)
    return await take(2)


async def timeout():
    await client.register("stall", lambda _: sleep(60), cancelable=True).ready()
    with suppress(WampError):
        await client.call("stall", timeout_s=1)
    return await take(2)


async def main():
    async with client:
        print(json.dumps({step.__name__: await step() for step in (names, renamed, own, left, timeout)}))


if NAME == "twisted":
    from twisted.internet import reactor, task

    task.react(lambda _: main())
else:
    asyncio.run(main())
