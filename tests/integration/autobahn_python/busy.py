"""A backend and a frontend under load. The plan's `fault` disturbs each move.

The backend publishes events and has a testament. The frontend subscribes and calls. From `press` to `ease`, it also
makes streams. `queue` leaves calls waiting at the frontend's node until the next move, which returns them.
"""

from __future__ import annotations

import itertools
import time
import uuid
from collections.abc import Callable
from typing import Any, Final

import txaio
from library import LOG, PLAN, connect, count_moves, serve, spawn

# isort: split
from autobahn.wamp.types import CallOptions, PublishOptions, RegisterOptions

from wampha_client.autobahn._session import MovableSession

STEP_S: Final = 0.05
QUEUED_CALLS: Final = 3
PARTS: Final = 10
BLOCKED_S: Final = 3.5  # a node waits 3 s for each step
FACTS: Final = (
    "joins",
    "leaves",
    "events_at_leaves",
    "published",
    "events",
    "ran",
    "answered",
    "failed",
    "testaments",
    "repeats",
    "dequeued",
)
PREFIX: Final = f"p{uuid.uuid4().hex}."


def after(method_name: str, action: Callable[..., object]) -> None:
    """Call `action` with the arguments of each call of a `MovableSession`'s method, behind that method."""
    method = getattr(MovableSession, method_name)

    def wrapper(session: MovableSession, *args: Any) -> Any:
        result = method(session, *args)
        action(*args)
        return result

    setattr(MovableSession, method_name, wrapper)


def spoil_token() -> None:
    ask = MovableSession.ask_to_resume
    MovableSession.ask_to_resume = lambda session, new, token: ask(session, new, token[::-1])


def lose_welcome(new: Any, _token: str) -> None:
    new.on_message = lambda _welcome: new.drop("The test has cut the connection.")


def block(*_args: object) -> None:
    time.sleep(BLOCKED_S)


FAULTS: Final[dict[str, Callable[[], object]]] = {
    "blocked at the offer": lambda: after("_on_offer", block),
    "blocked before the token": lambda: after("hold", block),
    "blocked before WELCOME": lambda: after("ask_to_resume", block),
    "wrong token": spoil_token,
    "lost HELLO": lambda: after("ask_to_resume", lambda new, _token: new.drop("The test has cut the connection.")),
    "lost WELCOME": lambda: after("ask_to_resume", lose_welcome),
    "lost after WELCOME": lambda: after("resume_on", lambda new: new.drop("The test has cut the connection.")),
}


class Busy:
    def __init__(self) -> None:
        self.numbers: Final = itertools.count()
        self.facts: Final[dict[str, list[Any]]] = {name: [] for name in FACTS}
        self.pending = 0
        self.is_pressing = False
        self.is_running = True

    async def start(self) -> None:
        after("_repeat", self.facts["repeats"].append)
        if "fault" in PLAN:
            FAULTS[PLAN["fault"]]()
        backend_urls = PLAN.get("backend_urls", PLAN["urls"][1:] + PLAN["urls"][:1])
        for urls, work in ((backend_urls, self.backend), (PLAN["urls"], self.frontend)):
            joins = len(self.facts["joins"])
            connect(
                urls,
                PLAN.get("login", {}),
                join=lambda *args, work=work: self.on_join(work, *args),
                leave=self.on_leave,
            )
            while len(self.facts["joins"]) == joins:
                await txaio.sleep(STEP_S)
        spawn(self.load())

    def on_join(self, work: Callable[[Any], Any], session: Any, _details: object) -> None:
        spawn(work(session))

    def on_leave(self, _session: object, details: Any) -> None:
        self.facts["leaves"].append([time.time(), details.reason])
        self.facts["events_at_leaves"].append(len(self.facts["events"]))

    async def backend(self, session: Any) -> None:
        def echo(value: dict[str, Any]) -> object:
            self.facts["ran"].append(value["number"])
            return value

        async def queued(value: dict[str, Any]) -> object:
            while not count_moves():
                await txaio.sleep(STEP_S)
            self.facts["dequeued"].append(value["number"])
            return value

        async def stream(details: Any) -> None:
            for part in range(PARTS):
                details.progress(part)
                await txaio.sleep(STEP_S)

        await session.register(echo, PREFIX + "echo")
        await session.register(queued, PREFIX + "queued", RegisterOptions(concurrency=1, invoke="roundrobin"))
        await session.register(stream, PREFIX + "stream", RegisterOptions(details_arg="details"))
        await session.call("wamp.session.add_testament", PREFIX + "will", ["gone"], {})
        self.publisher = session
        self.facts["joins"].append(time.time())

    async def frontend(self, session: Any) -> None:
        await session.subscribe(self.facts["events"].append, PREFIX + "tick")
        await session.subscribe(self.facts["testaments"].append, PREFIX + "will")
        self.caller = session
        self.facts["joins"].append(time.time())

    async def load(self) -> None:
        while self.is_running:
            number = next(self.numbers)
            if self.publisher.is_attached():
                self.publish(number)
            if self.caller.is_attached():
                spawn(self.follow(self.call_echo(number)))
                if self.is_pressing and number % 5 == 0:
                    spawn(self.follow(self.call_stream()))
            await txaio.sleep(STEP_S)

    def publish(self, number: int) -> None:
        async def publish() -> None:
            options = PublishOptions(acknowledge=bool(number % 2))
            acknowledged = self.publisher.publish(PREFIX + "tick", number, options=options)
            self.facts["published"].append(number)
            if acknowledged is not None:
                await acknowledged

        spawn(self.follow(publish()))

    async def call_with_changing_value(self, name: str, number: int) -> None:
        value = {"number": number, "data": b"\xff"}
        answer = self.caller.call(PREFIX + name, value)
        value.clear()  # a message that waits must not see this
        assert await answer == {"number": number, "data": b"\xff"}

    async def call_echo(self, number: int) -> None:
        await self.call_with_changing_value("echo", number)
        self.facts["answered"].append(number)

    async def call_stream(self) -> None:
        parts: list[int] = []
        await self.caller.call(PREFIX + "stream", options=CallOptions(on_progress=parts.append))
        await txaio.sleep(0)  # asyncio may run the last callback later
        assert parts == list(range(PARTS)), parts

    async def follow(self, request: Any) -> None:
        self.pending += 1
        try:
            await request
        except Exception as error:
            self.facts["failed"].append(getattr(error, "error", repr(error)))
        self.pending -= 1

    async def press(self) -> None:
        self.is_pressing = True
        await txaio.sleep(4 * STEP_S)

    async def ease(self) -> None:
        self.is_pressing = False

    async def queue(self) -> None:
        for number in range(QUEUED_CALLS):
            spawn(self.follow(self.call_with_changing_value("queued", number)))

    async def report(self) -> dict[str, Any]:
        return {**self.facts, "pending": self.pending, "moves": count_moves(), "log": LOG}

    async def finish(self) -> dict[str, Any]:
        """End the load, and wait up to five seconds for the last answers and events."""
        self.is_running = False
        for _ in range(100):
            await txaio.sleep(STEP_S)
            has_all_events = self.facts["leaves"] or self.facts["events"][-1:] == self.facts["published"][-1:]
            if has_all_events and not self.pending:
                break
        return await self.report()


serve(Busy())
