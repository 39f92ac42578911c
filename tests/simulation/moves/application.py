"""A sole backend, and users who call, stream, publish and subscribe. They record all that they see."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field

from twisted.internet.defer import Deferred

from tests.simulation.moves.cluster import ORDERED, Machine
from wampha_client import Call, Event, WampError

PLAIN = "news.plain"
PARTS = 6
PART_S = 0.15
WORK_S = (0.0, 0.0, 0.05, 0.3)
FIRST_WORK_S = 0.8  # so that a call outlasts the move
PAUSE_S = (0.03, 0.25)  # between a user's requests

Name = tuple[str, int]  # a request's user and number


@dataclass
class Request:
    kind: str
    name: Name
    sent_at: float
    ended_at: float | None = None
    error: WampError | None = None
    parts: list[int] = field(default_factory=list)
    is_early: bool = False  # its result has overtaken the event before it


class Backend(Machine):
    def serve(self, concurrency: int, invoke: str) -> None:
        self.runs: dict[str, list[Name]] = {"call": [], "stream": []}
        self.published: list[Name] = []
        self.most_calls = 0
        self._calls = 0
        self._streams_until = 0.0
        self.client.register("work", self._work, concurrency=concurrency, invoke=invoke)
        self.client.register("stream", self._stream)

    @property
    def is_idle(self) -> bool:
        return not self._calls and self.world.timeline.time > self._streams_until

    async def _work(self, call: Call) -> None:
        """Publish, and answer without waiting for PUBLISHED."""
        user, number = call.args
        self.runs["call"].append((user, number))
        self._calls += 1
        self.most_calls = max(self.most_calls, self._calls)
        await self.sleep(FIRST_WORK_S if number == 1 else self.world.chance.choice(WORK_S))
        self._calls -= 1
        self.published.append((user, number))
        publication = self.client.publish(topic_of(number), self.name, len(self.published), user, number)
        publication.addErrback(lambda failure: failure.trap(WampError))

    async def _stream(self, call: Call) -> AsyncIterator[int]:
        self.runs["stream"].append(tuple(call.args))
        self._streams_until = self.world.timeline.time + PARTS * PART_S
        for part in range(PARTS):
            await self.sleep(PART_S)
            yield part


class User(Machine):
    def subscribe(self) -> None:
        self.requests: list[Request] = []
        self.events: dict[tuple[str, str], list[int]] = defaultdict(list)  # (topic, publisher) -> its numbers
        self.seen: Counter[Name] = Counter()  # the requests that have caused those events
        self.is_busy = True
        for topic in (PLAIN, ORDERED):
            self.client.subscribe(topic, self._on_event)

    def _on_event(self, event: Event) -> None:
        publisher, place, user, number = event.args
        self.events[event.topic, publisher].append(place)
        self.seen[user, number] += 1

    def work(self) -> None:
        Deferred.fromCoroutine(self._working())

    async def _working(self) -> None:
        self.request("stream")
        self.request("call")
        while self.is_busy:
            self.request(self.world.chance.choices(("call", "publish", "stream"), (6, 3, 1))[0])
            await self.sleep(self.world.chance.uniform(*PAUSE_S))

    def request(self, kind: str) -> None:
        request = Request(kind, (self.name, len(self.requests)), self.world.timeline.time)
        self.requests.append(request)
        send = {"call": self._call, "publish": self._publish, "stream": self._stream}[kind]
        Deferred.fromCoroutine(self._follow(request, send))

    async def _follow(self, request: Request, send: Callable[[Request], Awaitable[None]]) -> None:
        try:
            await send(request)
        except WampError as error:
            request.error = error
        request.ended_at = self.world.timeline.time

    async def _call(self, request: Request) -> None:
        await self.client.call("work", *request.name)
        request.is_early = request.name not in self.seen

    async def _publish(self, request: Request) -> None:
        await self.client.publish(topic_of(request.name[1]), *request.name, *request.name)

    async def _stream(self, request: Request) -> None:
        async for part in self.client.stream("stream", *request.name):
            request.parts.append(part)


def topic_of(number: int) -> str:
    return ORDERED if number % 2 else PLAIN
