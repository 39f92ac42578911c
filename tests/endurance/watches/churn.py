"""Clients that come and go as fast as they can. When the last one is gone, no state may remain."""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final

from tests.chaos.mass import MassSession, join, run_on_clients_host
from tests.chaos.nodes import HostNode
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support import wampclient as wamp

_CLIENTS: Final = 60
_TOPICS: Final = 5000
_LOOKS: Final = 40  # samples of the memory
_JOIN_S: Final = 30.0
_EMPTY_S: Final = 20.0
_DESCRIPTORS_SPARE: Final = 5


class Churn(Feature):
    """Each session subscribes, registers, publishes and calls. Half of them clean up, and half say GOODBYE."""

    def __init__(self, operations: int) -> None:
        self._operations, self._done = operations, 0
        self._mib: Final[list[float]] = []  # of the largest node

    def watch(self, trial: Trial) -> Watching:
        cluster = trial.cluster
        descriptors = {node: node.status()["file_descriptors"] for node in cluster}
        yield Phase.REMOVED
        run_on_clients_host(cluster, self._run(trial))
        ended = time.monotonic()
        trial.total("operations", self._done)
        trial.least("operations a second", self._done / (ended - trial.began))
        trial.most("entries in a node's Raft log at the end", max(node.status()["log_entries"] for node in cluster))
        while (left := _left(descriptors)) and time.monotonic() < ended + _EMPTY_S:
            time.sleep(0.1)
        trial.none("rows, sessions or descriptors left at the end", len(left))
        trial.broken(*left)
        later = [*self._mib[_LOOKS // 4 :], largest_mib(*cluster)]
        trial.most("memory of the largest node after a quarter of them", later[0], "MiB")
        trial.most("highest memory after that, to it", max(later) / later[0])
        cluster.wait_until_equal(_EMPTY_S)
        trial.most("bytes that a node has logged", max(len(node.log()) for node in cluster))

    async def _run(self, trial: Trial) -> None:
        await asyncio.gather(*(self._come_and_go(trial) for _ in range(_CLIENTS)))

    async def _come_and_go(self, trial: Trial) -> None:
        chance = trial.chance
        while self._done < self._operations:
            session = await join(chance.choice(list(trial.cluster)), _JOIN_S)
            topics = [f"test.churn.{number}" for number in chance.sample(range(_TOPICS), chance.randint(1, 4))]
            subscriptions = [await self._ask(session, wamp.SUBSCRIBE, {}, topic) for topic in topics]
            registration = await self._ask(session, wamp.REGISTER, {}, procedure := f"test.churn.{session.id}")
            for topic in topics:
                await self._ask(session, wamp.PUBLISH, {"acknowledge": True}, topic, [session.id])
                await self._ask(session, wamp.CALL, {}, procedure, [session.id])
            if chance.random() < 0.5:
                for subscription in subscriptions:
                    await self._ask(session, wamp.UNSUBSCRIBE, subscription[2])
                await self._ask(session, wamp.UNREGISTER, registration[2])
            if chance.random() < 0.5:
                await session.leave()
            session.drop()
            self._done += 2
            if self._done > (len(self._mib) + 1) * self._operations / _LOOKS:
                self._mib.append(largest_mib(*trial.cluster))

    async def _ask(self, session: MassSession, code: int, *rest: Any) -> list[Any]:
        self._done += 1
        return await session.request(code, *rest)


def largest_mib(*nodes: HostNode) -> float:
    return max(node.resident_bytes() for node in nodes) / 2**20


def _left(descriptors: dict[HostNode, int]) -> list[str]:
    """Describe the rows, sessions and descriptors that nodes still hold."""
    left = []
    for node, before in descriptors.items():
        most = {"routes": 0, "registrations": 0, "sessions": 0, "file_descriptors": before + _DESCRIPTORS_SPARE}
        status = node.status()
        left += [f"P10: {node.name} still has {status[what]} {what}" for what in most if status[what] > most[what]]
    return left
