"""The copies of an application's backends, with one class for each service."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NamedTuple

from twisted.internet.defer import DeferredSemaphore

from tests.simulation.applications.model.application import LOAD_S
from tests.simulation.applications.model.client import (
    CALL,
    ERROR,
    INVOCATION,
    REGISTER,
    YIELD,
    Client,
    Failed,
    Message,
    Session,
    spawn,
)
from tests.simulation.applications.model.site import BACKEND_PORT, Site

CRASH_S = 0.002  # the time that a crashing handler takes
RECONNECT_S = (1, 1.5)


class Invocation(NamedTuple):
    """A call that a copy has received."""

    session: Session
    request: int
    args: list[Any]


class Task(NamedTuple):
    """The arguments of a call, which say what a healthy handler does."""

    name: str
    result_bytes: int = 0
    upload: str = ""
    refusal: str | None = None  # the error that is the right answer
    extra_s: float = 0


Handler = Callable[[Invocation], Awaitable[Any]]


class Copy(Client):
    """One process of a backend. It reconnects after about a second."""

    def __init__(self, site: Site, service: str, number: int) -> None:
        backend = site.application.backends[service]
        super().__init__(site, f"{service}{number}", 0 if backend.one_node else number, backend.transport)
        self._handlers: dict[int, Handler] = {}  # registration id -> handler
        self._backend = backend
        self._concurrency = backend.concurrency if number < backend.copies - backend.unlimited_copies else 0
        self._slots = DeferredSemaphore(backend.slots)
        self.has_registered = False
        site.record.invocations[self.name] = 0
        # Incidents change these.
        self.error: str | None = None
        self.slowdown = 1.0
        self.lag_s = 0.0
        self.hangs_until_s = 0.0

    async def run(self) -> None:
        while True:
            with suppress(Failed):
                await self.join(BACKEND_PORT)
                await self._register_all()
                self.has_registered = True
                self.site.note(f"has registered at {self.node}")
                await self.session.ended
            self.leave()
            self.site.note("is disconnected")
            await self.sleep(self.site.chance.uniform(*RECONNECT_S))

    def on_invocation(self, message: Message) -> None:
        _, request, registration, _, args, *_ = message
        self.site.record.invocations[self.name] += 1
        spawn(self._serve(self._handlers[registration], Invocation(self.session, request, args)))

    async def _register_all(self) -> None:
        raise NotImplementedError

    async def _register(self, uri: str, handler: Handler, *, is_limited: bool = True) -> None:
        options: dict[str, Any] = {"invoke": self._backend.invoke}
        if is_limited and self._concurrency:
            options["concurrency"] = self._concurrency
        registered = await self.ask(REGISTER, options, uri)
        self._handlers[registered[2]] = handler

    async def _serve(self, handler: Handler, invocation: Invocation) -> None:
        try:
            answer = [YIELD, invocation.request, {}, [await handler(invocation)]]
        except Failed as error:
            answer = [ERROR, INVOCATION, invocation.request, {}, str(error)]
        if invocation.session.is_joined:
            invocation.session.send(answer)

    async def work(self, task: object, refusal: str | None = None, extra_s: float = 0) -> None:
        """Occupy a slot for the duration of `task`. Raise `Failed` if the copy is crashing, or with `refusal`."""
        await self._slots.acquire()
        error = self.error or refusal
        self.is_blocked = self._backend.style == "blocking"
        await self.sleep(CRASH_S if error else self._duration_s(task) + extra_s)
        if self.is_blocked:
            self.is_blocked = False
            self.reactor.callLater(0, self.session.read_buffer)
        self._slots.release()
        if error:
            raise Failed(error)

    def _duration_s(self, task: object) -> float:
        """Return a task's duration. Without an incident, it is the same on each copy and in each run."""
        spread = self._backend.spread
        draw = random.Random(f"{self.site.application.seed} task {task}")
        factor = draw.lognormvariate(-(spread**2) / 2, spread)  # 1 on average
        hang_s = max(self.hangs_until_s - self.site.now(), 0)
        return hang_s + factor * (self._backend.duration_s * self.slowdown + self.lag_s)


class Work(Copy):
    """A copy that serves the users' calls."""

    async def _register_all(self) -> None:
        for number in range(self.site.application.procedures):
            await self._register(f"app.work{number}", self._answer)
        await self._register("app.stream", self._stream, is_limited=False)
        await self._register("app.inner", self._inner, is_limited=False)

    async def _answer(self, invocation: Invocation) -> str:
        """Work, and return as many bytes as the caller wants. A nested call passes the upload on."""
        task = Task(*invocation.args)
        await self.work(task.name, task.refusal, task.extra_s)
        if self.site.application.nested:
            await self.ask(CALL, {}, "app.inner", invocation.args)
        return "x" * task.result_bytes

    async def _inner(self, _: Invocation) -> None:
        """Answer a nested call at once."""

    async def _stream(self, invocation: Invocation) -> None:
        while self.site.now() < LOAD_S and invocation.session.is_joined:
            invocation.session.send([YIELD, invocation.request, {"progress": True}, []])
            await self.sleep(1)


class Authenticator(Copy):
    """A copy that admits each user."""

    async def _register_all(self) -> None:
        await self._register("app.authenticate", self._authenticate)

    async def _authenticate(self, invocation: Invocation) -> str:
        authid = invocation.args[1]
        await self.work(authid)
        return "user"


class Authorizer(Copy):
    """A copy that allows each request."""

    async def _register_all(self) -> None:
        await self._register("app.authorize", self._authorize)

    async def _authorize(self, _: Invocation) -> dict[str, bool]:
        await self.work(self.site.chance.random())  # a question does not identify its request
        return {"allow": True, "cache": self.site.application.cache}


class Lookup(Copy):
    """A copy of the second service behind a gateway."""

    async def _register_all(self) -> None:
        await self._register("app.lookup", self._look_up)

    async def _look_up(self, invocation: Invocation) -> None:
        await self.work(Task(*invocation.args).name)


class Device(Copy):
    """A callee with a procedure of its own."""

    async def _register_all(self) -> None:
        await self._register(f"app.{self.name}", self._write)

    async def _write(self, invocation: Invocation) -> None:
        await self.work(Task(*invocation.args).name)
