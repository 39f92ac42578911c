"""Measure how long a node is blocked when a third of a large cluster dies.

One real node is the only voter. The other members exist only in its log: this program proposes their commands and
records their pings. Each client has a session and some topics of its own. The dead nodes' clients then fail over.

The figures are CPU times of event-loop iterations, with garbage collection. The exit status is 1 if one exceeds 100 ms
in a collection, the deaths or the failover.
"""

from __future__ import annotations

import gc
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import count, islice
from random import Random
from typing import Final

from bench.figures.results import Figure
from bench.rig import embedded
from bench.rig.command import SHORT, Report, new_parser
from bench.rig.embedded import GOAL_MS, reactor, run_and_exit
from bench.rig.process import listening_rss_kib
from bench.rig.routers import Wampha
from wampha.ledger.raft import RaftLedger
from wampha.messages.payload import Payload
from wampha.state.commands import VERSION, AddRoute, Command, ExtendedReport, Incarnation, Outcome, Up
from wampha.state.commands import Report as SessionReport
from wampha.state.session_updates import Claim, Join, Testament, Transport

NODES, DEATHS = 20, 7
CLIENTS_PER_REPORT: Final = 40
IN_FLIGHT: Final = 2000  # commands, as in a real cluster
TRANSPORT: Final = Transport("websocket", "json", "tcp4:192.0.2.1:50000")


def will(client: int) -> Claim:
    """Return the request of an MQTT device for its client id, with a retained will."""
    testament = Testament(client, f"status.{client:016}", Payload.of(["offline"]), {"retain": True}, {})
    return Claim(client, f"device-{client}", testament, None, silent=False)


class Cluster:
    """The real node's ledger, and the members that this program plays."""

    def __init__(self, ledger: RaftLedger, topics: int, *, wills: bool) -> None:
        self._wills: Final = wills
        self._topics: Final = topics  # of each client
        self.ledger: Final = ledger
        self.alive = [Incarnation(f"n{number}", number) for number in range(1, NODES)]
        self.iterations_ms: list[float] = []
        self._numbers: Final = count(1)  # of route commands
        self._reports: Final[Counter[Incarnation]] = Counter()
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
                yield SessionReport(owner, self._reports[owner], tuple(joins))
            for client in group:
                for topic in range(self._topics):
                    yield self.route(owner, f"com.example.client.{client:016}.{topic}", client)

    def route(self, owner: Incarnation, topic: str, session: int) -> AddRoute:
        return AddRoute(owner, next(self._numbers), "realm1", "exact", topic, session, 1_700_000_000_000)

    def finish(self, phase: str, add: Callable[..., Figure], goal: float | None = None, logins: int = 0) -> None:
        """Report the longest iteration since the last phase. After logins, also report their rate and the memory."""
        add(f"{phase}, ms", [max(self.iterations_ms)], goal=goal)
        if logins:
            add(f"{phase}: logins per CPU second", [1000 * logins / sum(self.iterations_ms)])
            add(f"{phase}: memory, MiB", [listening_rss_kib(os.getpid()) / 1024])
        self.iterations_ms = []


def measure(cluster: Cluster, clients: int, add: Callable[..., Figure], *, meta: bool) -> None:
    ledger = cluster.ledger
    cluster.run(until=ledger.serving)
    cluster.commit(Up(owner, (), "", "0", VERSION) for owner in cluster.alive)
    if meta:
        cluster.commit(iter([cluster.route(cluster.alive[-1], "wamp.subscription.on_delete", 1)]))
    cluster.commit(cluster.connect(Random(0).sample(range(1, 2**53), clients)))
    cluster.finish("filling", add, logins=clients)

    began = time.thread_time()
    gc.collect()
    cluster.iterations_ms.append((time.thread_time() - began) * 1000)
    cluster.finish("full garbage collection", add, GOAL_MS)

    began = time.thread_time()
    snapshot = ledger.machine.begin_snapshot()
    cluster.iterations_ms.append((time.thread_time() - began) * 1000)
    snapshot.stop()
    cluster.finish("a snapshot starts", add)

    dead, cluster.alive = cluster.alive[:DEATHS], cluster.alive[DEATHS:]
    homeless = [session for owner in dead for session in ledger.tables.session_table.owned(owner)]
    cluster.run(until=lambda: len(ledger.tables.up) == len(cluster.alive) + 1)
    cluster.finish(f"{DEATHS} nodes die", add, GOAL_MS)

    cluster.commit(cluster.connect(homeless))
    cluster.finish("failover", add, GOAL_MS, len(homeless))


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--clients", type=int, default=1_000_000)
    parser.add_argument("--topics", type=int, default=5, help="of each client")
    parser.add_argument("--meta", action="store_true", help="a client subscribes to wamp.subscription.on_delete")
    parser.add_argument("--wills", action="store_true", help="each client has a key and a retained testament")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    case = f"{options.topics} topic{'s' * (options.topics != 1)}" + ", meta" * options.meta + ", wills" * options.wills
    node = embedded.start(Wampha().cluster(1)[0])
    assert isinstance(node.ledger, RaftLedger)
    cluster = Cluster(node.ledger, options.topics, wills=options.wills)
    measure(cluster, options.clients, partial(report.add, case=case), meta=options.meta)
    return report.status(short=options.short)


if __name__ == "__main__":
    run_and_exit(run)
