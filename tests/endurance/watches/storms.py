"""All clients of a killed node reconnect to the other nodes at once."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from collections import Counter
from typing import Final

from tests.chaos.mass import FAILURES, MassSession, allow_descriptors, join
from tests.chaos.nodes import HostNode
from tests.chaos.probes import Stream
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.endurance.watches.churn import largest_mib
from tests.endurance.watches.survivors import judge_stream
from tests.support.wampclient import PUBLISH, SUBSCRIBE

_AT_ONCE: Final = 100  # clients that connect together before the kill
_LIMIT_S: Final = 60.0  # for one storm
_TRY_S: Final = 10.0
_SETTLE_S: Final = 5.0  # until the nodes have freed the memory of the clients


class Storm(Feature):
    """Each client has its own topic. When it has subscribed again, it must get one event exactly once."""

    def __init__(self, clients: int) -> None:
        self._clients: Final = range(clients)
        self._sessions: Final[dict[int, MassSession]] = {}  # client -> its latest session
        self._first_mib = 0.0  # of a survivor, after the first storm

    def watch(self, trial: Trial) -> Watching:
        allow_descriptors(2 * len(self._clients) + 1000)
        self._events = Counter[int]()  # by client
        trial.least("memory of a survivor before all", largest_mib(*trial.survivors), "MiB")
        with Stream(*trial.survivors) as stream, asyncio.Runner() as loop, trial.cluster.clients.inside():
            loop.run(self._gather(trial.node))
            term = trial.survivors[0].status()["term"]
            yield Phase.BROKEN
            loop.run(self._storm(trial))
            trial.none("changes of leader", trial.survivors[0].status()["term"] - term)
            trial.most("memory of a survivor at its peak", largest_mib(*trial.survivors), "MiB")
            for session in self._sessions.values():
                session.drop()
            loop.run(asyncio.sleep(_SETTLE_S))
        judge_stream(trial, stream)
        if self._first_mib:
            ratio = largest_mib(*trial.survivors) / self._first_mib
            trial.most("memory after the last storm, to that after the first", ratio)
        else:
            self._first_mib = largest_mib(*trial.survivors)
            trial.most("memory after the first storm, all clients gone", self._first_mib, "MiB")

    async def _gather(self, node: HostNode) -> None:
        for first in self._clients[::_AT_ONCE]:
            await asyncio.gather(*(self._come(client, node) for client in self._clients[first : first + _AT_ONCE]))

    async def _come(self, client: int, node: HostNode) -> None:
        self._sessions[client] = await join(node, _TRY_S, lambda _: self._events.update([client]))
        await self._sessions[client].request(SUBSCRIBE, {}, f"test.mass{client}")

    async def _come_back(self, client: int, trial: Trial) -> float:
        """Reconnect like a client library, with jitter and exponential backoff. Return the time since the kill."""
        await self._sessions[client].ended
        await asyncio.sleep(trial.chance.random())
        for turn in itertools.count():
            with contextlib.suppress(*FAILURES):
                await self._come(client, trial.survivors[(client + turn) % 2])
                break
            await asyncio.sleep(min(0.1 * 2**turn, 2) * trial.chance.uniform(0.5, 1))
        return time.monotonic() - trial.began

    async def _storm(self, trial: Trial) -> None:
        tasks = [asyncio.create_task(self._come_back(client, trial)) for client in self._clients]
        _, missing = await asyncio.wait(tasks, timeout=_LIMIT_S)
        back_s = sorted(task.result() if task.done() else _LIMIT_S for task in tasks)
        trial.most("95% are back with their subscriptions after", back_s[int(0.95 * len(tasks))], "s")
        trial.most("the last one is back after", back_s[-1], "s")
        publisher = await join(trial.survivors[0], _TRY_S)
        for client in self._clients:
            publisher.tell(PUBLISH, {}, f"test.mass{client}", ["back"])
        await publisher.request(PUBLISH, {"acknowledge": True}, "test.mass", ["last"])
        deadline = time.monotonic() + _TRY_S
        while len(self._events) < len(tasks) and time.monotonic() < deadline:
            await asyncio.sleep(0.1)
        await publisher.leave()
        wrong = sum(self._events[client] != 1 for client in self._clients)
        trial.none(f"clients not back within {_LIMIT_S:g} s", len(missing))
        trial.none("clients that did not get their event exactly once", wrong)
        if missing or wrong:
            trial.broken(f"P4, P5: {len(missing)} clients are not back, and {wrong} did not get exactly one event")
