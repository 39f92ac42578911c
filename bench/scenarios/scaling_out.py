"""Measure the cost of more nodes and workers."""

from __future__ import annotations

import re
import time
import urllib.request
from collections.abc import Sequence
from statistics import median
from typing import Final

from bench.rig import load
from bench.rig.process import running
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, part
from tests.support.ports import free_ports
from tests.support.wampclient import Session

SIZES: Final = (1, 2, 3, 5, 7)
COMMIT: Final = "wampha_raft_commit_seconds"
_LINE: Final = r"^{name}_{part}(?:{{[^}}]*}})? (\S+)$"


def measure(setup: Setup, record: Recorder) -> None:
    """Measure each cluster size, and then one node with workers."""
    for size in (2,) if setup.short else SIZES:
        with part(record, f"{size} nodes"):
            _cluster(setup, record, size)
    for count in (2,) if setup.short else (1, 2):
        with part(record, f"{count} workers"):
            _workers(setup, record, count)


def _sum_and_count(ports: Sequence[int], name: str) -> tuple[float, float]:
    """Return a histogram's sum and count over all nodes."""
    total = {"sum": 0.0, "count": 0.0}
    for port in ports:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=5) as answer:
            text = answer.read().decode()
        for each in total:
            found = re.findall(_LINE.format(name=name, part=each), text, re.MULTILINE)
            total[each] += sum(map(float, found))
    return total["sum"], total["count"]


def _cluster(setup: Setup, record: Recorder, size: int) -> None:
    router = f"wampha, {size} node{'s' if size > 1 else ''}"
    runs = 1 if setup.short else 3
    times = {"warmup": 0.2, "seconds": 0.5} if setup.short else {"warmup": 0.5, "seconds": 3.0}
    nodes, metrics = setup.wampha.cluster(size), free_ports(size)
    for node, port in zip(nodes, metrics, strict=True):
        node.configure(monitoring={"endpoint": f"tcp:{port}:interface=127.0.0.1"})
    with running(nodes, pinned=True):
        setup.settle()

        events = [load.drive("pubsub", nodes, {"window": 256, **times}, receivers=nodes[-1]) for _ in range(runs)]
        record.add(router, "event: CPU of all nodes, µs", [each.cpu_us() for each in events])
        before = _sum_and_count(metrics, COMMIT)
        with Session(nodes[0].port, "rawsocket", "msgpack") as session:
            took = []
            for number in range(50 if setup.short else 500):
                began = time.perf_counter()
                session.subscribe(f"scenario.one{number}")
                took.append(1000 * (time.perf_counter() - began))
        record.add(router, "until SUBSCRIBED, ms", [median(took)])
        seconds, count = (now - then for now, then in zip(_sum_and_count(metrics, COMMIT), before, strict=True))
        record.add(router, "mean Raft commit, ms", [1000 * seconds / max(1, count)])
        asked = [load.drive("subscribe", nodes, {"sessions": 8, "window": 64, **times}) for _ in range(runs)]
        record.add(router, "SUBSCRIBE: CPU of all nodes, µs", [each.cpu_us() for each in asked])
        busiest = [max(reading.router_cpu_s) / reading.operations * 1e6 for reading in asked]
        record.add(router, "of the busiest node, µs", busiest)


def _workers(setup: Setup, record: Recorder, count: int) -> None:
    """Measure the total CPU time of a node's workers for an event to 100 subscribers spread over them."""
    node = setup.wampha.node().configure(node={"workers": count})
    times = {"warmup": 0.2, "seconds": 0.5} if setup.short else {"warmup": 0.5, "seconds": 3.0}
    router = f"wampha, {count} worker{'s' if count > 1 else ''}"
    with running([node]):
        setup.settle()
        options = {"receivers": 100, "window": 16, **times}
        readings = [load.drive("pubsub", [node], options, workers=True) for _ in range(1 if setup.short else 3)]
        record.add(router, "CPU per delivery, µs", [each.cpu_us() for each in readings])
        moved = [reading.operations / reading.seconds for reading in readings]
        record.add(router, "deliveries, /s", moved)
