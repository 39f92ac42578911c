"""The users of an application, whose requests are compared."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any

from twisted.internet.defer import DeferredList, gatherResults

from tests.simulation.applications.model.application import LOAD_S, Greed, Payload
from tests.simulation.applications.model.client import CALL, SUBSCRIBE, Client, Failed, spawn
from tests.simulation.applications.model.record import Outcome, Record
from tests.simulation.applications.model.site import BACKEND_PORT, USER_PORT, Site

BACKOFF = 1.5  # the factor by which the pause grows with each failed login


class Requester(Client):
    """A client that calls the service "work", and records the outcomes."""

    def _credentials(self, authid: str) -> dict[str, Any]:
        has_ticket = "authenticator" in self.site.application.backends
        return {"authmethods": ["ticket"], "authid": authid} if has_ticket else {}

    async def _ask_for_work(self, uri: str, number: int, payload: Payload, options: dict[str, Any]) -> None:
        await self.ask(CALL, options, uri, [f"{self.name}.{number}", payload.result_bytes, "x" * payload.call_bytes])

    async def _measure(self, outcome: Outcome, request: Awaitable[object]) -> None:
        began_s = self.site.now()
        outcome.began_s = round(began_s, 3)
        try:
            await request
            outcome.error = None
        except Failed as error:
            outcome.error = str(error)
        outcome.took_s = round(self.site.now() - began_s, 3)


class User(Requester):
    """A client that logs in, subscribes, calls and leaves. Without a session, all its requests count as failed."""

    def __init__(self, site: Site, number: int) -> None:
        super().__init__(site, f"user{number}", number)
        self._visit = site.application.visit
        self._draw = random.Random(f"{site.application.seed} {self.name}")
        self._login = site.record.plan("login")
        self._subscriptions = [site.record.plan("subscribe") for _ in range(self._visit.topics)]
        self._calls = [site.record.plan("call") for _ in range(self._visit.calls)]

    async def run(self) -> None:
        load = self.site.application.load
        await self.sleep(load.from_s + load.over_s * self._draw.random())
        await self._measure(self._login, self._log_in())
        await gatherResults([spawn(self._subscribe(number)) for number in range(self._visit.topics)])
        if self._visit.together:
            await self._think()
            await gatherResults([spawn(self._call(number)) for number in range(self._visit.calls)])
        else:
            for number in range(self._visit.calls):
                await self._think()
                await self._call(number)
        self.leave()

    async def _log_in(self) -> None:
        details = self._credentials(self.name)
        for attempt in range(1, self._visit.login_attempts):
            with suppress(Failed):
                await self.join(USER_PORT, **details)
                return
            await self.sleep(BACKOFF**attempt * self.site.chance.uniform(0.5, 1.5))
        await self.join(USER_PORT, **details)

    async def _think(self) -> None:
        """Pause, and then reconnect if the session was lost."""
        await self.sleep(self._draw.expovariate(1 / self._visit.think_s))
        if not self._login.error and not self.is_joined:
            with suppress(Failed):
                await self._log_in()

    async def _subscribe(self, number: int) -> None:
        await self._measure(self._subscriptions[number], self.ask(SUBSCRIBE, {}, f"app.room{number}"))

    async def _call(self, number: int) -> None:
        options = {"timeout": self._visit.timeout_s * 1000} if self._visit.timeout_s else {}
        uri = f"app.work{self._draw.randrange(self.site.application.procedures)}"
        request = self._ask_for_work(uri, number, self.site.application.payload, options)
        await self._measure(self._calls[number], request)


class Greedy(Requester):
    """A session of the greedy client. A backend's calls are compared. A careless user may lose, so that others gain."""

    def __init__(self, site: Site, greed: Greed, number: int) -> None:
        super().__init__(site, f"greedy{number}", number)
        self._greed = greed
        record = site.record if greed.kind == "backend" else Record()
        self._unsent = deque(enumerate(record.plan("batch") for _ in range(greed.calls)))

    async def run(self) -> None:
        await self.sleep(self._greed.from_s)
        await self._connect()
        rooms = [self.ask(SUBSCRIBE, {}, f"app.own_room{number}") for number in range(self._greed.topics)]
        await DeferredList([spawn(room) for room in rooms], consumeErrors=True)
        while self._unsent:
            await gatherResults([spawn(self._keep_calling()) for _ in range(self._greed.window)])
            await self._connect()
        self.leave()

    async def _connect(self) -> None:
        while not self.is_joined:
            with suppress(Failed):
                if self._greed.kind == "backend":
                    await self.join(BACKEND_PORT)
                else:
                    await self.join(USER_PORT, **self._credentials("greedy"))
                return
            await self.sleep(1)

    async def _keep_calling(self) -> None:
        while self._unsent and self.is_joined:
            number, outcome = self._unsent.popleft()
            await self._measure(outcome, self._ask_for_work("app.work0", number, self._greed.payload, {}))


class Viewer(Client):
    """A client that follows a stream, and calls it again if it breaks. Its failures are not counted."""

    async def run(self) -> None:
        while self.site.now() < LOAD_S:
            with suppress(Failed):
                await self.join(BACKEND_PORT)
                await self.ask(CALL, {"receive_progress": True}, "app.stream", [self.name])
            self.leave()
            await self.sleep(1)
