"""The users of an application, whose requests are compared."""

from __future__ import annotations

import random
from collections.abc import Awaitable
from contextlib import suppress

from twisted.internet.defer import gatherResults

from tests.simulation.applications.model.application import LOAD_S
from tests.simulation.applications.model.client import CALL, SUBSCRIBE, Client, Failed, spawn
from tests.simulation.applications.model.record import Outcome
from tests.simulation.applications.model.site import BACKEND_PORT, USER_PORT, Site

BACKOFF = 1.5  # the factor by which the pause grows with each failed login


class User(Client):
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
        has_ticket = "authenticator" in self.site.application.backends
        details = {"authmethods": ["ticket"], "authid": self.name} if has_ticket else {}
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
        await self._measure(self._calls[number], self.ask(CALL, options, uri, [f"{self.name}.{number}"]))

    async def _measure(self, outcome: Outcome, request: Awaitable[object]) -> None:
        began_s = self.site.now()
        outcome.began_s = round(began_s, 3)
        try:
            await request
            outcome.error = None
        except Failed as error:
            outcome.error = str(error)
        outcome.took_s = round(self.site.now() - began_s, 3)


class Viewer(Client):
    """A client that follows a stream, and calls it again if it breaks. Its failures are not counted."""

    async def run(self) -> None:
        while self.site.now() < LOAD_S:
            with suppress(Failed):
                await self.join(BACKEND_PORT)
                await self.ask(CALL, {"receive_progress": True}, "app.stream", [self.name])
            self.leave()
            await self.sleep(1)
