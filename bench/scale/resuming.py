"""Kill a node whose clients each follow their own topic, and measure how long all of them need to continue.

Three nodes run on loopback. One ordered history has an event for each topic. All clients are on one node, which is
killed: first the leader, and in a second cluster a follower. The clients reconnect at once to the other two nodes,
subscribe, and call `wampha.history.resume`. Each topic gets one event while its client is away, and one afterwards.

The exit status is 1 if a client lacks an event, gets one twice or gets `missed`, or if a node loses its lease after the
cluster has recovered from the kill.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import cpu_s
from tests.chaos.mass import MassSession, join_at
from tests.support.nodes import ALL_RIGHTS, REALM, Cluster, NodeProcess
from tests.support.wampclient import CALL, PUBLISH, SUBSCRIBE, AnsweredError, ConnectionEndedError

WRONG: Final = "clients lack an event, got one twice or got `missed`"
_LEASES: Final = "leases lost while they resume"
_WAIT_S: Final = 120.0
_IN_FLIGHT: Final = 1000  # unacknowledged events, and clients that connect at once before the kill


class Follower:
    """A client with its own topic, which follows the procedure in the guide."""

    def __init__(self, number: int) -> None:
        self.topic: Final = f"user.{number}"
        self.values: Final[list[Any]] = []
        self.missed = False
        self.failures = 0  # of attempts to connect and catch up
        self.session: MassSession
        self._position: int | None = None
        self._epoch: str | None = None
        self._held: list[tuple[int, Any]] | None = None

    async def attach(self, ports: Sequence[int]) -> float:
        """Connect until it succeeds, and catch up. Return the time of that."""
        for attempt in range(1000):
            try:
                self.session = await join_at("127.0.0.1", ports[attempt % len(ports)], _WAIT_S, self._on_live)
                await self._catch_up()
                return time.monotonic()
            except AnsweredError:
                self.session.drop()
            except (OSError, ConnectionEndedError):
                pass
            self.failures += 1
            await asyncio.sleep(0.5)
        raise TimeoutError(self.topic)

    async def _catch_up(self) -> None:
        self._held = held = []
        subscription, more = (await self.session.request(SUBSCRIBE, {}, self.topic))[2], True
        while more:
            arguments = [subscription, self._position, self._epoch]
            (page,) = (await self.session.request(CALL, {}, "wampha.history.resume", arguments))[3]
            for event in page["events"]:
                self._deliver(event["publication"], event["args"][0])
            self._position, self._epoch, more = page["position"], page["epoch"], page["more"]
            self.missed |= page["missed"]
        self._held = None
        for event in held:
            self._deliver(*event)

    def _on_live(self, event: list[Any]) -> None:
        if self._held is None:
            self._deliver(event[2], event[4][0])
        else:
            self._held.append((event[2], event[4][0]))

    def _deliver(self, publication: int, value: Any) -> None:
        if publication > (self._position or 0):
            self._position = publication
            self.values.append(value)


async def _publish(publisher: MassSession, topics: int, value: str) -> None:
    for first in range(0, topics, _IN_FLIGHT):
        numbers = range(first, min(first + _IN_FLIGHT, topics))
        await asyncio.gather(
            *(publisher.request(PUBLISH, {"acknowledge": True}, f"user.{n}", [value]) for n in numbers)
        )


def _leases_lost(nodes: Sequence[NodeProcess]) -> int:
    return sum(node.status()["counters"].get("leases_lost", 0) for node in nodes)


async def _trial(cluster: Cluster, clients: int, topics: int, *, kills_leader: bool) -> dict[str, float]:
    publisher = await join_at("127.0.0.1", cluster["a"].port, _WAIT_S)
    await _publish(publisher, topics, "before")
    victim = next(node for node in cluster if (node is cluster.leader()) == kills_leader)
    survivors = [node for node in cluster if node is not victim]
    ports, followers = [node.port for node in survivors], [Follower(number) for number in range(clients)]
    for first in range(0, clients, _IN_FLIGHT):
        await asyncio.gather(*(each.attach([victim.port]) for each in followers[first : first + _IN_FLIGHT]))
    publisher.drop()
    publisher = await join_at("127.0.0.1", ports[0], _WAIT_S)
    victim.kill()
    await _publish(publisher, clients, "away")
    lost_by_kill, started_at = _leases_lost(survivors), time.monotonic()
    cpu_before_s = cpu_s(pids := [node.pid for node in survivors])
    ends = sorted(await asyncio.gather(*(each.attach(ports[:: 1 - n % 2 * 2]) for n, each in enumerate(followers))))
    used_s = cpu_s(pids) - cpu_before_s
    await _publish(publisher, clients, "after")
    async with asyncio.timeout(_WAIT_S):
        while any("after" not in each.values for each in followers):
            await asyncio.sleep(0.1)
    for session in (publisher, *(each.session for each in followers)):
        session.drop()
    return {
        "until all have resumed, s": ends[-1] - started_at,
        "CPU time of both other nodes, s": used_s,
        "failed attempts": sum(each.failures for each in followers),
        "longest iteration, s": max(node.status()["turns"]["longest_s"] for node in survivors),
        _LEASES: _leases_lost(survivors) - lost_by_kill,
        WRONG: sum(each.missed or each.values != ["away", "after"] for each in followers),
    }


def run(folder: Path, clients: int, topics: int, *, kills_leader: bool, patient: bool = False) -> dict[str, float]:
    """Run one trial in a new cluster, and return its figures."""
    cluster = Cluster(folder, patient=patient)
    history = {"uri": "user.*", "ordered": True, "limit": 500_000, "bytes_max": 256 << 20, "topic_limit": 10}
    for node in cluster:
        node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS], "history": [history]}]
    try:
        return asyncio.run(_trial(cluster.start(), clients, topics, kills_leader=kills_leader))
    finally:
        for node in filter(NodeProcess.running, cluster):
            node.kill()


def main(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--clients", type=int, default=10_000, help="the history has ten times as many topics")
    clients, trials = parser.parse_args(argv).clients, []
    for kills_leader in (True, False):
        with tempfile.TemporaryDirectory() as folder:
            trials.append(run(Path(folder), clients, 10 * clients, kills_leader=kills_leader))
    if wrong := sum(each.pop(WRONG) for each in trials):
        report.fault(f"{wrong} {WRONG}")
    for name in trials[0]:
        report.add(name, [each[name] for each in trials], goal=0 if name == _LEASES else None)
    return int(any(each[_LEASES] for each in trials))


if __name__ == "__main__":
    run_benchmark(main)
