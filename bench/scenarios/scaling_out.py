"""Calculate how many messages 1, 3, 5 and 9 nodes could carry, beside NATS and the last release.

Clients and work grow with the nodes. A cluster is full when its busiest node is, so its capacity is the messages per
CPU second of that node. All nodes share one core here, which changes their caches and the size of their batches.
The figures are for one core per node, although a NATS server can use several.

The release and NATS store only in memory here. So a cluster without `node.data_dir` is compared with them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, Final, NamedTuple

from bench.costs.starts import RELEASE, release_checkout
from bench.figures.results import Peer
from bench.rig.brokers import Nats
from bench.rig.errors import BenchError
from bench.rig.process import Server, on_cpu, pinning, start
from bench.rig.routers import Wampha
from bench.scenarios.recorder import Recorder
from bench.scenarios.scaling_load import Kind, Load, NatsLoad, WampLoad
from bench.scenarios.setup import Setup, part


class Plan(NamedTuple):
    """The size of a run."""

    sizes: Sequence[int]
    clients_per_node: int
    turns: int
    sample_s: float  # for each node of the cluster, because they share a core


FULL: Final = Plan(sizes=(1, 3, 5, 9), clients_per_node=60, turns=5, sample_s=0.11)
SHORT: Final = Plan(sizes=(1, 2), clients_per_node=12, turns=1, sample_s=0.0)
NAMES: Final = {
    Kind.DIRECT: "events for one subscriber",
    Kind.ROOMS: "events for rooms of ten",
    Kind.STORED: "stored events for rooms of ten",
    Kind.ROUND_ROBIN: "calls by round robin",
    Kind.CONTROL: "calls to the backend on the caller's node",
    Kind.LOCAL: "calls with balance: local",
}
# By the kind of traffic and the number of nodes:
_GOALS_BESIDE_RELEASE: Final = {(Kind.ROUND_ROBIN, 9): 1.3, (Kind.ROOMS, 9): 1.3, (Kind.STORED, 1): 2.0}
_GOALS_IN_SINGLE_NODES: Final = {(Kind.LOCAL, 3): 2.4, (Kind.LOCAL, 9): 7.0}
_GOAL_BESIDE_CONTROL: Final = 0.85
_VOTERS: Final = 3
_OURS: Final = "ours"
_IN_MEMORY: Final = "in memory"
_STANDALONE: Final = "standalone"
_NATS: Final = "NATS"
Samples = dict[tuple[str, Kind], list[float]]  # (cluster, kind) -> its capacity in each turn


def measure(setup: Setup, record: Recorder) -> None:
    """Measure each size. Its clusters take turns with each other, and with a standalone node."""
    plan = SHORT if setup.short else FULL
    release = _release(record)
    nats = next((each for each in setup.peers if isinstance(each, Nats)), None)
    for size in plan.sizes:
        with part(record, f"{size} nodes"), ExitStack() as stack:
            loads = {_OURS: _wampha_load(stack, setup.wampha, size, plan, has_local=True)}
            if size > 1:  # a new one, because full histories would slow it down
                loads[_STANDALONE] = _wampha_load(stack, setup.wampha, 1, plan, has_local=True)
            has_peers = size == 1 or not setup.short
            if has_peers:
                loads[_IN_MEMORY] = _wampha_load(
                    stack, replace(setup.wampha, in_memory=True), size, plan, has_local=True
                )
            if release and has_peers:
                loads[RELEASE] = _wampha_load(stack, release, size, plan, has_local=False)
            if nats and has_peers:
                loads[_NATS] = _nats_load(stack, nats, size, plan)
            setup.settle()
            _report(record, size, take_turns(loads, plan, NAMES))


def _release(record: Recorder) -> Wampha | None:
    try:
        return Wampha(release_checkout())
    except BenchError as error:
        record.absent(RELEASE, str(error))
        return None


def _wampha_load(stack: ExitStack, version: Wampha, size: int, plan: Plan, *, has_local: bool) -> Load:
    """Start a cluster or a standalone node, with its clients. `has_local` is False if it lacks `balance: local`."""
    realm: dict[str, Any] = {"history": [{"uri": f"{Kind.STORED.value}.*"}]}
    if has_local:
        realm["procedures"] = [{"uri": f"{Kind.LOCAL.value}.*", "balance": "local"}]
    nodes = wampha_nodes(version, size, **realm)
    return WampLoad(stack, start(stack, nodes, pinned=True), plan.clients_per_node)


def wampha_nodes(version: Wampha, size: int, **realm: Any) -> list[Server]:
    """Return a standalone node, or a cluster whose nodes can share one core."""
    if size == 1:
        return [version.node(**realm)]
    nodes = version.cluster(size, voters_max=_VOTERS, **realm)
    for node in nodes:  # they wait for each other's turn on the core
        node.configure(cluster={"election_timeout_s": 2}, limits={"order_wait_s": 4})
    return nodes


def _nats_load(stack: ExitStack, nats: Nats, size: int, plan: Plan) -> Load:
    servers = nats.jetstream(size, ping_interval="1h")  # the clients answer no pings
    return NatsLoad(stack, start(stack, servers, pinned=True), plan.clients_per_node)


def take_turns(loads: Mapping[str, Load], plan: Plan, kinds: Iterable[Kind]) -> Samples:
    """Measure the capacities for each kind of traffic, in alternating order."""
    samples: Samples = defaultdict(list)
    with on_cpu(pinning()[1]):
        for kind in kinds:
            names = [name for name in loads if kind is not Kind.LOCAL or name not in (RELEASE, _NATS)]
            for turn in range(1 + plan.turns):
                for name in names:
                    load = loads[name]
                    capacity = load.capacity(kind, plan.sample_s * len(load.servers))
                    if turn:  # the first one warms up
                        samples[name, kind].append(capacity)
                names.reverse()
    return samples


def _report(record: Recorder, size: int, samples: Samples) -> None:
    case = "1 node" if size == 1 else f"{size} nodes"
    for kind, name in NAMES.items():
        record.report.add(f"{name}: calculated capacity, /s", samples[_OURS, kind], case=case)
        ours = samples[_IN_MEMORY, kind]
        if not ours:
            continue
        old = samples[RELEASE, kind]
        goal = _GOALS_BESIDE_RELEASE.get((kind, size)) if old else None
        title = f"{name}: calculated capacity in memory, /s"
        figure = record.report.add(title, ours, RELEASE, old, case=case, goal=goal, least=True)
        if samples[_NATS, kind]:
            figure.peers.append(peer := Peer(name=_NATS))
            peer.set(samples[_NATS, kind])
    if size == 1:
        return
    for kind, name in NAMES.items():
        multiples = ratios(samples[_OURS, kind], samples[_STANDALONE, kind])
        goal = _GOALS_IN_SINGLE_NODES.get((kind, size))
        record.report.add(f"{name}: calculated capacity, single nodes", multiples, case=case, goal=goal, least=True)
    shares = ratios(samples[_OURS, Kind.LOCAL], samples[_OURS, Kind.CONTROL])
    title = f"{NAMES[Kind.LOCAL]}: share of the control's capacity"
    record.report.add(title, shares, case=case, goal=_GOAL_BESIDE_CONTROL, least=True)


def ratios(ours: Sequence[float], theirs: Sequence[float]) -> list[float]:
    return [one / other for one, other in zip(ours, theirs, strict=True)]
