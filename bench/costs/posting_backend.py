"""Measure a backend that stores an event for each post and then answers, on disks with a given time for a sync.

This is a part of `bench.costs.kept --operations`. The same backend also answers reads, which store nothing.
"""

from __future__ import annotations

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import Wampha, leader_last
from tests.support.wampclient import CALL, INVOCATION, PUBLISH, PUBLISHED, RESULT, YIELD, Session

SYNCS_MS = (1, 5, 20)
POSTS_PER_S = 300
CYCLE = ("post", "post", "post", "read")
CALLS_PER_S = POSTS_PER_S * len(CYCLE) // CYCLE.count("post")
ADDED_SYNCS_GOAL = 3
TIMED_SYNCS = Path(__file__).parents[1] / "rig/timed_syncs"


class Turn(NamedTuple):
    """The medians and the rate of one measurement."""

    post_ms: float
    read_ms: float
    posts_per_s: float


def compare_backends(turns: int, seconds: float, report: Report) -> None:
    """Compare the defaults with the same settings without `limits.acknowledge_on_disk`."""
    sync_time = new_directory() / "sync_s"
    sync_time.touch()
    for size, name in ((1, "one node"), (3, "three nodes")):
        with (
            running(nodes_of(size, sync_time, waits=False)) as without,
            running(nodes_of(size, sync_time, waits=True)) as waiting,
        ):
            for sync_ms in SYNCS_MS:
                sync_time.write_text(str(sync_ms / 1000))
                found = [measure(nodes, seconds) for nodes in (without, waiting) * turns]
                add_figures(report, f"{name}, syncs of {sync_ms} ms", sync_ms, found[1::2], found[::2])


def nodes_of(size: int, sync_time: Path, *, waits: bool) -> list[Server]:
    wampha = Wampha(log="text")
    history = [{"uri": "bench.posts", "limit": 1000, "ordered": True}]
    nodes = [wampha.node(history=history)] if size == 1 else wampha.cluster(size, history=history)
    for node in nodes:
        node.configure(limits={"acknowledge_on_disk": waits})
        node.environment["SYNC_TIME_FILE"] = str(sync_time)
        node.environment["PYTHONPATH"] = os.pathsep.join((str(TIMED_SYNCS), node.environment["PYTHONPATH"]))
    return nodes


def add_figures(report: Report, case: str, sync_ms: int, waiting: list[Turn], without: list[Turn]) -> None:
    for name, field in (("post, ms", "post_ms"), ("read, ms", "read_ms"), ("posts/s", "posts_per_s")):
        ours = [getattr(turn, field) for turn in waiting]
        theirs = [getattr(turn, field) for turn in without]
        report.add(f"backend: {name}", ours, "without the wait", theirs, case=case)
    added = [(one.post_ms - other.post_ms) / sync_ms for one, other in zip(waiting, without, strict=True)]
    report.add("backend: a post's added time, syncs", added, case=case, goal=ADDED_SYNCS_GOAL)


def measure(nodes: list[Server], seconds: float) -> Turn:
    """Call the backend at a steady rate. In a cluster, the caller and the backend use two followers."""
    followers = leader_last(nodes)[:-1] if len(nodes) > 1 else nodes
    calls = round(seconds * CALLS_PER_S)
    sent_at: list[float] = []
    taken_ms: dict[str, list[float]] = {kind: [] for kind in CYCLE}
    posted_at = []
    with (
        followers[0].session("rawsocket", "msgpack") as caller,
        followers[-1].session("rawsocket", "msgpack") as backend,
        ThreadPoolExecutor() as threads,
    ):
        backend.register("bench.board")
        tasks = [threads.submit(serve, backend, calls), threads.submit(call_steadily, caller, calls, sent_at)]
        for _ in range(calls):
            number = caller.next(RESULT)[1] - 1
            now = time.perf_counter()
            kind = CYCLE[number % len(CYCLE)]
            taken_ms[kind].append((now - sent_at[number]) * 1000)
            if kind == "post":
                posted_at.append(now)
        for task in tasks:
            task.result()
        backend.leave()
    rate = statistics.linear_regression(posted_at, range(len(posted_at))).slope  # results come in groups
    return Turn(statistics.median(taken_ms["post"]), statistics.median(taken_ms["read"]), rate)


def call_steadily(caller: Session, calls: int, sent_at: list[float]) -> None:
    began = time.perf_counter()
    for number in range(calls):
        time.sleep(max(0, began + number / CALLS_PER_S - time.perf_counter()))
        sent_at.append(time.perf_counter())
        caller.start(CALL, {}, "bench.board", [CYCLE[number % len(CYCLE)]])


def serve(backend: Session, calls: int) -> None:
    """Answer each read at once, and each post after its PUBLISHED."""
    posts: dict[int, int] = {}  # request id of a PUBLISH -> that of its INVOCATION
    while calls or posts:
        message = backend.connection.receive()
        if message[0] == PUBLISHED:
            backend.connection.send([YIELD, posts.pop(message[1]), {}])
            continue
        if message[0] != INVOCATION:
            raise BenchError(f"The backend got {message}.")
        calls -= 1
        if message[4] == ["post"]:
            posts[backend.start(PUBLISH, {"acknowledge": True}, "bench.posts", ["text"])] = message[1]
        else:
            backend.connection.send([YIELD, message[1], {}])
