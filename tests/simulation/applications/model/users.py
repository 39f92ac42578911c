"""The users of an application, whose requests are compared."""

from __future__ import annotations

import random
from collections import deque
from contextlib import suppress
from functools import lru_cache
from typing import Any

from twisted.internet.defer import gatherResults

from tests.simulation.applications.model.application import LOAD_S, Gateway, Greed, Payload
from tests.simulation.applications.model.backends import Task
from tests.simulation.applications.model.client import CALL, PUBLISH, SUBSCRIBE, Client, Failed, spawn
from tests.simulation.applications.model.site import BACKEND_PORT, USER_PORT, Site

BACKOFF = 1.5  # the factor by which the pause grows with each failed login
RECONNECT_S = 0.1
BEATS = 12  # the pings of a busy client, and its publications
BEAT_S = 1.25
WATCHED_S = 30  # a stream's parts are counted for this long
PERIOD_S = 2  # a stream has a part each second


@lru_cache(maxsize=4)
def filler(size: int) -> str:
    """Return a payload that all calls of this size share."""
    return "x" * size


class Requester(Client):
    """A client that calls the service "work", and records the outcomes."""

    def _credentials(self, authid: str) -> dict[str, Any]:
        has_ticket = "authenticator" in self.site.application.backends
        return {"authmethods": ["ticket"], "authid": authid} if has_ticket else {}

    async def _connect(self, role: str, authid: str) -> None:
        while not self.is_joined:
            with suppress(Failed):
                if role == "backend":
                    await self.join(BACKEND_PORT)
                else:
                    await self.join(USER_PORT, **self._credentials(authid))
                return
            await self.sleep(1)

    async def _stay_connected(self, role: str, authid: str) -> None:
        while True:
            await self._connect(role, authid)
            await self.session.ended
            await self.sleep(RECONNECT_S)

    def _task(self, number: int, payload: Payload) -> Task:
        task = Task(f"{self.name}.{number}", payload.result_bytes, filler(payload.call_bytes))
        refusals = self.site.application.refusals
        if refusals and random.Random(f"{self.site.application.seed} {task.name}").random() < refusals.share:
            return task._replace(refusal=refusals.error)
        return task

    async def _ask_for(self, uri: str, task: Task, timeout_s: int = 0, cancel_after_s: float = 0) -> None:
        """Call a procedure. A rightful error counts as its result."""
        options = {"timeout": timeout_s * 1000} if timeout_s else {}
        try:
            await self.ask(CALL, options, uri, task, cancel_after_s=cancel_after_s)
        except Failed as error:
            if str(error) != task.refusal:
                raise

    async def _ask_as_visitor(self, uri: str, task: Task) -> None:
        visit = self.site.application.visit
        if visit.cancels:
            await self._ask_for(uri, task, cancel_after_s=visit.timeout_s)
        else:
            await self._ask_for(uri, task, timeout_s=visit.timeout_s)


class Chatter:
    """The pings and publications that a busy client sends beside its calls."""

    def __init__(self, client: Client, participant: str) -> None:
        self._client = client
        self._pings = [client.site.record.plan(f"{participant} ping") for _ in range(BEATS)]
        self._publications = [client.site.record.plan(f"{participant} publish") for _ in range(BEATS)]

    async def run(self) -> None:
        client = self._client
        requests = []
        for ping, publication in zip(self._pings, self._publications, strict=True):
            await client.sleep(BEAT_S)
            requests.append(spawn(client.measure(ping, client.ping())))
            requests.append(spawn(client.measure(publication, client.ask(PUBLISH, {"acknowledge": True}, "app.state"))))
        await gatherResults(requests)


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
        await self.measure(self._login, self._log_in())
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
        await self.measure(self._subscriptions[number], self.ask(SUBSCRIBE, {}, f"app.room{number}"))

    async def _call(self, number: int) -> None:
        uri = f"app.work{self._draw.randrange(self.site.application.procedures)}"
        request = self._ask_as_visitor(uri, self._task(number, self.site.application.payload))
        await self.measure(self._calls[number], request)


class Greedy(Requester):
    """A session of the greedy client: a backend with a batch, or a heavy user. The first also pings and publishes."""

    def __init__(self, site: Site, greed: Greed, number: int) -> None:
        super().__init__(site, f"greedy{number}", number)
        self._greed = greed
        participant = "batch" if greed.kind == "backend" else "heavy user"
        self._rooms = [site.record.plan(f"{participant} subscribe") for _ in range(greed.topics)]
        self._unsent = deque(enumerate(site.record.plan(participant) for _ in range(greed.calls)))
        self._chatter = Chatter(self, participant) if number == 0 else None

    async def run(self) -> None:
        await self.sleep(self._greed.from_s)
        await self._connect(self._greed.kind, "greedy")
        spawn(self._stay_connected(self._greed.kind, "greedy"))
        await gatherResults([spawn(self._subscribe(number)) for number in range(self._greed.topics)])
        activities = [spawn(self._keep_calling()) for _ in range(self._greed.window)]
        if self._chatter:
            activities.append(spawn(self._chatter.run()))
        await gatherResults(activities)

    async def _subscribe(self, number: int) -> None:
        await self.measure(self._rooms[number], self.ask(SUBSCRIBE, {}, f"app.own_room{number}"))

    async def _keep_calling(self) -> None:
        while self._unsent:
            if self.is_joined:
                number, outcome = self._unsent.popleft()
                await self.measure(outcome, self._call(number))
            else:
                await self.sleep(1)

    async def _call(self, number: int) -> None:
        """Make a call. If the client cancels it, the confirmation counts as its result."""
        task = self._task(number, self._greed.payload)
        refusals = self.site.application.refusals
        if refusals and number < refusals.first:
            task = task._replace(refusal=refusals.error)
        began_s = self.site.now()
        try:
            await self._ask_for("app.work0", task, cancel_after_s=self._greed.cancels_after_s)
        except Failed as error:
            has_canceled = 0 < self._greed.cancels_after_s <= self.site.now() - began_s
            if not (has_canceled and str(error) == "wamp.error.canceled"):
                raise


class GatewaySession(Requester):
    """A gateway. It reconnects at once, and the calls of its people fail meanwhile."""

    def __init__(self, site: Site, gateway: Gateway) -> None:
        super().__init__(site, "gateway", 0)
        self._gateway = gateway
        self._chatter = Chatter(self, "gateway")

    async def run(self) -> None:
        application = self.site.application
        spawn(self._stay_connected(self._gateway.role, self.name))
        activities = [spawn(self._chatter.run())]
        for number in range(self._gateway.calls):
            at_s = 1 + number * self._gateway.over_s / self._gateway.calls
            task = self._task(number, self._gateway.payload)
            uri = f"app.work{number % application.procedures}"
            activities.append(spawn(self._call("gateway call", at_s, uri, task)))
            if "lookup" in application.backends:
                activities.append(spawn(self._call("gateway lookup", at_s, "app.lookup", Task(task.name))))
        await gatherResults(activities)

    async def _call(self, kind: str, at_s: float, uri: str, task: Task) -> None:
        outcome = self.site.record.plan(kind)
        await self.sleep(at_s)
        await self.measure(outcome, self._ask_as_visitor(uri, task))


class Updater(Requester):
    """A backend that serves nobody. It only sends a transfer."""

    async def run(self) -> None:
        await self._stay_connected("backend", self.name)


class LongCaller(Requester):
    """A client that makes an ordinary call for each copy, and then a long one."""

    async def run(self) -> None:
        application = self.site.application
        long_call = self.site.record.plan("long caller")
        others = [self.site.record.plan("long caller") for _ in range(application.backends["work"].copies)]
        await self._connect("backend", self.name)
        for number, outcome in enumerate(others):
            spawn(self.measure(outcome, self._ask_for("app.work0", Task(f"{self.name}.{number}"))))
        await self.sleep(application.greed.from_s - 0.5)
        await self.measure(long_call, self._ask_for("app.work0", Task(self.name, extra_s=application.long_call_s)))


class Viewer(Client):
    """A client that follows a stream, and calls it again if it breaks. Each period without a part is a failure."""

    def __init__(self, site: Site, name: str, home: int, uri: str) -> None:
        super().__init__(site, name, home)
        self._uri = uri
        self._periods = [site.record.plan("stream") for _ in range(WATCHED_S // PERIOD_S)]

    def on_progress(self) -> None:
        if self.site.now() < WATCHED_S:
            outcome = self._periods[int(self.site.now() // PERIOD_S)]
            outcome.began_s = round(self.site.now(), 3)
            outcome.error = None

    async def run(self) -> None:
        spawn(self._follow())
        await self.sleep(WATCHED_S)

    async def _follow(self) -> None:
        while self.site.now() < LOAD_S:
            with suppress(Failed):
                await self.join(BACKEND_PORT)
                await self.ask(CALL, {"receive_progress": True}, self._uri, [self.name])
            self.leave()
            await self.sleep(1)
