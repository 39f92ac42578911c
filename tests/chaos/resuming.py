"""Kill a node whose clients each follow their own topic, and measure how long all of them need to continue.

    python -m tests.chaos.resuming --clients 10000 --topics 100000

Three nodes run on loopback. One ordered history has an event for each topic. All clients are on one node, which is
killed: first the leader, and in a second cluster a follower. The clients reconnect at once to the other two nodes,
subscribe, and call `wampha.history.resume`. Each topic gets one event while its client is away, and one afterwards.

The exit status is 1 if a client lacks an event, gets one twice or gets `missed`, or if a node loses its lease after the
cluster has recovered from the kill. While no leader is elected, the nodes may be without a lease; that is reported too.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from tests.chaos.mass import MassSession, join_at
from tests.support.nodes import ALL_RIGHTS, REALM, Cluster, NodeProcess
from tests.support.wampclient import CALL, PUBLISH, SUBSCRIBE, AnsweredError, ConnectionEndedError

_WAIT_S: Final = 120.0
_IN_FLIGHT: Final = 1000  # unacknowledged events, and clients that connect at once before the kill


class Follower:
    """A client with its own topic, which follows the procedure in the guide."""

    def __init__(self, number: int) -> None:
        self.topic: Final = f"user.{number}"
        self.values: Final[list[Any]] = []
        self.missed = False
        self.failures: Final[list[str]] = []  # of attempts to connect and catch up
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
            except AnsweredError as error:
                self.failures.append(str(error).partition("{}, ")[2][:80])
                self.session.drop()
            except (OSError, ConnectionEndedError) as error:
                self.failures.append(type(error).__name__)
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


def _cpu_s(nodes: Sequence[NodeProcess]) -> float:
    return sum(int(Path(f"/proc/{node.pid}/schedstat").read_text().split()[0]) for node in nodes) / 1e9


async def _trial(cluster: Cluster, clients: int, topics: int, *, kills_leader: bool) -> dict[str, Any]:
    publisher = await join_at("127.0.0.1", cluster["a"].port, _WAIT_S)
    await _publish(publisher, topics, "before")
    victim = next(node for node in cluster if (node is cluster.leader()) == kills_leader)
    survivors = [node for node in cluster if node is not victim]
    ports, followers = [node.port for node in survivors], [Follower(number) for number in range(clients)]
    for first in range(0, clients, _IN_FLIGHT):
        await asyncio.gather(*(each.attach([victim.port]) for each in followers[first : first + _IN_FLIGHT]))
    publisher.drop()
    publisher = await join_at("127.0.0.1", ports[0], _WAIT_S)
    lost_before = _leases_lost(survivors)
    killed_at = time.monotonic()
    victim.kill()
    await _publish(publisher, clients, "away")
    lost_by_kill, started_at = _leases_lost(survivors), time.monotonic()
    cpu_before_s = _cpu_s(survivors)
    ends = sorted(await asyncio.gather(*(each.attach(ports[:: 1 - n % 2 * 2]) for n, each in enumerate(followers))))
    cpu_s = _cpu_s(survivors) - cpu_before_s
    await _publish(publisher, clients, "after")
    async with asyncio.timeout(_WAIT_S):
        while any("after" not in each.values for each in followers):
            await asyncio.sleep(0.1)
    result = {
        "killed": "leader" if kills_leader else "follower",
        "clients": clients,
        "topics": topics,
        "recovery_and_publishing_s": round(started_at - killed_at, 2),
        "half_continued_s": round(ends[clients // 2] - started_at, 2),
        "all_continued_s": round(ends[-1] - started_at, 2),
        "cpu_of_both_nodes_s": round(cpu_s, 2),
        "failed_attempts": Counter(failure for each in followers for failure in each.failures),
        "wrong_clients": sum(each.missed or each.values != ["away", "after"] for each in followers),
        "leases_lost_by_kill": lost_by_kill - lost_before,
        "leases_lost_by_clients": _leases_lost(survivors) - lost_by_kill,
        "longest_iteration_s": max(node.status()["turns"]["longest_s"] for node in survivors),
    }
    for session in (publisher, *(each.session for each in followers)):
        session.drop()
    return result


def run(folder: Path, clients: int, topics: int, *, kills_leader: bool, **cluster_settings: Any) -> dict[str, Any]:
    """Run one trial in a new cluster, and return its figures."""
    cluster = Cluster(folder)
    history = {"uri": "user.*", "ordered": True, "limit": 500_000, "bytes_max": 256 << 20, "topic_limit": 10}
    for node in cluster:
        node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS], "history": [history]}]
        node.settings["log"]["level"] = "info"
        node.settings["cluster"].update(cluster_settings)
    try:
        cluster.start()
        return asyncio.run(_trial(cluster, clients, max(topics, clients), kills_leader=kills_leader))
    finally:
        for node in cluster:
            if node.running():
                node.kill()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clients", type=int, default=10_000)
    parser.add_argument("--topics", type=int, default=100_000, help="topics in the history")
    given = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    failed = False
    for kills_leader in (True, False):
        with tempfile.TemporaryDirectory() as folder:
            result = run(Path(folder), given.clients, given.topics, kills_leader=kills_leader)
        print(json.dumps(result), flush=True)
        failed |= bool(result["wrong_clients"] or result["leases_lost_by_clients"])
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
