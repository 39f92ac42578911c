"""The ordinary users. They call, chat, enter and leave rooms, publish jobs and log in, and must lose nothing."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from tests.endurance.sharing.backends import Backends
from tests.endurance.sharing.checklist import DEVICE, USERS
from tests.endurance.sharing.client import Doors, Failed, Session, spawn
from tests.support import wampclient as wamp

CALL_S: Final = 0.06
_ROOMS: Final = 10  # in which the users chat
_QUIET_ROOMS: Final = 20  # each has one old message, which must stay
_LATE_S: Final = 15.0  # for the last events and jobs


@dataclass
class Experience:
    """The ordinary users' observations during one case."""

    waits_s: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))  # kind of request -> waits
    losses: Counter[str] = field(default_factory=Counter)  # description -> how often
    messages: dict[str, int] = field(default_factory=dict)  # acknowledged text -> its room
    mails: set[str] = field(default_factory=set)  # acknowledged jobs


class OrdinaryUsers:
    """Fifty users and a device. They take turns at each activity, at a steady rate that ignores the answers."""

    def __init__(self, doors: Doors, backends: Backends) -> None:
        self._sessions: Final[dict[str, Session]] = {}  # user -> its session
        self._quiet_rooms: Final[dict[int, Session]] = {}  # subscription id -> a member
        self._doors: Final = doors
        self._backends: Final = backends
        self._turns: Final = itertools.cycle(USERS)
        self._numbers: Final = itertools.count(1000)
        self._experience = Experience()

    async def arrive(self) -> None:
        self.backend = await self._doors.join("worker")
        self._device = await self._doors.join(DEVICE)
        for name in USERS:
            session = self._sessions[name] = await self._doors.join(name)
            await session.subscribe(f"room.{_room_of(name)}")
        for number, name in enumerate(USERS[:_QUIET_ROOMS], start=_ROOMS):
            session = self._sessions[name]
            self._quiet_rooms[await session.subscribe(f"room.{number}")] = session
            await session.publish(f"room.{number}", "an old message")

    async def leave(self) -> None:
        for session in (self.backend, self._device, *self._sessions.values()):
            session.abort()

    async def live_during(self, trouble: Awaitable[None]) -> Experience:
        self._experience = Experience()
        requests: list[asyncio.Task[None]] = []

        async def repeat(kind: str, activity: Callable[[str], Awaitable[float | None]], per_s: float) -> None:
            while True:
                requests.append(spawn(self._attempt(kind, activity)))
                await asyncio.sleep(1 / per_s)

        activities = [
            spawn(repeat("call", self._call, 12)),
            spawn(repeat("call of a blocking backend", self._call_blocking, 4)),
            spawn(repeat("entry into a room", self._enter, 2)),
            spawn(repeat("removal from a room", self._remove, 0.5)),
            spawn(repeat("message", self._say, 4)),
            spawn(repeat("job", self._mail, 2)),
            spawn(repeat("retained event", self._report_state, 1)),
            spawn(repeat("login", self._log_in, 1)),
        ]
        try:
            await trouble
        finally:
            for activity in activities:
                activity.cancel()
        await asyncio.gather(*requests)
        await self._count_missing()
        return self._experience

    async def _attempt(self, kind: str, activity: Callable[[str], Awaitable[float | None]]) -> None:
        """Run an activity for the next user. Its wait is its duration, unless it returns a part of that."""
        began = time.monotonic()
        try:
            wait_s = await activity(next(self._turns))
        except Failed as error:
            self._experience.losses[f"{kind}: {error}"] += 1
        else:
            self._experience.waits_s[kind].append(time.monotonic() - began if wait_s is None else wait_s)

    async def _call(self, name: str) -> float:
        return await self._wait_for_handler(name, "api.work", CALL_S)

    async def _call_blocking(self, name: str) -> float:
        return await self._wait_for_handler(name, "api.picture", 0)

    async def _wait_for_handler(self, name: str, procedure: str, seconds: float) -> float:
        sent = time.monotonic()
        result = await self._sessions[name].call(procedure, seconds)
        return float(result["began"] - sent)

    async def _enter(self, name: str) -> float:
        began = time.monotonic()
        subscription = await self._sessions[name].subscribe(f"room.{next(self._numbers)}")
        wait_s = time.monotonic() - began
        await self._sessions[name].ask(wamp.UNSUBSCRIBE, subscription)
        return wait_s

    async def _remove(self, name: str) -> float:
        topic = f"room.{next(self._numbers)}"
        await self._sessions[name].subscribe(topic)
        self._backends.authorizer.removed[topic] = name
        began = time.monotonic()
        result = await self.backend.ask(wamp.CALL, {}, "wampha.authorizer.purge", [name, True, topic])
        if "partial" in str(result):
            raise Failed("a node has not confirmed it")
        return time.monotonic() - began

    async def _say(self, name: str) -> None:
        text = f"message {next(self._numbers)}"
        await self._sessions[name].publish(f"room.{_room_of(name)}", text)
        self._experience.messages[text] = _room_of(name)

    async def _mail(self, name: str) -> None:
        address = f"{next(self._numbers)}@example.com"
        await self._sessions[name].publish("jobs.mail", address)
        self._experience.mails.add(address)

    async def _report_state(self, _: str) -> None:
        """Publish a state that grows, so that it needs more room in the store each time."""
        await self._device.publish(f"device.{DEVICE}.state", "x" * 3 * next(self._numbers), retain=True)

    async def _log_in(self, name: str) -> None:
        session = await self._doors.join(name)
        session.abort()

    async def _count_missing(self) -> None:
        deadline = time.monotonic() + _LATE_S
        while self._undelivered() and time.monotonic() < deadline:
            await asyncio.sleep(0.1)
        self._experience.losses += self._undelivered()
        for subscription, member in self._quiet_rooms.items():
            await self._attempt("look at a quiet room", lambda _, s=subscription, m=member: _scroll_back(m, s))

    def _undelivered(self) -> Counter[str]:
        missing = Counter({"job: it has not run": len(self._experience.mails - self._backends.mails)})
        for name, session in self._sessions.items():
            due = {text for text, room in self._experience.messages.items() if room == _room_of(name)}
            missing["message: a member has not got it"] += len(due.difference(session.events))
        return +missing


def _room_of(name: str) -> int:
    return USERS.index(name) % _ROOMS


async def _scroll_back(member: Session, subscription: int) -> None:
    if "an old message" not in await member.rewind(subscription):
        raise Failed("its history is empty")
