"""Measure how long a node is blocked when a third of a large cluster dies: `python -m bench.deaths`.

One real node is the only voter. The other members exist only in its log: this program proposes their commands and
records their pings. Each client has a session and some topics of its own. The dead nodes' clients then fail over.

The figures are CPU times of event-loop iterations, with garbage collection. The exit status is 1 if one exceeds 100 ms
in a collection, the deaths or the failover.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import socket
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import count, islice
from pathlib import Path
from random import Random
from typing import Any, Final

from bench.paths import EVERYTHING, reactor, run_and_exit
from bench.process import listening_rss_kib
from wampha import tap
from wampha.ledger.raft import RaftLedger
from wampha.messages.payload import Payload
from wampha.state.commands import VERSION, AddRoute, Command, ExtendedReport, Outcome, Owner, Report, Up
from wampha.state.session_updates import Claim, Join, Testament, Transport

GOAL_MS: Final = 100
CLIENTS_PER_REPORT: Final = 40
IN_FLIGHT: Final = 2000  # commands, as in a real cluster
TRANSPORT: Final = Transport("websocket", "json", "tcp4:192.0.2.1:50000")


def start(directory: Path) -> RaftLedger:
    """Start a cluster of one voter, and return its ledger."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    settings = {
        "node": {"name": "n0"},
        "log": {"level": "error"},
        "monitoring": None,
        "realms": [{"name": "realm1", "roles": [{"name": "anonymous", "permissions": [EVERYTHING]}]}],
        "listeners": [{"endpoint": f"unix:{directory}/socket", "auth": {"anonymous": {"role": "anonymous"}}}],
        "cluster": {
            "name": "deaths",
            "listen": f"tcp:{port}:interface=127.0.0.1",
            "advertise": f"127.0.0.1:{port}",
            "secret": "known to this node only",
            "voters": [{"name": "n0", "address": f"127.0.0.1:{port}"}],
        },
    }
    (directory / "node.yaml").write_text(json.dumps(settings))
    options: Any = tap.Options()
    options.parent = {}  # the options of `twistd` itself
    options["config"] = str(directory / "node.yaml")
    tap.makeService(options).startService()
    reactor.startRunning(installSignalHandlers=False)
    gc.unfreeze()
    ledger = next(each for each in gc.get_objects() if type(each) is RaftLedger)
    gc.freeze()
    return ledger


def will(client: int) -> Claim:
    """Return the request of an MQTT device for its client id, with a retained will."""
    testament = Testament(client, f"status.{client:016}", Payload.of(["offline"]), {"retain": True}, {})
    return Claim(client, f"device-{client}", testament, None, silent=False)


class Cluster:
    """The real node's ledger, and the members that this program plays."""

    def __init__(self, ledger: RaftLedger, nodes: int, topics: int, *, wills: bool) -> None:
        self._wills: Final = wills
        self._topics: Final = topics  # of each client
        self.ledger: Final = ledger
        self.alive = [Owner(f"n{number}", number) for number in range(1, nodes)]
        self.iterations_ms: list[float] = []
        self._numbers: Final = count(1)  # of route commands
        self._reports: Final[Counter[Owner]] = Counter()
        self._outcomes: Final[list[Outcome]] = []

    def run(self, until: Callable[[], bool]) -> None:
        """Run the event loop, and time each iteration."""
        while not until():
            member = self.ledger._member
            if member and member.book:
                for owner in self.alive:
                    member.book.record_ping(owner, self.ledger.applied, reactor.seconds())
            began = time.thread_time()
            reactor.runUntilCurrent()
            reactor.doIteration(0.001)
            self.iterations_ms.append((time.thread_time() - began) * 1000)

    def commit(self, commands: Iterator[Command]) -> None:
        """Put the commands through the log."""
        while batch := list(islice(commands, IN_FLIGHT)):
            self._outcomes.clear()
            for command in batch:
                self.ledger.propose(command, self._outcomes.append)
            self.run(until=lambda: len(self._outcomes) == len(batch))
            assert set(self._outcomes) == {Outcome.OK}, set(self._outcomes)

    def connect(self, clients: Sequence[int]) -> Iterator[Command]:
        """Yield the commands that add these clients to the live members in turn."""
        for turn, first in enumerate(range(0, len(clients), CLIENTS_PER_REPORT)):
            owner, group = self.alive[turn % len(self.alive)], clients[first : first + CLIENTS_PER_REPORT]
            self._reports[owner] += 1
            joins = (Join(each, "realm1", f"client-{each}", "user", "ticket", "static", TRANSPORT) for each in group)
            if self._wills:
                facts = (*joins, *map(will, group))
                yield ExtendedReport(owner, self._reports[owner], facts, 1_700_000_000_000, 10**7, 10**9)
            else:
                yield Report(owner, self._reports[owner], tuple(joins))
            for client in group:
                for topic in range(self._topics):
                    yield self.route(owner, f"com.example.client.{client:016}.{topic}", client)

    def route(self, owner: Owner, topic: str, session: int) -> AddRoute:
        return AddRoute(owner, next(self._numbers), "realm1", "exact", topic, session, 1_700_000_000_000)

    def report(self, phase: str, logins: int = 0) -> float:
        """Print the longest iterations since the last report, and return the longest."""
        longest, used_s = sorted(self.iterations_ms, reverse=True)[:3], sum(self.iterations_ms) / 1000
        self.iterations_ms = []
        tables = self.ledger.tables
        rows = f"{len(tables.up):3} nodes {len(tables.session_table):9,} clients"
        rows += f" {sum(map(len, tables.routes.values())):11,} routes {listening_rss_kib(os.getpid()) // 1024:6,} MiB"
        rate = f"   {logins / used_s:,.0f} logins per second of CPU time" if logins else ""
        print(f"{phase:20}{rows}   longest, ms:", *(f"{each:4.0f}" for each in longest), rate, flush=True)
        return longest[0]


def measure(cluster: Cluster, clients: int, deaths: int, *, meta: bool) -> float:
    """Run all phases, and return the longest iteration that counts for the goal, in milliseconds."""
    ledger = cluster.ledger
    cluster.run(until=ledger.serving)
    cluster.commit(Up(owner, (), "", "0", VERSION) for owner in cluster.alive)
    if meta:
        cluster.commit(iter([cluster.route(cluster.alive[-1], "wamp.subscription.on_delete", 1)]))
    cluster.commit(cluster.connect(Random(0).sample(range(1, 2**53), clients)))
    cluster.report("clients connect", clients)

    began = time.thread_time()
    gc.collect()
    cluster.iterations_ms.append((time.thread_time() - began) * 1000)
    longest = [cluster.report("a full collection")]

    began = time.thread_time()
    snapshot = ledger.machine.begin_snapshot()
    cluster.iterations_ms.append((time.thread_time() - began) * 1000)
    snapshot.stop()
    cluster.report("a snapshot starts")

    dead, cluster.alive = cluster.alive[:deaths], cluster.alive[deaths:]
    homeless = [session for owner in dead for session in ledger.tables.session_table.owned(owner)]
    cluster.run(until=lambda: len(ledger.tables.up) == len(cluster.alive) + 1)
    longest.append(cluster.report(f"{deaths} nodes die"))

    cluster.commit(cluster.connect(homeless))
    return max(*longest, cluster.report("clients fail over", len(homeless)))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.deaths", description=__doc__)
    parser.add_argument("--nodes", type=int, default=50)
    parser.add_argument("--clients", type=int, default=300_000)
    parser.add_argument("--deaths", type=int, default=16)
    parser.add_argument("--topics", type=int, default=5, help="of each client")
    parser.add_argument("--meta", action="store_true", help="a client subscribes to wamp.subscription.on_delete")
    parser.add_argument("--wills", action="store_true", help="each client has a key and a retained testament")
    options = parser.parse_args()
    if not 0 < options.deaths < options.nodes - 1:
        parser.error("--deaths must be at least 1, and at least 2 less than --nodes.")

    def run() -> None:
        with tempfile.TemporaryDirectory() as directory:
            cluster = Cluster(start(Path(directory)), options.nodes, options.topics, wills=options.wills)
            longest_ms = measure(cluster, options.clients, options.deaths, meta=options.meta)
        print(
            f"Around the deaths, the longest iteration took {longest_ms:.0f} ms; the goal is {GOAL_MS} ms.", flush=True
        )
        if longest_ms > GOAL_MS:
            os._exit(1)

    run_and_exit(run)


if __name__ == "__main__":
    main()
