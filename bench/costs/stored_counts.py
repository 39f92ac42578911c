"""Count the work of three nodes for one stored event: `python -m bench.bytecodes --stored`.

The nodes run in one process on a manual clock, so machine load changes no count. The clients are placed as in
`bench.peers.nats`. The counts include the ticks and heartbeats of the time that passes: 2 ms for each event by itself.
They include the wait for the disks, which takes 1 ms, but not the work of the journals' threads.
"""

from __future__ import annotations

import select
import sys
from typing import Any, Final

from bench.costs.operations import HELLO, Client, start_nodes
from bench.costs.parts import Tracer
from bench.peers.stored_load import IN_FLIGHT, PADDING, STORED
from bench.rig.errors import BenchError
from bench.rig.routers import Wampha
from bench.rig.stepped_disks import SteppedDisks
from tests.support.transports import websocket_request
from tests.support.wampclient import PUBLISH

ORDERED: Final = "ordered"  # a topic whose events are numbered
SINGLE_EVENTS: Final = 50
CALLS: Final = {  # column -> the function that it counts
    "frames": "ControlCarrier.add",
    "ledger runs": "RaftLedger._process",
    "timers": "DelayedCall.__init__",
    "reads": "share_read_buffer.<locals>.read",
    "writes": "write_direct",
}
HEADING: Final = f"| | bytecodes | {' | '.join(CALLS)} | most bytecodes |\n" + "| --- " * (len(CALLS) + 3) + "|"


def _row(tracer: Tracer, name: str, times: int) -> str:
    calls = (f"{tracer.calls[function] / times:.2f}" for function in CALLS.values())
    return tracer.row(name, times, *calls)


class TurnedCluster:
    """Three nodes that run only when stepped."""

    def __init__(self) -> None:
        self._time = 1000.0
        self.tracer: Tracer | None = None
        history = [{"uri": STORED, "limit": IN_FLIGHT}, {"uri": ORDERED, "limit": IN_FLIGHT, "ordered": True}]
        servers = Wampha().cluster(history=history)
        self._disks: Final = SteppedDisks()
        self._reactor, nodes = start_nodes(servers, lambda: self._time, self._disks)
        self._reactor.startRunning(installSignalHandlers=False)
        for _ in range(3000):
            if all(node.ledger.serving() for node in nodes):
                break
            self.run(0.01, wait_s=0.002)
        else:
            raise BenchError("The nodes formed no cluster.")
        by_role = sorted(zip(nodes, servers, strict=True), key=lambda each: each[0].ledger.status()["leading"])
        self.ports: Final = [server.port for _, server in by_role]  # the leader's comes last

    def run(self, passing_s: float = 0.001, wait_s: float = 0.0) -> None:
        """Advance the clock, and then run the nodes until none has work left. `wait_s` is real time for threads."""
        reactor = self._reactor
        self._disks.finish_queued(self._time)
        self._time += passing_s
        while reactor.timeout() == 0 or select.select([reactor._poller.fileno()], [], [], wait_s)[0]:
            sys.settrace(self.tracer)
            reactor.runUntilCurrent()
            reactor.doIteration(0)
            sys.settrace(None)

    def join(self, port: int) -> Client:
        """Return a client with an open session."""
        client = Client(port)
        client.socket.sendall(websocket_request())
        self.run()
        client.say(HELLO)
        self.run()
        return client


def rows() -> list[str]:
    """Return the lines of the table."""
    cluster = TurnedCluster()
    publisher, *subscribers = clients = [cluster.join(port) for port in cluster.ports]
    for subscriber in subscribers:
        subscriber.say([32, 1, {}, STORED], [32, 2, {}, ORDERED])
    for _ in range(200):  # a new leader waits for its predecessors' leases
        cluster.run(0.01)
    publish, ordered = ([16, 1, {"acknowledge": True}, topic, [0.5, PADDING]] for topic in (STORED, ORDERED))

    def count(name: str, messages: list[list[Any]], at_once: int, answer: bytes) -> str:
        for client in clients:
            client.received()
        tracer = cluster.tracer = Tracer()
        for first in range(0, len(messages), at_once):
            publisher.say(*messages[first : first + at_once])
            cluster.run()
            if messages[0][0] == PUBLISH:
                cluster.run()  # the disks sync
        cluster.run(0.0, wait_s=0.05)  # a busy kernel may deliver late
        cluster.tracer = None
        if publisher.received().count(answer) != len(messages):
            raise BenchError(f"Not every request of '{name}' was answered.")
        return _row(tracer, name, len(messages))

    publisher.say(*[publish, ordered] * IN_FLIGHT)  # a full history drops an event for each new one
    for _ in range(2):
        cluster.run(wait_s=0.05)
    subscriptions = [[32, number + 1, {}, f"com.new.{number}"] for number in range(IN_FLIGHT + SINGLE_EVENTS)]
    return [
        HEADING,
        count("a stored event in a burst", [publish] * IN_FLIGHT, IN_FLIGHT, b"[17,"),
        count("a stored event by itself", [publish] * SINGLE_EVENTS, 1, b"[17,"),
        count("an ordered event in a burst", [ordered] * IN_FLIGHT, IN_FLIGHT, b"[17,"),
        count("SUBSCRIBE in a burst", subscriptions[:IN_FLIGHT], IN_FLIGHT, b"[33,"),
        count("SUBSCRIBE by itself", subscriptions[IN_FLIGHT:], 1, b"[33,"),
        _idle(cluster),
    ]


def _idle(cluster: TurnedCluster) -> str:
    for _ in range(1500):  # the cluster is quiet after ten seconds
        cluster.run(0.01)
    tracer = cluster.tracer = Tracer()
    for _ in range(300):
        cluster.run(0.01)
    return _row(tracer, "an idle second", 3)
