"""Kill, pause, partition or restart a node every 20 seconds, and count what the clients of `visitors.py` notice."""

from __future__ import annotations

import asyncio
import itertools
import random
import signal
import time
from collections.abc import Callable, Iterator
from typing import Final, Protocol

from bench.rig.process import Server, new_directory, running
from bench.rig.routers import REPOSITORY, Crossbar, Router, Wampha
from bench.scenarios import crossbar_links, races
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, each, part
from bench.scenarios.visitors import KINDS, PATIENCE_S, PLAIN, PROMPT_S, Door, Visitors
from tests.chaos.mass import run_on_clients_host
from tests.chaos.namespaces import why_impossible
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import CLIENT_PORT, HostCluster, HostNode

EVERY_S: Final = 20.0
BROKEN_S: Final = 5.0  # duration of a pause or a partition
DOWN_S: Final = 1.0  # from a process's exit to its restart
CLIENTS: Final = 40
LATE_S: Final = 0.1  # if the clients lag by more, their own delay distorts the times
LINKED_S: Final = 5.0  # router links connect within a second or two
SEED: Final = 1
LOGS: Final = REPOSITORY / "bench" / ".runs"  # of the nodes, after a loss
FAULTS: Final = ("kill", "pause", "cut", "restart")

Span = tuple[float, float, str]  # the start, end and kind of a fault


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

    def __init__(self, cluster: HostCluster) -> None:
        self._cluster: Final = cluster
        self._nemesis: Final = Nemesis(cluster)
        self._chance: Final = random.Random(SEED)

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

    def __init__(self, server: Server) -> None:
        self._server: Final = server

    def victims(self) -> Iterator[str]:
        """Yield the router itself."""
        return itertools.repeat("1")

    def hit(self, kind: str, victim: str, broken_s: float) -> str:
        """Inject the fault, then remove it."""
        if kind == "pause":
            self._server.signal(signal.SIGSTOP)
            time.sleep(broken_s)
            self._server.signal(signal.SIGCONT)
            return victim
        if kind == "kill":
            self._server.signal(signal.SIGKILL)
        self._server.stop()
        time.sleep(DOWN_S)
        self._server.launch()
        return victim


async def _break(
    target: Breakable, seconds: float, every_s: float, faults: list[Span], tell: Callable[[str], None]
) -> None:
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
        faults.append((round(at - began, 1), round(time.monotonic() - began, 1), kind))
        tell(f"{kind} of node {node} is over")
    await asyncio.sleep(max(0.0, began + seconds - time.monotonic()))


async def _visit(record: Recorder, router: str, visitors: Visitors, target: Breakable, seconds: float | None) -> None:
    """Run the clients during the faults, and record their figures. Without `seconds`, the run is short."""
    began, faults = time.monotonic(), list[Span]()
    await visitors.run(CLIENTS, _break(target, seconds or 8.0, EVERY_S if seconds else 2.0, faults, record.tell))
    tries, kept = visitors.tries, visitors.kept
    count = sum(kind != PLAIN for _, kind, _ in tries.all)
    note = "the clients themselves were late: other work ran on the machine" if visitors.late_s > LATE_S else ""
    prompt = record.add(router, f"served within {PROMPT_S:g} s, %", [tries.share(PROMPT_S)], note)
    prompt.points = list(enumerate(tries.by_second(began, PROMPT_S)))
    prompt.spans = faults
    figures = {
        **{f"{kind}, %": tries.share(PROMPT_S, [kind]) for kind in (*KINDS, PLAIN)},
        f"served within {PATIENCE_S:g} s, %": tries.share(PATIENCE_S),
        "slowest success, s": tries.slowest_s(),
        "faults": len(faults),
        "attempts": count,
        "events": kept.events,
        "lost without notice": kept.lost,
        "lost in an announced gap": kept.announced,
        "duplicated or reordered": kept.doubled + kept.swapped,
    }
    for name, value in figures.items():
        record.add(router, name, [value])
    failed = [f"{kind} at {at - began:.1f} s failed" for at, kind, took in tries.all if took is None and kind != PLAIN]
    for line in (*failed[:100], *kept.losses[:100]):
        record.tell(line)


def measure(setup: Setup, record: Recorder) -> None:
    """Measure wampha with 1, 3 and 5 nodes, then the peers."""
    sizes: dict[int, float | None] = {3: None} if setup.short else {3: 300.0, 5: 200.0, 1: 160.0}
    if why := why_impossible():
        record.absent("wampha", why)
    else:
        for size, seconds in sizes.items():
            with part(record, f"wampha, {size} nodes"):
                _measure_cluster(record, size, seconds)
    each(record, [setup.wampha, *setup.peers], lambda router: _races(setup, record, router))
    each(record, setup.peers, lambda peer: _measure_peer(record, peer, None if setup.short else 160.0))


def _races(setup: Setup, record: Recorder, router: Router) -> None:
    """Test races between dependent clients on two healthy nodes."""
    if isinstance(router, Wampha):
        nodes = router.cluster(2 if setup.short else 3)
    elif isinstance(router, Crossbar):
        nodes = crossbar_links.nodes(router)
    else:
        return
    with running(nodes):
        time.sleep(1.0 if setup.short else LINKED_S)
        races.run(record, router.name, [node.port for node in nodes], 10 if setup.short else 100)


def _measure_cluster(record: Recorder, size: int, seconds: float | None) -> None:
    router = f"wampha, {size} node{'s' if size > 1 else ''}"
    with HostCluster(new_directory(), "abcde"[:size]) as cluster:
        cluster.start().wait_until_whole()
        record.tell(f"{router}: ready")
        visitors = Visitors([Door(node.name, node.host.address, CLIENT_PORT) for node in cluster], SEED, gaps=True)
        run_on_clients_host(cluster, _visit(record, router, visitors, BrokenCluster(cluster), seconds))
        if visitors.kept.losses:
            LOGS.mkdir(exist_ok=True)
            for node in cluster:
                (LOGS / f"{size}-{node.name}.log").write_text(node.log())


def _measure_peer(record: Recorder, peer: Router, seconds: float | None) -> None:
    if isinstance(peer, Crossbar):
        with running([peer.node()]) as (server,):
            visitors = Visitors([Door("1", "127.0.0.1", server.port)], SEED, gaps=False)
            asyncio.run(_visit(record, f"{peer.name}, 1 node", visitors, BrokenProcess(server), seconds))
