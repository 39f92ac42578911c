"""Compare stored events on three nodes with three replicas of NATS JetStream, in one run.

A publisher sends events of 100 bytes to a follower, and each other node has one subscriber. A plain event is compared
with core NATS. A stored one enters a history, or a stream in memory, and is acknowledged. `--profile` prints where
wampha's CPU time goes instead. `--restarts` compares restarts with a full store in files. `--jobs` compares a job
queue with a work queue, each with one worker.

Wampha's defaults let each acknowledgement wait for the disks. NATS promises less, so Wampha also runs in memory.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import product
from typing import Final

from bench.costs import samples
from bench.peers import restarts
from bench.peers.stored_load import (
    IN_FLIGHT,
    PLAIN,
    STORED,
    STORED_MAX,
    Figures,
    Group,
    Load,
    NatsClient,
    NatsWorker,
    WampClient,
    WampWorker,
)
from bench.rig import brokers
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.process import Server, start
from bench.rig.routers import Wampha, leader_last

NODES: Final = 3
HISTORY: Final = {"uri": STORED, "limit": STORED_MAX, "bytes_max": 1 << 26}
QUEUE: Final = {"name": "bench", "uri": STORED, "call": "work"}
FIGURES: Final = {"cpu_us": "CPU, µs", "latency_ms": "latency, ms", "per_second": "events/s"}
LONE: Final = Load("100 a second", STORED, 200, 100)  # too few events to share a log entry or a sync
LOADS: Final = (
    Load("burst", PLAIN, 30_000, None),
    Load("burst", STORED, 30_000, None),
    Load("1,000 a second", PLAIN, 2000, 1000),
    Load("1,000 a second", STORED, 2000, 1000),
)


def _nodes(options: argparse.Namespace) -> list[Server]:
    router = Wampha(monitored=True, log="text")
    if options.jobs:
        return router.cluster(NODES, queues=[QUEUE])
    return [router.node(history=[HISTORY])] if options.standalone else router.cluster(NODES, history=[HISTORY])


def wampha_group(stack: ExitStack, servers: list[Server], *, jobs: bool) -> Group:
    """Start the nodes. Connect the publisher to a follower, and a subscriber to each other node, or one worker."""
    follower = leader_last(start(stack, servers))[0]
    homes = (servers * NODES)[:NODES]
    homes.remove(follower)
    publisher, *clients = ((WampWorker if jobs else WampClient)(server) for server in (follower, *homes))
    for client in (publisher, *clients):
        stack.enter_context(client.socket)
    if jobs:
        clients[0].session.register(QUEUE["call"], invoke="roundrobin", concurrency=IN_FLIGHT)
        return Group("wampha", servers, publisher, clients[:1])
    for client, topic in product(clients, (PLAIN, STORED)):
        client.session.subscribe(topic)
    return Group("wampha", servers, publisher, clients)


def nats_group(stack: ExitStack, count: int) -> Group:
    """Start the servers. Create a stream with a replica on each, and a consumer for each subscriber."""
    servers = start(stack, brokers.Nats().jetstream(count))
    admin, publisher, *subscribers = clients = list(map(NatsClient, (servers[0], *(servers * NODES)[:NODES])))
    for client in clients:
        stack.enter_context(client.socket)
    publisher.subscribe("ack")
    for number, subscriber in enumerate(subscribers):
        subscriber.subscribe(PLAIN)
        subscriber.subscribe(f"out{number}")
    stream = {"name": "S", "subjects": [STORED], "storage": "memory", "num_replicas": count, "max_msgs": STORED_MAX}
    admin.ask("$JS.API.STREAM.CREATE.S", stream)
    for number in range(len(subscribers)):
        consumer = {"deliver_subject": f"out{number}", "ack_policy": "none", "num_replicas": 1, "mem_storage": True}
        admin.ask("$JS.API.CONSUMER.CREATE.S", {"stream_name": "S", "config": consumer})
    return Group("NATS", servers, publisher, subscribers)


def nats_work_queue(stack: ExitStack) -> Group:
    """Start the servers. Create a work queue and a push consumer, each with a replica on every server."""
    servers = start(stack, brokers.Nats().jetstream(NODES))
    admin, publisher, worker = NatsClient(servers[0]), NatsClient(servers[0]), NatsWorker(servers[1])
    for client in (admin, publisher, worker):
        stack.enter_context(client.socket)
    publisher.subscribe("ack")
    worker.subscribe("work")
    stream = {"name": "S", "subjects": [STORED], "storage": "memory", "num_replicas": NODES, "retention": "workqueue"}
    admin.ask("$JS.API.STREAM.CREATE.S", stream)
    consumer = {"durable_name": "C", "deliver_subject": "work", "ack_policy": "explicit", "max_ack_pending": IN_FLIGHT}
    admin.ask("$JS.API.CONSUMER.DURABLE.CREATE.S.C", {"stream_name": "S", "config": consumer})
    return Group("NATS", servers, publisher, [worker])


def compare(stack: ExitStack, options: argparse.Namespace, report: Report) -> None:
    """Measure the clusters in turn."""
    on_disk = wampha_group(stack, _nodes(options), jobs=options.jobs)
    diskless = [node.configure(node={"data_dir": None}) for node in _nodes(options)]
    in_memory = wampha_group(stack, diskless, jobs=options.jobs)
    nats = nats_work_queue(stack) if options.jobs else nats_group(stack, len(diskless))
    kind = "jobs" if options.jobs else STORED
    for load in _loads(options):
        cases = {f"{kind} on disk": on_disk, f"{kind} in memory": in_memory}
        if load.topic == PLAIN:
            cases = {PLAIN: on_disk}
        rounds = [[group.measure(load) for group in (*cases.values(), nats)] for _ in range(options.rounds)]
        *our_sides, theirs = zip(*rounds, strict=True)
        named = load._replace(name=f"one node, {load.name}") if options.standalone else load
        for case, ours in zip(cases, our_sides, strict=True):
            goal = _cpu_goal(load, options) if cases[case] is in_memory else None
            _add_figures(report, named, (ours, theirs), case=case, cpu_goal=goal)


def _cpu_goal(load: Load, options: argparse.Namespace) -> float | None:
    """Return the highest acceptable ratio to NATS, for nodes that store only in memory."""
    is_burst = load.rate is None
    if options.jobs:
        return None if is_burst else 1.5
    if not is_burst:
        return None
    return 1.5 if options.standalone else 1.2


def _add_figures(
    report: Report, load: Load, sides: Sequence[Sequence[Figures]], *, case: str, cpu_goal: float | None
) -> None:
    for field, label in FIGURES.items():
        if field != "per_second" or load.rate is None:
            ours, theirs = ([getattr(each, field) for each in side] for side in sides)
            goal = cpu_goal if field == "cpu_us" else None
            report.add(f"{load.name}: {label}", ours, "NATS", theirs, case=case, goal=goal)


def _loads(options: argparse.Namespace) -> list[Load]:
    wanted = [load for load in LOADS if load.topic == STORED or not (options.stored or options.profile or options.jobs)]
    if not options.jobs:
        wanted.append(LONE)
    return [load._replace(events=max(1, int(load.events * options.scale))) for load in wanted]


def profile(stack: ExitStack, options: argparse.Namespace) -> None:
    """Print the share of each part of a node in the CPU time of stored events."""
    group = wampha_group(stack, list(map(samples.sampled, _nodes(options))), jobs=options.jobs)
    print(samples.HEADING)
    for load in _loads(options):
        before = samples.read(group.servers)
        for _ in range(2 * options.rounds):
            group.measure(load)
        print(samples.row(load.name, samples.read(group.servers) - before), flush=True)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each load")
    parser.add_argument("--scale", type=float, default=1.0, help="multiply the events of a round by this")
    parser.add_argument("--stored", action="store_true", help="leave out plain events")
    kinds = parser.add_mutually_exclusive_group()
    kinds.add_argument("--jobs", action="store_true", help="compare a job queue with a work queue")
    kinds.add_argument("--standalone", action="store_true", help="compare one node with one server")
    parser.add_argument("--profile", action="store_true", help="profile wampha's nodes, without NATS")
    parser.add_argument("--restarts", type=int, metavar="MB", help="measure restarts with a store of this size")
    parser.add_argument("--payload", type=int, default=100, help="with --restarts, the bytes per event")
    parser.add_argument("--used", action="store_true", help="with --restarts, start from used journals, and read")
    parser.add_argument("--short", action="store_true", help=f"with --restarts, {SHORT}")
    options = parser.parse_args(argv)
    if not options.profile:
        report.software.append(brokers.Nats().version())
    with ExitStack() as stack:
        if options.restarts:
            restarts.compare(stack, options.restarts, options.payload, report, used=options.used)
            return report.status(short=options.short)
        if options.profile:
            profile(stack, options)
        else:
            compare(stack, options, report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
