"""Measure the memory of each kind of object, topic matching with large tables, and growth during churn."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from threading import Thread
from typing import Final

from bench.rig import load
from bench.rig.process import Server, listening_rss_kib, running
from bench.rig.routers import Crossbar, Router
from bench.scenarios import holders
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup, each

RAISED: Final = {"realm_topics_max": 2_000_000, "retained_topics_max": 200_000, "retained_bytes_max": 2**28}
CHURN_S: Final = 600
KINDS: Final = {
    "subscription": holders.subscription,
    "wildcard subscription": holders.wildcard,
    "registration": holders.registration,
    "retained event of 100 bytes": holders.retained,
}


def measure(setup: Setup, record: Recorder) -> None:
    """Measure sessions, their objects, topic matching and memory growth."""
    wamp: list[Router] = [setup.wampha, *(peer for peer in setup.peers if isinstance(peer, Crossbar))]
    each(record, [setup.wampha, *setup.peers], lambda router: _sessions(setup, record, router))
    each(record, wamp, lambda router: _kinds(setup, record, router))
    each(record, [setup.wampha], lambda router: _replicated(setup, record))
    each(record, wamp, lambda router: _matches(setup, record, router))
    growing = [Thread(target=each, args=(record, [router], partial(_growth, setup, record))) for router in wamp]
    for thread in growing:  # in parallel, because memory use does not depend on CPU load
        thread.start()
    for thread in growing:
        thread.join()


@contextmanager
def _started(router: Router) -> Iterator[Server]:
    with running([router.node().configure(limits=RAISED)], pinned=True) as (node,):
        yield node


def _sessions(setup: Setup, record: Recorder, router: Router) -> None:
    count = 500 if setup.short else 10_000
    with _started(router) as node:
        reading = load.drive("join", [node], {"sessions": count, "warm-sessions": 100 if setup.short else 500})
    kib = (reading.rss_end_kib[0] - reading.rss_start_kib[0]) / reading.operations
    record.add(router.name, "an idle session, KiB", [kib])
    record.add(router.name, f"total with {count:,} sessions, MB", [reading.rss_end_kib[0] * 1024 / 1e6])


def _kinds(setup: Setup, record: Recorder, router: Router) -> None:
    """Measure each kind of object on a fresh node, because a node would reuse freed memory."""
    count = 1_000 if setup.short else 50_000
    groups = [list(KINDS.items())] if setup.short else [[kind] for kind in KINDS.items()]
    for group in groups:
        with _started(router) as node:
            for kind, request in group:
                with holders.Holders(node.port) as held:
                    held.hold(500, lambda number, request=request: request(10_000_000 + number))  # type: ignore[misc]
                    before = _settled_kib(setup, node)
                    held.hold(count, request)
                    record.add(router.name, f"a {kind}, KiB", [(_settled_kib(setup, node) - before) / count])


def _settled_kib(setup: Setup, node: Server) -> int:
    setup.settle()
    return listening_rss_kib(node.pid)


def _replicated(setup: Setup, record: Recorder) -> None:
    count = 1_000 if setup.short else 50_000
    nodes = [each.configure(limits=RAISED) for each in setup.wampha.cluster(2 if setup.short else 3)]
    with running(nodes, pinned=True), holders.Holders(nodes[0].port) as held:
        held.hold(500, lambda number: holders.subscription(10_000_000 + number))
        before = _settled_kib(setup, nodes[1])
        held.hold(count, holders.subscription)
        record.add("wampha", "another node's subscription, KiB", [(_settled_kib(setup, nodes[1]) - before) / count])


def _matches(setup: Setup, record: Recorder, router: Router) -> None:
    """Measure the CPU time of an event to one subscriber, with and without many other subscriptions."""
    topics, patterns = (2_000, 500) if setup.short else (1_000_000, 100_000)
    if isinstance(router, Crossbar) and not setup.short:
        topics, patterns = 100_000, 10_000  # a million would take it minutes
    options = {"window": 64, "seconds": 0.3 if setup.short else 3.0, "warmup": 0.2}
    with _started(router) as node, holders.Holders(node.port) as held:

        def event_us() -> float:
            return load.drive("pubsub", [node], options).cpu_us()

        alone_us = event_us()
        held.hold(topics, holders.subscription)
        record.add(router.name, f"total with {topics:,} topics, MB", [_settled_kib(setup, node) * 1024 / 1e6])
        record.add(router.name, "CPU per event beside those topics, ratio", [event_us() / alone_us])
        held.hold(patterns, holders.wildcard)
        record.add(router.name, "with a tenth as many patterns too, ratio", [event_us() / alone_us])


def _growth(setup: Setup, record: Recorder, router: Router) -> None:
    """Open and close batches of sessions. Compare the memory after the last batch with that after the first ones."""
    churn_s = 1 if setup.short else CHURN_S
    crowd = {"sessions": 200 if setup.short else 1_000, "warm-sessions": 50}
    with _started(router) as node:

        def come_and_go(seconds: float) -> int:
            end, came = time.monotonic() + seconds, 0
            while not came or time.monotonic() < end:
                came += load.drive("join", [node], crowd).sessions
            return came

        come_and_go(0.1 * churn_s)
        before = _settled_kib(setup, node)
        came = come_and_go(churn_s)
        grown = (_settled_kib(setup, node) - before) / 1024
    record.add(router.name, "growth during churn, MiB", [grown])
    record.add(router.name, "sessions during churn", [came])
