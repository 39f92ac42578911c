"""Availability: every 20 seconds a node is killed, paused (5 s), partitioned (5 s) or restarted.

Each of 40 clients makes one *attempt* a second: it opens a session and, three times in four, publishes, calls or
subscribes.
It fails over to the next node after a refusal, 0.25 s without a session, or 2 s without an answer. It doubles these
timeouts after trying all nodes, and gives up after 10 s. Every eighth client tries one node once, and counts only in
the row "without failover".

One long-lived pair of sessions per node exchanges 50 events a second. Losses count only while both sessions live. An
*announced gap* is a loss that the meta event `wampha.link.on_gap` reported. The last three rows test races between two
healthy nodes; linked Crossbar.io nodes ran only these tests.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Protocol

from bench.errors import BenchError
from bench.process import RouterProcess
from bench.routers import Crossbar, Router, Wampha
from bench.scenarios import crossbar_links, races
from bench.scenarios.results import Recorder
from bench.scenarios.setup import Setup, each, part
from bench.scenarios.visitors import KINDS, PATIENCE_S, PLAIN, PROMPT_S, Door, Visitors
from tests.chaos.mass import run_on_clients_host
from tests.chaos.namespaces import why_impossible
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode

TITLE: Final = "Availability"
EVERY_S: Final = 20.0
BROKEN_S: Final = 5.0  # duration of a pause or a partition
DOWN_S: Final = 1.0  # from a process's exit to its restart
CLIENTS: Final = 40
LATE_S: Final = 0.1  # if the clients lag by more, their own delay distorts the times
LINKED_S: Final = 5.0  # router links connect within a second or two
LIMITS: Final = (
    "One node fails at a time. A standalone router cannot be partitioned, and serves no clients until it is back.",
    "All nodes run on one machine.",
    "The 2019 paper killed a node every 30 s on one core, and counted sessions opened within 1 s. Its own router (5 "
    "nodes) served 1.2 %, Crossbar.io (1 node) 88.4 %, and the Emitter broker (5 nodes) 100.0 %.",
)
FAULTS: Final = ("kill", "pause", "cut", "restart")


class Breakable(Protocol):
    """A target for fault injection. Each method returns when the fault is over."""

    kinds: tuple[str, ...]

    def victims(self) -> Iterator[str]:
        """Yield the next victims: node names, or `leader`."""

    def hit(self, kind: str, victim: str, broken_s: float) -> str:
        """Inject the fault, and return the node's name."""


class BrokenCluster:
    """A wampha cluster with each node on its own host."""

    kinds: tuple[str, ...] = FAULTS

    def __init__(self, cluster: HostCluster, seed: int) -> None:
        self._cluster: Final = cluster
        self._nemesis: Final = Nemesis(cluster)
        self._chance: Final = random.Random(seed)

    def victims(self) -> Iterator[str]:
        """Yield the leader, the first node and a random node in turn."""
        names = [node.name for node in self._cluster]
        while True:
            yield from ("leader", names[0], self._chance.choice(names))

    def hit(self, kind: str, victim: str, broken_s: float) -> str:
        """Inject the fault, then remove it."""
        node = self._cluster.leader() if victim == "leader" else self._cluster[victim]
        if kind == "pause":
            self._nemesis.pause(node)
            time.sleep(broken_s)
            self._nemesis.resume(node)
        elif kind == "cut":
            self._nemesis.isolate([node])
            time.sleep(broken_s)
            self._nemesis.heal()
        else:
            self._end(node, kind)
            time.sleep(DOWN_S)
            self._nemesis.start(node)
        return node.name

    def _end(self, node: HostNode, kind: str) -> None:
        if kind == "kill":
            self._nemesis.kill(node)
        else:
            self._nemesis.leave(node)
            node.wait_for_end()


class BrokenProcess:
    """A router in one process group on loopback. It has no peers, so it cannot be partitioned."""

    kinds: tuple[str, ...] = ("kill", "pause", "restart")

    def __init__(self, start: Callable[[], RouterProcess]) -> None:
        self._start: Final = start
        self.process = start()

    def victims(self) -> Iterator[str]:
        """Yield the router itself."""
        return itertools.repeat("1")

    def hit(self, kind: str, victim: str, broken_s: float) -> str:
        """Inject the fault, then remove it."""
        if kind == "pause":
            self.process.signal(signal.SIGSTOP)
            time.sleep(broken_s)
            self.process.signal(signal.SIGCONT)
            return victim
        if kind == "kill":
            self.process.signal(signal.SIGKILL)
        self.process.stop()
        time.sleep(DOWN_S)
        self.process = self._start()
        return victim


async def _break(target: Breakable, seconds: float, every_s: float, faults: list[dict[str, Any]], tell: Any) -> None:
    """Inject faults one at a time, rotating through the kinds and the victims."""
    began, victims = time.monotonic(), target.victims()
    for number in itertools.count():
        due = began + every_s * (number + 0.25)
        if due + 0.75 * every_s > began + seconds + 0.01:
            break
        await asyncio.sleep(max(0.0, due - time.monotonic()))
        kind = target.kinds[number % len(target.kinds)]
        victim = next(victims)
        if number % len(target.kinds) == 0 and number:
            victim = next(victims)  # otherwise each kind would always hit the same victim
        at = time.monotonic()
        broken_s = min(BROKEN_S, every_s / 4)
        node = await asyncio.to_thread(target.hit, kind, victim, broken_s)
        faults.append({"at": round(at - began, 1), "until": round(time.monotonic() - began, 1), "kind": kind})
        tell(f"{kind} of node {node} is over")
    await asyncio.sleep(max(0.0, began + seconds - time.monotonic()))


def _note(record: Recorder, router: str, visitors: Visitors, faults: list[dict[str, Any]], began: float) -> None:
    tries, kept = visitors.tries, visitors.kept
    count = sum(kind != PLAIN for _, kind, _ in tries.all)
    note = "the clients themselves were late: other work ran on the machine" if visitors.late_s > LATE_S else ""
    record.add(router, "faults", "", len(faults))
    record.add(router, "attempts", "", count)
    record.add(router, f"served within {PATIENCE_S:g} s", "%", tries.share(PATIENCE_S))
    record.add(router, f"served within {PROMPT_S:g} s", "%", tries.share(PROMPT_S), note=note)
    for kind in KINDS:
        record.add(router, f"{kind}: within {PROMPT_S:g} s", "%", tries.share(PROMPT_S, [kind]))
    record.add(router, f"{PLAIN}: within {PROMPT_S:g} s", "%", tries.share(PROMPT_S, [PLAIN]))
    record.add(router, "slowest successful attempt", "s", tries.slowest_s())
    record.add(router, "client scheduling delay, maximum", "ms", 1000 * visitors.late_s)
    record.add(router, "events between long-lived sessions", "", kept.events)
    record.add(router, "lost without notice", "", kept.lost)
    record.add(router, "lost in an announced gap", "", kept.announced)
    record.add(router, "duplicated or reordered", "", kept.doubled + kept.swapped)
    record.results.series[router] = {"served": tries.by_second(began, PROMPT_S), "faults": faults}
    failed = [f"{kind} at {at - began:.1f} s" for at, kind, took in tries.all if took is None and kind != PLAIN]
    record.results.series[router]["failed"] = failed[:100]
    record.results.series[router]["losses"] = kept.losses[:100]


def measure(setup: Setup, record: Recorder) -> None:
    """Measure wampha with 1, 3 and 5 nodes, then the peers."""
    sizes = {3: 8.0} if setup.short else {3: 300.0, 5: 200.0, 1: 160.0}
    every_s = 2.0 if setup.short else EVERY_S
    if why := why_impossible():
        record.absent("wampha", why)
    else:
        for size, seconds in sizes.items():
            with part(record, f"wampha, {size} nodes"):
                _measure_cluster(setup, record, size, seconds, every_s)
    each(record, [setup.wampha, *setup.peers], lambda router: _races(setup, record, router))
    each(record, setup.peers, lambda peer: _measure_peer(setup, record, peer, 8.0 if setup.short else 160.0, every_s))


def _races(setup: Setup, record: Recorder, router: Router) -> None:
    """Test races between dependent clients on two healthy nodes."""
    folder = setup.folder("races") / "nodes"
    if isinstance(router, Wampha):
        size = 2 if setup.short else 3
        launches, name = router.launch_cluster(folder, size), f"wampha, {size} nodes"
    elif isinstance(router, Crossbar):
        launches, name = crossbar_links.launches(router, folder), "crossbar, 2 nodes with router links"
    else:
        return
    with ExitStack() as stack:
        nodes = [stack.enter_context(RouterProcess(launch, None)) for launch in launches]
        for node in nodes:
            node.wait_until_ready()
        time.sleep(1.0 if setup.short else LINKED_S)
        races.run(record, name, [node.port for node in nodes], 10 if setup.short else 100)


def _measure_cluster(setup: Setup, record: Recorder, size: int, seconds: float, every_s: float) -> None:
    router = f"wampha, {size} node{'s' if size > 1 else ''}"
    faults: list[dict[str, Any]] = []
    with tempfile.TemporaryDirectory() as folder, HostCluster(Path(folder), "abcde"[:size]) as cluster:
        cluster.start().wait_until_whole()
        record.tell(f"{router}: ready")
        doors = [Door(node.name, node.host.address, CLIENT_PORT) for node in cluster]
        target = BrokenCluster(cluster, setup.seed)

        async def work() -> tuple[Visitors, float]:
            visitors = Visitors(doors, setup.seed, gaps=True)
            began = time.monotonic()
            await visitors.run(CLIENTS, _break(target, seconds, every_s, faults, record.tell))
            return visitors, began

        visitors, began = run_on_clients_host(cluster, work())
        _note(record, router, visitors, faults, began)
        if visitors.kept.losses:
            for node in cluster:
                (setup.folder("losses") / f"{node.name}.log").write_text(node.log())


def _measure_peer(setup: Setup, record: Recorder, peer: Router, seconds: float, every_s: float) -> None:
    if not isinstance(peer, Crossbar):
        return
    launch = peer.launch(setup.folder(peer.name))
    faults: list[dict[str, Any]] = []
    with ExitStack() as stack:

        def start() -> RouterProcess:
            return stack.enter_context(RouterProcess(launch, None))

        target = BrokenProcess(start)
        target.process.wait_until_ready()

        async def work() -> tuple[Visitors, float]:
            visitors = Visitors([Door("1", "127.0.0.1", launch.port)], setup.seed, gaps=False)
            began = time.monotonic()
            await visitors.run(CLIENTS, _break(target, seconds, every_s, faults, record.tell))
            return visitors, began

        visitors, began = asyncio.run(work())
        if not visitors.tries.all:
            raise BenchError("no client came to an end")
    _note(record, f"{peer.name}, 1 node", visitors, faults, began)
