"""The Python programs of `watch.py`: `programs.py PLAN FRAMEWORK NAME...`. `user.mjs` is the same user in JavaScript.

A program obeys the commands on the topic `operator`, and answers each with its report on the topic `reports`.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Coroutine
from importlib import import_module
from typing import Any, Final

import jwt

from wampha_client import Call, Event, PresenceChange, WampError, blocking

PLAN: Final = json.loads(sys.argv[1])
FRAMEWORK: Final = sys.argv[2]
Client: Final = import_module(f"wampha_client.{FRAMEWORK}").Client

if FRAMEWORK == "twisted":
    from twisted.internet import defer, reactor, task


def sleep(seconds: float) -> Awaitable[None]:
    return task.deferLater(reactor, seconds) if FRAMEWORK == "twisted" else asyncio.sleep(seconds)


def spawn(work: Coroutine[Any, Any, None]) -> Awaitable[None]:
    return defer.ensureDeferred(work) if FRAMEWORK == "twisted" else asyncio.create_task(work)


class Program:
    """A client, and all that it has noticed."""

    def __init__(self, name: str) -> None:
        self.got: Final[dict[str, list[int]]] = defaultdict(list)  # sender -> the numbers of its events, calls or jobs
        self.pauses: Final[dict[str, float]] = defaultdict(float)  # kind of wait -> the longest, in seconds
        self.counts: Final[dict[str, int]] = defaultdict(int)  # "calls" or "streams" -> those that it began
        self.faults: Final[list[str]] = []
        self.name: Final = name
        self.options: Final = {"realm": PLAN["realm"], "token": self._token, "on_error": self.fault, "proxy": False}
        self.client: Final = Client([PLAN["url"]], **self.options)
        self.tasks: Final[list[Awaitable[None]]] = []
        self.is_sending = False

    async def run(self) -> None:
        async with self.client:
            await self.set_up()
            await self.client.subscribe("operator", self._obey, on_missed=lambda: None).ready()
            await self._report()
            await self.client.closed()

    async def set_up(self) -> None:
        await self.client.call("wamp.session.add_testament", "gone", [self.name], {})
        self.client.on_state(self.fault)

    def start(self) -> None:
        """Begin to send."""

    def fault(self, cause: object) -> None:
        self.faults.append(f"at {time.strftime('%X')}: {cause!r}")

    def note(self, sender: str, number: int) -> None:
        self.got[sender].append(number)

    def waited(self, kind: str, since: float) -> None:
        self.pauses[kind] = max(self.pauses[kind], time.time() - since)

    def next_number(self, kind: str) -> int:
        self.counts[kind] += 1
        return self.counts[kind]

    def _token(self) -> str:
        claims = PLAN["claims"] | {"sub": self.name, "exp": int(time.time() + PLAN["token_s"])}
        return jwt.encode(claims, jwt.PyJWK(jwt.algorithms.HMACAlgorithm.to_jwk(PLAN["secret"], as_dict=True)))

    async def _obey(self, event: Event) -> None:
        self.is_sending = event.args == ["start"]
        if self.is_sending:
            self.start()
        while self.tasks and not self.is_sending:
            await self.tasks.pop()
        await self._report()

    async def _report(self) -> None:
        report = {"got": self.got, "pauses": self.pauses, "counts": self.counts, "faults": self.faults}
        await self.client.publish("reports", self.name, report)


class Backend(Program):
    """The only callee of the users' procedures. It also watches their presence and testaments."""

    async def set_up(self) -> None:
        await super().set_up()
        await self.client.register("count", lambda call: self.note(*call.args), concurrency=10).ready()
        await self.client.register("answer", self._answer, concurrency=10).ready()
        await self.client.register("convert", lambda _: sleep(1), concurrency=20).ready()
        await self.client.subscribe("gone", self.fault).ready()
        await self.client.presence("room", self._on_presence).ready()

    async def _answer(self, _call: Call) -> AsyncIterator[int]:
        for part in range(PLAN["parts"]):
            yield part
            await sleep(PLAN["period_s"])

    def _on_presence(self, _users: object, change: PresenceChange) -> None:
        if change.left:
            self.fault(change)


class Worker(Program):
    """A job worker, which may reconnect. Each job makes two calls."""

    async def set_up(self) -> None:
        await self.client.register("work", self._work, invoke="roundrobin", concurrency=4).ready()

    async def _work(self, call: Call) -> None:
        self.note(*call.args[1:])
        try:
            await self.client.call("convert")
            await self.client.call("convert")
        except WampError as error:
            self.fault(error)


class User(Program):
    """A user who calls and publishes without waiting for answers, and always reads a stream."""

    async def set_up(self) -> None:
        await super().set_up()
        await self.client.subscribe("room", self._on_event).ready()

    def start(self) -> None:
        self.tasks.append(spawn(self._send()))
        self.tasks.append(spawn(self._read_streams()))

    def _on_event(self, event: Event) -> None:
        sender, number, sent_at = event.args
        self.note(sender, number)
        self.waited("event", sent_at)

    async def _send(self) -> None:
        while self.is_sending:
            number = self.next_number("calls")
            self.tasks.append(spawn(self._time("call", self.client.call("count", self.name, number))))
            published = self.client.publish("room", self.name, number, time.time())
            self.tasks.append(spawn(self._time("publication", published)))
            await sleep(PLAN["period_s"])

    async def _time(self, kind: str, answer: Awaitable[object]) -> None:
        began = time.time()
        try:
            await answer
        except WampError as error:
            self.fault(error)
        self.waited(kind, began)

    async def _read_streams(self) -> None:
        while self.is_sending:
            try:
                await self.client.publish("jobs", self.name, self.next_number("streams"))
                await self._read_stream()
            except WampError as error:
                self.fault(error)

    async def _read_stream(self) -> None:
        parts = []
        due_at = time.time()
        async for part in self.client.stream("answer"):
            parts.append(part)
            self.waited("part of a stream", due_at)
            due_at = time.time() + PLAN["period_s"]
        if parts != list(range(PLAN["parts"])):
            self.fault(parts)


class BlockingUser(User):
    """A user whose calls and events go through the blocking client."""

    async def _send(self) -> None:
        with blocking.Client([PLAN["url"]], **self.options) as client:
            await asyncio.to_thread(client.publish, "hello")
            while self.is_sending:
                number = self.next_number("calls")
                await self._time("call", asyncio.to_thread(client.call, "count", self.name, number))
                published = asyncio.to_thread(client.publish, "room", self.name, number, time.time())
                await self._time("publication", published)


async def main() -> None:
    kinds = {"backend": Backend, "worker": Worker, "blocking": BlockingUser}
    programs = [kinds.get(name.partition("-")[0], User)(name) for name in sys.argv[3:]]
    for running in [spawn(each.run()) for each in programs]:
        await running


if FRAMEWORK == "twisted":
    task.react(lambda _: main())
else:
    asyncio.run(main())
