"""One route of plain events or calls, between two sessions that answer only when the test says so."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, cast

from tests.unit.extensions.uplinks.fake_sessions import ROUTE, FakeSession, settle
from wampha.extensions.uplinks.child.end import End
from wampha.extensions.uplinks.child.procedures import Procedures
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.topics import Topics
from wampha.extensions.uplinks.child.way import race
from wampha_client.relay import Answer, Failure, Handle, Message, Publication, pack, unpack


class StalledSession(FakeSession):
    """A session, and its `End`, that answers a publication or call only when the test says so."""

    def __init__(self) -> None:
        super().__init__()
        self.handlers: Final[list[Callable[[Any], object]]] = []  # of events or calls
        self.waiting: Final[list[Callable[[Failure], object]]] = []  # each ends a request
        self.published: Final[list[Publication]] = []
        self.calls: Final[list[Callable[[Answer], object]]] = []  # each takes an answer
        self.removals = 0  # of subscriptions and registrations
        self.cancellations = 0  # of calls
        self.current: StalledSession | None = self
        self.down_since = 0.0

    async def subscribe(self, uri: str, options: dict[str, Any], on_event: Any, *_: Any) -> Handle:
        self.handlers.append(on_event)
        return Handle(1, self._remove)

    register = subscribe

    def _remove(self) -> None:
        self.removals += 1

    async def ended(self) -> None:
        await asyncio.Event().wait()

    def publish(self, publication: Publication, on_answer: Callable[[Failure], object]) -> None:
        self.published.append(publication)
        self.waiting.append(on_answer)

    def call(self, *arguments: Any) -> Callable[[], None]:
        self.calls.append(arguments[-2])
        self.waiting.append(arguments[-1])
        return self._cancel

    def _cancel(self) -> None:
        self.cancellations += 1

    async def flush(self) -> None:
        await self.ping()

    def catch_up(self, error: Failure = None) -> None:
        while self.waiting:
            self.waiting.pop(0)(error)


class Line:
    def __init__(self, create: type[Topics | Procedures]) -> None:
        self.source: Final = StalledSession()
        self.target: Final = StalledSession()
        self.status: Final = Status(lambda _: None)
        self.way: Final = create(ROUTE, cast(End, self.source), cast(End, self.target), self.status)

    def run(self, steps: Callable[[], Awaitable[None] | None]) -> None:
        async def when_ready() -> None:
            await settle()
            if (rest := steps()) is not None:
                await rest

        asyncio.run(race(self.way.run(), when_ready()))

    def publish(self, number: int, size: int = 0, **details: Any) -> None:
        self.source.handlers[0](Message("log.n", details, pack(number, bytes(size)), number))

    def crossed(self) -> list[int]:
        return [unpack(each.payload)[0][0] for each in self.target.published]
