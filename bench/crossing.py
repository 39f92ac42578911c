"""Measure the CPU cost of a message between nodes: `python -m bench.crossing`.

Three nodes run in one process, so that separate processes do not evict each other's CPU caches. Clients use RawSocket
and JSON. The CPU time covers all nodes.
"""

from __future__ import annotations

import re
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from bench.paths import Client, numbers, reactor, rest, run_and_exit, start

ROUNDS: Final = 200
CROWD: Final = 100
EVENTS, EVENTS_TO_CROWD, CALLS = 256, 16, 64  # batch sizes, as in `bench.workers`
PUBLISH, SUBSCRIBE, EVENT = 16, 32, 36
CALL, RESULT, REGISTER, INVOCATION, YIELD = 48, 50, 64, 68, 70


class Load:
    """One client that publishes and calls, and its receivers, grouped by node."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._ports: Final = ports
        self._source: Final = self._client(ports[0])
        self.spent_s = 0.0  # CPU time of the nodes

    def _client(self, port: int) -> Client:
        client = Client(port)
        client.hello()
        client.take()
        return client

    def offer(self, kind: int, name: str, nodes: Iterable[int]) -> list[Client]:
        """Connect clients to these nodes. Each subscribes to `name` or registers it."""
        clients = [self._client(self._ports[node]) for node in nodes]
        for client in clients:
            client.send(kind, next(numbers), {}, name)
            client.take()
        return clients

    def _answers(self, client: Client, kind: int, count: int) -> list[bytes]:
        """Return the ids in the next `count` messages of this kind."""
        said = b""
        while len(found := re.findall(rb"\[%d,(\d+)," % kind, said)) < count:
            while not client.answered():
                began = time.process_time()
                reactor.runUntilCurrent()
                reactor.doIteration(0.0)
                self.spent_s += time.process_time() - began
            said += client.connection.recv(1 << 20)
        return found

    def publish(self, name: str, subscribers: Sequence[Client], count: int) -> None:
        """Publish `count` events at once."""
        self._source.send_all([(PUBLISH, next(numbers), {}, name, ["x"])] * count)
        for subscriber in subscribers:
            self._answers(subscriber, EVENT, count)

    def call(self, name: str, callees: Sequence[Client], count: int) -> None:
        """Make `count` calls at once."""
        self._source.send_all([(CALL, next(numbers), {}, name, ["x"]) for _ in range(count)])
        invocations = self._answers(callees[0], INVOCATION, count)
        callees[0].send_all([(YIELD, int(each), {}, ["x"]) for each in invocations])
        self._answers(self._source, RESULT, count)


def run() -> None:
    """Measure local and cross-node traffic alternately."""
    with tempfile.TemporaryDirectory() as folder:
        load = Load(start(Path(folder)))
        print("| | at one node, us | to another, to that |\n| --- | --- | --- |")
        measure("an event", EVENTS, load=load, go=load.publish, kind=SUBSCRIBE, nodes=[1])
        measure(
            f"an event to each of {CROWD}",
            EVENTS_TO_CROWD,
            load=load,
            go=load.publish,
            kind=SUBSCRIBE,
            nodes=[0, 1] * (CROWD // 2),
        )
        measure("a call", CALLS, load=load, go=load.call, kind=REGISTER, nodes=[1])


def measure(what: str, count: int, *, load: Load, go: Callable[..., None], kind: int, nodes: Sequence[int]) -> None:
    """Print a row that compares clients on these nodes with as many clients on the first node."""
    both = []
    for place in ([0] * len(nodes), nodes):
        uri = f"com.{next(numbers)}"
        both.append((uri, load.offer(kind, uri, place), list[float]()))
    rest(1.0)
    for _ in range(ROUNDS):
        for uri, clients, found in both:
            load.spent_s = 0.0
            go(uri, clients, count)
            found.append(load.spent_s / count * 1e6)
    here, there = (median(found) for *_, found in both)
    print(f"| {what} | {here:.1f} | {there / here:.2f} |", flush=True)


if __name__ == "__main__":
    run_and_exit(run)
