"""Open and close sessions continuously while nodes are killed, and measure the success rate.

    python -m tests.chaos.availability [--workers 2] [--leader]

Five voters, with ten clients each. Every second, each client opens and closes a session, with a deadline of one second.
It starts at its own node, and tries the next one after a refusal or 0.25 s without an answer. Every 30 s for five
minutes a node is killed (-9), the leader first, and restarted a second later. Other sessions stay open. Only a kill of
its own node may interrupt such a session, and only once.
At each kill, a client of another node subscribes to a new topic.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.chaos.mass import MassSession, join, run_on_clients_host
from tests.chaos.namespaces import end_on_signals
from tests.chaos.nodes import HostCluster, HostNode
from tests.chaos.results import Figure, Report, finish, options, times
from tests.support.wampclient import SUBSCRIBE, AnsweredError, ConnectionEndedError

LIMIT_S: Final = 1.0  # timeout for an attempt
TRY_S: Final = 0.25  # timeout for one address
PERIOD_S: Final = 1.0
DOWN_S: Final = 1.0
BLAME_S: Final = 1.0  # a killed node's sessions end within this time
SUBSCRIBED_GOAL_S: Final = (0.8, 2.0)  # median and worst time from a kill to the next SUBSCRIBED
WORKERS_MEDIAN_S: Final = 1.2  # the median's goal if a node's workers die with it
_FAILURES: Final = (OSError, ConnectionEndedError, TimeoutError, AnsweredError)


@dataclass(frozen=True)
class Plan:
    """The cluster and the kills of one run."""

    kills: int
    every_s: float
    per_node: int  # clients that open and close sessions
    voters: str
    observers: str = ""
    workers: int = 1  # of each node
    leader: bool = False  # kill the current leader every time

    @property
    def case(self) -> str:
        """The run's name in reports."""
        case = f"{len(self.voters)} voters" + (f", {len(self.observers)} observers" if self.observers else "")
        return case + (f", {self.workers} workers" if self.workers > 1 else "") + (", leader" if self.leader else "")


@dataclass
class Found:
    """The results of one run."""

    took_s: list[float] = field(default_factory=list)  # durations of successful attempts
    failed: list[float] = field(default_factory=list)  # start times of failed attempts
    kills: list[tuple[float, str]] = field(default_factory=list)
    interruptions: list[tuple[float, str, int]] = field(default_factory=list)  # (time, node, long-lived client)
    subscribed_s: list[float] = field(default_factory=list)  # from each kill to the next SUBSCRIBED
    stayers: int = 0

    @property
    def percent(self) -> float:
        """Return the percentage of attempts that succeeded."""
        return 100 * len(self.took_s) / max(1, len(self.took_s) + len(self.failed))

    def unexplained(self) -> list[tuple[float, str, int]]:
        """Find interruptions that follow no kill of their node, or that hit a session twice for the same kill."""
        seen, unexplained = set(), []
        for at, node, stayer in self.interruptions:
            causes = [kill for kill in self.kills if kill[1] == node and 0 <= at - kill[0] <= BLAME_S]
            if not causes or (causes[0], stayer) in seen:
                unexplained.append((at, node, stayer))
            else:
                seen.add((causes[0], stayer))
        return unexplained


class Visitors:
    """All clients of one run."""

    def __init__(self, cluster: HostCluster, found: Found, seed: int) -> None:
        self._cluster: Final = cluster
        self._found: Final = found
        self._chance: Final = random.Random(seed)
        self.over: Final = asyncio.Event()

    def _addresses(self, home: HostNode) -> list[HostNode]:
        nodes = list(self._cluster)
        place = nodes.index(home)
        return nodes[place:] + nodes[:place]

    async def come_and_go(self, home: HostNode) -> None:
        """Run a client that opens and closes a session once a second."""
        addresses = self._addresses(home)
        await asyncio.sleep(self._chance.uniform(0, PERIOD_S))
        while not self.over.is_set():
            began = time.monotonic()
            session = await self._attempt(addresses, began + LIMIT_S)
            if session is None:
                self._found.failed.append(began)
            else:
                self._found.took_s.append(time.monotonic() - began)
                await session.leave()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.over.wait(), max(0.0, began + PERIOD_S - time.monotonic()))

    async def _attempt(self, addresses: Sequence[HostNode], deadline: float) -> MassSession | None:
        while True:
            for node in addresses:
                left = deadline - time.monotonic()
                if left <= 0:
                    return None
                with contextlib.suppress(*_FAILURES):
                    return await join(node, min(TRY_S, left))
            await asyncio.sleep(0.02)

    async def stay(self, home: HostNode, number: int) -> None:
        """Run a client that keeps its session, and fails over to the next node when it is interrupted."""
        addresses = self._addresses(home)
        self._found.stayers += 1
        while not self.over.is_set():
            for node in addresses:
                try:
                    session = await join(node, LIMIT_S)
                    await session.request(SUBSCRIBE, {}, f"test.stay{number}")
                except _FAILURES:
                    continue
                over = asyncio.ensure_future(self.over.wait())
                await asyncio.wait([session.ended, over], return_when=asyncio.FIRST_COMPLETED)
                if self.over.is_set():
                    await session.leave()
                    return
                self._found.interruptions.append((session.ended.result(), node.name, number))

    async def kill(self, plan: Plan) -> None:
        """Kill and restart the nodes one after another, the leader first."""
        leader = await asyncio.to_thread(self._cluster.leader)
        order = [leader, *(node for node in self._cluster if node is not leader)]
        for number in range(plan.kills):
            await asyncio.sleep(plan.every_s / 2)
            victim = await asyncio.to_thread(self._cluster.leader) if plan.leader else order[number % len(order)]
            subscriber = await join(self._addresses(victim)[1], LIMIT_S)
            began = time.monotonic()
            self._found.kills.append((began, victim.name))
            await asyncio.to_thread(victim.kill)
            await asyncio.gather(self._subscribe(subscriber, began), self._restart(victim))
            subscribed = f"SUBSCRIBED after {self._found.subscribed_s[-1]:.2f} s"
            print(f"killed and restarted {victim.name}: {subscribed}, {self._found.percent:.3f} % so far", flush=True)
            await asyncio.sleep(max(0.0, plan.every_s / 2 - DOWN_S))

    async def _subscribe(self, session: MassSession, killed_at: float) -> None:
        await session.request(SUBSCRIBE, {}, f"test.kill{len(self._found.kills)}")
        self._found.subscribed_s.append(time.monotonic() - killed_at)
        await session.leave()

    async def _restart(self, node: HostNode) -> None:
        await asyncio.sleep(DOWN_S)
        await asyncio.to_thread(node.launch)


async def _visit(cluster: HostCluster, found: Found, plan: Plan) -> None:
    visitors = Visitors(cluster, found, seed=0)
    tasks = [asyncio.ensure_future(visitors.come_and_go(node)) for node in cluster for _ in range(plan.per_node)]
    tasks += [asyncio.ensure_future(visitors.stay(node, number)) for number, node in enumerate([*cluster] * 3)]
    await visitors.kill(plan)
    visitors.over.set()
    await asyncio.gather(*tasks)


def run(plan: Plan) -> list[Report]:
    """Run once on a fresh cluster."""
    found = Found()
    with tempfile.TemporaryDirectory() as folder, HostCluster(Path(folder), plan.voters, plan.observers) as cluster:
        for node in cluster:
            node.settings["node"]["workers"] = plan.workers
        cluster.start().wait_until_whole()
        run_on_clients_host(cluster, _visit(cluster, found, plan))
    took = sorted(found.took_s)
    unexplained = found.unexplained()
    median, worst = SUBSCRIBED_GOAL_S
    report = Report("availability", plan.case)
    report.add(
        Figure((1, 2), f"attempts with {len(found.kills)} kills", len(found.took_s) + len(found.failed)),
        Figure((1, 2), "attempts that succeeded within 1 s", found.percent, "%", 99.9, least=True),
        Figure((1, 2), "attempts that failed", len(found.failed)),
        Figure((1, 2), "time of a successful attempt, 99.9th percentile", took[int(len(took) * 0.999)], "s"),
        Figure((1, 2), f"interruptions of {found.stayers} sessions that stay", len(found.interruptions)),
        Figure((1, 2), "of these, not explained by a kill of their own node", len(unexplained), goal=0),
        *times((1, 2), "next SUBSCRIBED", found.subscribed_s, worst, WORKERS_MEDIAN_S if plan.workers > 1 else median),
    )
    report.violations += [
        f"P7: session {number} on {node} was interrupted without need" for _, node, number in unexplained
    ]
    return [report]


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--every", type=float, default=30.0, metavar="SECONDS", help="time from kill to kill (30)")
    parser.add_argument(
        "--observers", action="store_true", help="three voters and two observers instead of five voters"
    )
    parser.add_argument("--workers", type=int, default=1, help="worker processes of each node, which die with it (1)")
    parser.add_argument("--leader", action="store_true", help="kill the current leader every time")
    arguments = parser.parse_args()
    end_on_signals()
    members = ("abc", "de") if arguments.observers else ("abcde", "")
    plan = Plan(arguments.kills, arguments.every, 10, *members, workers=arguments.workers, leader=arguments.leader)
    finish(run(plan), arguments.record)


if __name__ == "__main__":
    main()
