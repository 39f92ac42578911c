"""Clients that open and close a session every second, beside sessions that stay."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from tests.chaos.mass import FAILURES, MassSession, join, run_on_clients_host
from tests.chaos.nodes import HostNode
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.wampclient import SUBSCRIBE

_LIMIT_S: Final = 1.0  # for an attempt, which is also the time until the next one
_TRY_S: Final = 0.25  # for one node
_BLAME_S: Final = 1.0  # a killed node's sessions end within this time
_STAYERS: Final = 3  # per node


class Visitors(Feature):
    """Only the kill of its own node may interrupt a session that stays, and only once."""

    def __init__(self, per_node: int) -> None:
        self._per_node: Final = per_node

    def attend(self, stage: Stage) -> Iterator[None]:
        clients = _Clients()
        with ThreadPoolExecutor(1) as thread:
            work = thread.submit(run_on_clients_host, stage.cluster, clients.run(list(stage.cluster), self._per_node))
            try:
                time.sleep(2 * _LIMIT_S)
                yield
            finally:
                clients.is_over.set()
        work.result()
        kills = [each for each in stage.nemesis.history.faults if each.kind == "kill"]
        unused, unexplained = set(itertools.product(range(len(kills)), range(clients.stayers))), []
        for at, node, stayer in clients.interruptions:
            causes = {
                (n, stayer) for n, kill in enumerate(kills) if node in kill.nodes and 0 <= at - kill.begin <= _BLAME_S
            }
            unexplained += [] if causes & unused else [f"P7: session {stayer} on {node} was interrupted without need"]
            unused -= causes
        took_s, attempts = sorted(clients.took_s), len(clients.took_s) + clients.failed
        stage.total(f"attempts with {len(kills)} kills", attempts)
        stage.least("attempts that succeeded within 1 s", 100 * len(took_s) / attempts, "%")
        stage.most("time of a successful attempt, 99.9th percentile", took_s[int(len(took_s) * 0.999)], "s")
        stage.total(f"interruptions of {clients.stayers} sessions that stay", len(clients.interruptions))
        stage.none("of these, not explained by a kill of their own node", len(unexplained))
        stage.broken(*unexplained)

    def watch(self, trial: Trial) -> Watching:
        with trial.survivors[0].session() as session, ThreadPoolExecutor(1) as thread:
            yield Phase.BROKEN
            subscribing = thread.submit(
                lambda: session.subscribe(f"test.kill{trial.fault.number}") and time.monotonic()
            )
            yield Phase.HEALED
        trial.times("next SUBSCRIBED", subscribing.result() - trial.began)


class _Clients:
    """Each client starts at its own node, and tries the others in turn."""

    def __init__(self) -> None:
        self.took_s: Final[list[float]] = []  # of the successful attempts
        self.interruptions: Final[list[tuple[float, str, int]]] = []  # (time, node, client that stays)
        self.failed = self.stayers = 0
        self.is_over: Final = threading.Event()

    async def run(self, nodes: list[HostNode], per_node: int) -> None:
        routes = [nodes[place:] + nodes[:place] for place in range(len(nodes))]
        self.stayers = _STAYERS * len(nodes)
        staying = (self._stay(route, number) for number, route in enumerate(routes * _STAYERS))
        await asyncio.gather(*map(self._come_and_go, routes * per_node), *staying)

    async def _come_and_go(self, route: list[HostNode]) -> None:
        await asyncio.sleep(random.uniform(0, _LIMIT_S))
        while not self.is_over.is_set():
            began = time.monotonic()
            if session := await _attempt(route, began + _LIMIT_S):
                self.took_s.append(time.monotonic() - began)
                await session.leave()
            else:
                self.failed += 1
            await asyncio.sleep(began + _LIMIT_S - time.monotonic())

    async def _stay(self, route: list[HostNode], number: int) -> None:
        for node in itertools.takewhile(lambda _: not self.is_over.is_set(), itertools.cycle(route)):
            with contextlib.suppress(*FAILURES):
                session = await join(node, _LIMIT_S)
                await session.request(SUBSCRIBE, {}, f"test.stay{number}")
                while not (session.ended.done() or self.is_over.is_set()):
                    await asyncio.wait([session.ended], timeout=_LIMIT_S)
                if session.ended.done():
                    self.interruptions.append((session.ended.result(), node.name, number))
                else:
                    await session.leave()


async def _attempt(route: list[HostNode], deadline: float) -> MassSession | None:
    while True:
        for node in route:
            if (left_s := deadline - time.monotonic()) <= 0:
                return None
            with contextlib.suppress(*FAILURES):
                return await join(node, min(_TRY_S, left_s))
        await asyncio.sleep(0.02)
