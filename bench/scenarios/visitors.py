"""Short-lived and long-lived clients of the availability scenario. Each records its successes and failures."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from tests.chaos.mass import MassSession, join_at
from tests.support.wampclient import (
    CALL,
    PUBLISH,
    REGISTER,
    SUBSCRIBE,
    AnsweredError,
    ConnectionEndedError,
)

PERIOD_S: Final = 1.0  # interval between a client's attempts
CONNECT_S: Final = 0.25  # initial timeout for a session at one address
GROWTH: Final = 2.0  # backoff factor after all addresses failed; keeps reconnects from overloading a router
CONNECT_MAX_S: Final = 2.0
ANSWER_S: Final = 2.0  # timeout for a reply
PATIENCE_S: Final = 10.0  # timeout for a whole attempt, over all addresses
PROMPT_S: Final = 1.0
AGAIN_S: Final = 0.05
EVENTS_PER_S: Final = 50  # per long-lived pair
LATE_S: Final = 5.0  # timeout for the last events
LOOK_S: Final = 0.05  # interval between checks of the clients' own lag
PROCEDURE: Final = "scenario.echo"
GAP: Final = "wampha.link.on_gap"
KINDS: Final = ("open a session", "publish", "call", "subscribe")
PLAIN: Final = "open a session without failover"
_FAILURES: Final = (OSError, ConnectionEndedError, TimeoutError, AnsweredError)


@dataclass(frozen=True)
class Door:
    """A node's client address."""

    node: str
    address: str
    port: int


@dataclass
class Tries:
    """All attempts, as (scheduled time, kind, seconds to succeed or None)."""

    all: list[tuple[float, str, float | None]] = field(default_factory=list)

    def share(self, within_s: float, kinds: Sequence[str] = KINDS) -> float:
        """Return the percentage of attempts that succeeded within `within_s`."""
        took = [took for _, kind, took in self.all if kind in kinds]
        return 100 * sum(each is not None and each <= within_s for each in took) / len(took)

    def slowest_s(self) -> float:
        """Return the time of the slowest successful attempt, excluding the plain clients."""
        return max((took for _, kind, took in self.all if took is not None and kind != PLAIN), default=0.0)

    def by_second(self, began: float, within_s: float) -> list[float]:
        """Return the success rate for each second."""
        seconds: dict[int, list[bool]] = {}
        for at, kind, took in self.all:
            if kind != PLAIN:
                seconds.setdefault(int(at - began), []).append(took is not None and took <= within_s)
        return [round(100 * sum(tries) / len(tries), 1) for _, tries in sorted(seconds.items())]


@dataclass
class Kept:
    """Delivery counts for acknowledged events between long-lived sessions."""

    events: int = 0
    lost: int = 0
    announced: int = 0  # also lost, but in a gap that was announced to the subscriber
    doubled: int = 0
    swapped: int = 0
    losses: list[str] = field(default_factory=list)


class Visitors:
    """All clients of one run. Setting `over` stops them."""

    def __init__(self, doors: Sequence[Door], seed: int, *, gaps: bool) -> None:
        """Set `gaps` if the router announces gaps."""
        self.tries: Final = Tries()
        self.kept: Final = Kept()
        self.over: Final = asyncio.Event()
        self.late_s = 0.0  # the clients' largest lag, caused by their own busy CPU
        self._doors: Final = list(doors)
        self._chance: Final = random.Random(seed)
        self._numbers: Final = itertools.count()
        self._gaps: Final = gaps

    async def run(self, count: int, faults: Any) -> None:
        """Run `count` short-lived clients and the long-lived ones until `faults` ends."""
        callees = [asyncio.ensure_future(self._answer_calls(door)) for door in self._doors]
        await asyncio.sleep(0.5)
        tasks = [asyncio.ensure_future(self._come_and_go(number, count)) for number in range(count)]
        pairs = zip(self._doors, [*self._doors[1:], self._doors[0]], strict=True)
        tasks += [asyncio.ensure_future(self._stay(*pair)) for pair in pairs]
        tasks.append(asyncio.ensure_future(self._watch_itself()))
        try:
            await faults
        finally:
            self.over.set()
            await asyncio.gather(*tasks)
            await asyncio.gather(*callees)

    async def _wait(self, seconds: float) -> None:
        """Sleep, but not past the end of the run."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.over.wait(), max(0.0, seconds))

    async def _watch_itself(self) -> None:
        while not self.over.is_set():
            due = time.monotonic() + LOOK_S
            await asyncio.sleep(LOOK_S)
            self.late_s = max(self.late_s, time.monotonic() - due)

    # ---- short-lived sessions

    async def _come_and_go(self, number: int, count: int) -> None:
        """Make one attempt per second, and time each from its scheduled start.

        A client makes one attempt at a time, as a person does. An attempt that becomes due meanwhile waits and is late.
        """
        due = time.monotonic() + PERIOD_S * number / count
        for turn in itertools.count():
            await self._wait(due - time.monotonic())
            if self.over.is_set():
                return
            plain = number % 8 == 7
            await self._try(PLAIN if plain else KINDS[(turn + number) % len(KINDS)], due, number)
            due += PERIOD_S

    async def _try(self, kind: str, due: float, number: int) -> None:
        home = number % len(self._doors)
        doors = self._doors[home:] + self._doors[:home]
        if kind == PLAIN:
            done = await self._attempt(kind, doors[0], PROMPT_S)
        else:
            done = await self._insist(kind, due, doors)
        self.tries.all.append((due, kind, time.monotonic() - due if done else None))

    async def _insist(self, kind: str, due: float, doors: Sequence[Door]) -> bool:
        """Try each address in turn, and repeat with exponential backoff."""
        connect_s, pause_s = CONNECT_S, AGAIN_S
        for number, door in enumerate(itertools.cycle(doors), 1):
            left = due + PATIENCE_S - time.monotonic()
            if left <= 0 or await self._attempt(kind, door, left, connect_s):
                return left > 0
            await asyncio.sleep(self._chance.uniform(0.5, 1.0) * pause_s)
            if number % len(doors) == 0:
                connect_s, pause_s = min(CONNECT_MAX_S, GROWTH * connect_s), min(PERIOD_S, GROWTH * pause_s)
        return False

    async def _attempt(self, kind: str, door: Door, left_s: float, connect_s: float = PROMPT_S) -> bool:
        session = None
        try:
            session = await join_at(door.address, door.port, min(connect_s, left_s))
            async with asyncio.timeout(min(ANSWER_S, left_s)):
                return await self._work(kind, session)
        except _FAILURES:
            return False
        finally:
            if session:
                session.drop()

    async def _work(self, kind: str, session: MassSession) -> bool:
        number = next(self._numbers)
        if kind == "publish":
            await session.request(PUBLISH, {"acknowledge": True}, "scenario.news", [number])
        elif kind == "subscribe":
            await session.request(SUBSCRIBE, {}, f"scenario.fresh{number}")
        elif kind == "call":
            return bool((await session.request(CALL, {}, PROCEDURE, [number]))[3] == [number])
        return True

    async def _answer_calls(self, home: Door) -> None:
        """Run a callee on one node, and reconnect when its session ends."""
        while not self.over.is_set():
            try:
                session = await join_at(home.address, home.port, ANSWER_S)
                await session.request(REGISTER, {"invoke": "roundrobin"}, PROCEDURE)
            except _FAILURES:
                await self._wait(AGAIN_S)
                continue
            await self._until_the_end_of(session)
            session.drop()

    async def _until_the_end_of(self, *sessions: MassSession) -> None:
        over = asyncio.ensure_future(self.over.wait())
        ends: list[asyncio.Future[Any]] = [over, *(session.ended for session in sessions)]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        over.cancel()

    # ---- long-lived sessions

    async def _stay(self, publishes: Door, hears: Door) -> None:
        """Run a publisher and a subscriber on different nodes. Start a new pair when either session ends."""
        while not self.over.is_set():
            pair = Pair(f"scenario.stay{next(self._numbers)}", (publishes.node, hears.node))
            try:
                await pair.open(publishes, hears, self._gaps)
            except _FAILURES:
                pair.close()
                await self._wait(AGAIN_S)
                continue
            while not self.over.is_set() and pair.stays:
                pair.publish()
                await self._wait(1 / EVENTS_PER_S)
            await pair.settle()
            pair.judge(self.kept)
            pair.close()


class Pair:
    """One publisher and one subscriber, for as long as both sessions live."""

    def __init__(self, topic: str, nodes: tuple[str, str]) -> None:
        self._topic: Final = topic
        self._nodes: Final = nodes  # (publisher's node, subscriber's node)
        self._sessions: Final[list[MassSession]] = []
        self._heard: Final[list[int]] = []
        self._gaps: Final[list[int]] = []  # number of events received before each announced gap
        self._published: Final[list[float]] = []
        self._acknowledged: Final[set[int]] = set()

    async def open(self, publishes: Door, hears: Door, gaps: bool) -> None:
        """Subscribe, then connect the publisher."""
        subscriber = await join_at(hears.address, hears.port, ANSWER_S, self._on_event)
        self._sessions.append(subscriber)
        async with asyncio.timeout(PATIENCE_S):
            await subscriber.request(SUBSCRIBE, {}, self._topic)
            if gaps:
                await subscriber.request(SUBSCRIBE, {}, GAP)
        self._sessions.append(await join_at(publishes.address, publishes.port, ANSWER_S))

    @property
    def stays(self) -> bool:
        """Return True if both sessions are open."""
        return not any(session.ended.done() for session in self._sessions)

    def publish(self) -> None:
        """Publish one event, and record its acknowledgement when it arrives."""
        number = len(self._published)
        self._published.append(time.monotonic())
        answer = self._sessions[1].request(PUBLISH, {"acknowledge": True}, self._topic, ["event", number])

        def answered(answer: asyncio.Future[list[Any]]) -> None:
            if not answer.cancelled() and answer.exception() is None:
                self._acknowledged.add(number)

        answer.add_done_callback(answered)

    async def settle(self) -> None:
        """Wait for events in flight."""
        deadline = time.monotonic() + LATE_S
        while self.stays and time.monotonic() < deadline and len(set(self._heard)) < len(self._published):
            await asyncio.sleep(0.02)

    def judge(self, kept: Kept) -> None:
        """Add this pair's delivery counts. If a session ended, ignore the events after the last one received."""
        heard = [-1, *self._heard]
        kept.doubled += len(heard) - len(set(heard))
        kept.swapped += sum(after < before for before, after in itertools.pairwise(heard))
        if self.stays:
            heard.append(len(self._published))
        kept.events += max(heard)
        known = set(heard)
        for place, (before, after) in enumerate(itertools.pairwise(heard)):
            missing = [number for number in range(before + 1, after) if number not in known]
            missing = [number for number in missing if number in self._acknowledged]
            if not missing:
                continue
            announced = place in self._gaps  # a gap is announced before the next event
            kept.announced += len(missing) if announced else 0
            kept.lost += 0 if announced else len(missing)
            kept.losses.append(
                f"{' to '.join(self._nodes)}: {len(missing)} events from number {missing[0]} on, "
                f"published at {self._published[missing[0]]:.3f}" + (", announced" if announced else "")
            )

    def close(self) -> None:
        """End both sessions."""
        for session in self._sessions:
            session.drop()

    def _on_event(self, message: list[Any]) -> None:
        if message[4][0] == "event":
            self._heard.append(message[4][1])
        elif message[4][:2] == list(self._nodes):
            self._gaps.append(len(self._heard))
