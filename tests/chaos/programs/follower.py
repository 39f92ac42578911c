"""Clients of examples/failover with Autobahn|Python. tests/chaos/followers.py describes the plan and the records."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import threading
import time
from collections.abc import Callable
from itertools import count, islice
from typing import Any, Final

import txaio

from examples.failover.failover import Client, Cursor, Event

PLAN: Final = json.loads(sys.argv[1])


def recorder(name: str) -> Callable[..., object]:
    file = os.open(f"{PLAN['directory']}/{name}.jsonl", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    return lambda *record: os.write(file, f"{json.dumps(record)}\n".encode())


class Follower:
    """One client, with its records."""

    def __init__(self, component: Any, name: str) -> None:
        self._name: Final = name
        self._record: Final = recorder(name)
        self._client: Final = Client(component)
        self._numbers: Final = count()
        component.on("join", lambda *_: self._record("joined", time.time()))
        for topic, match in PLAN["feeds"]:
            self._follow(topic, match, recorder(f"{name}@{topic}"))

    def _follow(self, topic: str, match: str, record: Callable[..., object]) -> None:
        def on_event(event: Event) -> None:
            record("event", event.topic, *event.args, *event.cursor)

        cursor = Cursor(**PLAN["cursor"]) if "cursor" in PLAN else None
        started = self._client.follow(topic, on_event, lambda: record("missed", time.time()), match, cursor)
        txaio.add_callbacks(started, lambda _: record("live"), self.failed)

    def publish(self, topic: str, events: int) -> None:
        for number in islice(self._numbers, events):
            self._record("sent", number, topic, time.time())
            stored = self._client.publish(topic, self._name, number)
            txaio.add_callbacks(stored, lambda it, n=number: self._record("acknowledged", n, it.id), self.failed)

    def call(self, procedure: str, repeatable: bool) -> None:
        call = self._client.call_repeatable if repeatable else self._client.call
        txaio.add_callbacks(call(procedure, self._name), lambda result: self._record("result", result), self.failed)

    def failed(self, failure: Any) -> None:
        self._record("error", getattr(failure.value, "error", None), str(failure.value))


def start(kind: Any, loop: Any, call_from_thread: Callable[..., object]) -> None:
    """Connect the clients, and pass them the commands from standard input."""
    followers = []
    for each, serializer in zip(PLAN["clients"], ("json", "cbor", "msgpack"), strict=False):
        transports = [{"url": url, "max_retry_delay": 1, "serializers": [serializer]} for url in each["urls"]]
        login = {"ticket": {"authid": PLAN["library"], "ticket": "secret"}}
        component = kind(transports=transports, realm=PLAN["realm"], authentication=login)
        followers.append(follower := Follower(component, each["name"]))
        txaio.add_callbacks(component.start(loop), None, follower.failed)

    def obey() -> None:
        for action, *arguments in map(json.loads, sys.stdin):
            for follower in followers:
                call_from_thread(getattr(follower, action), *arguments)
        os._exit(0)

    threading.Thread(target=obey).start()


if PLAN["library"].endswith("asyncio"):
    from autobahn.asyncio.component import Component

    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    loop.call_soon(start, Component, loop, loop.call_soon_threadsafe)
    loop.run_forever()
else:
    from autobahn.twisted.component import Component
    from twisted.internet import reactor

    start(Component, reactor, reactor.callFromThread)
    reactor.run(installSignalHandlers=False)
