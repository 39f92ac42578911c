"""Compare the CPU time of a QoS 1 message to a durable session with other brokers.

Three nodes are compared with the MQTT of three NATS servers, and a standalone node with Mosquitto. All of them have
their persistence on. In a cluster, the publisher and the subscriber use different nodes.

Wampha's defaults let each PUBACK wait for the disk. Neither peer waits, so Wampha also runs without that wait.
"""

from __future__ import annotations

import selectors
import socket
import time
from collections.abc import Mapping, Sequence
from typing import Final

from bench.rig import brokers
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, running
from bench.rig.routers import Wampha
from tests.support import mqtt

WINDOWS: Final = (1, 20)
GOALS: Final = {(3, 1): 1.5, (3, 20): 0.5, (1, 20): 4}  # (nodes, window) -> ratio without the wait
CASES: Final = {"waits for the disk": {}, "no wait": {"acknowledge_on_disk": False}}  # name -> Wampha's limits
PAYLOAD_BYTES: Final = 64
_ATTEMPTS: Final = 20  # NATS refuses clients while it creates its streams


def _wampha(nodes: int, limits: Mapping[str, bool]) -> Sequence[Server]:
    broker = Wampha(mqtt=True)
    servers = broker.cluster(nodes) if nodes > 1 else [broker.node()]
    for server in servers:
        server.configure(limits=limits)
        if nodes > 1:
            server.configure(cluster={"election_timeout_s": 2})
    return servers


def _peer(nodes: int) -> Sequence[Server]:
    if nodes > 1:
        return brokers.Nats().jetstream(nodes, mqtt=True)
    return [brokers.Mosquitto().node("set_tcp_nodelay true", "persistence true")]


def _connect(port: int, name: str, *, clean: bool) -> mqtt.Client:
    for _ in range(_ATTEMPTS):
        try:
            return mqtt.connect(port, name, 4, clean=clean)
        except (AssertionError, EOFError, OSError):
            time.sleep(1)
    raise BenchError(f"The broker on port {port} refuses {name}.")


class Pair:
    """A publisher and a subscriber. A message is in flight until it is acknowledged and has arrived."""

    def __init__(self, servers: Sequence[Server], window: int) -> None:
        self._topic, self._window = f"bench/{window}", window
        self.publisher = _connect(servers[0].port, f"publisher{window}", clean=True).socket
        subscriber = _connect(servers[-1].port, f"subscriber{window}", clean=False)
        subscriber.subscribe(self._topic, options=1)
        self.subscriber = subscriber.socket
        self._unread = {self.publisher: b"", self.subscriber: b""}
        self._sent = self._acknowledged = self.received = 0

    def fill(self) -> None:
        first, self._sent = self._sent, min(self._acknowledged, self.received) + self._window
        payloads = ((number % 65535 + 1, b"m%0*d" % (PAYLOAD_BYTES - 1, number)) for number in range(first, self._sent))
        messages = (mqtt.Message(self._topic, payload, 1, id=packet_id) for packet_id, payload in payloads)
        self.publisher.sendall(b"".join(mqtt.publish_packet(4, each) for each in messages))

    def read(self, source: socket.socket) -> None:
        """Handle the packets of one socket. Each has less than 128 bytes."""
        if not (more := source.recv(65536)):
            raise BenchError("The broker has closed a connection.")
        data, at, answers = self._unread[source] + more, 0, []
        while at + 2 <= len(data) and (end := at + 2 + data[at + 1]) <= len(data):
            if source is self.publisher:
                self._acknowledged += 1
            else:
                payload_at = end - PAYLOAD_BYTES
                if (number := int(data[payload_at + 1 : end])) > self.received:
                    raise BenchError(f"The broker has lost message {self.received}.")
                self.received += number == self.received
                answers.append(mqtt.packet(mqtt.PUBACK, data[payload_at - 2 : payload_at]))
            at = end
        self._unread[source] = data[at:]
        source.sendall(b"".join(answers))


def _cpu_us(servers: Sequence[Server], window: int, seconds: float) -> float:
    pair, marks = Pair(servers, window), []
    with pair.publisher, pair.subscriber, selectors.DefaultSelector() as selector:
        for each in (pair.publisher, pair.subscriber):
            selector.register(each, selectors.EVENT_READ, each)
        for duration_s in (seconds / 3, seconds):  # the first one warms up
            end = time.monotonic() + duration_s
            while time.monotonic() < end:
                pair.fill()
                for key, _ in selector.select(0.1):
                    pair.read(key.data)
            marks.append((sum(server.cpu_s() for server in servers), pair.received))
    return (marks[1][0] - marks[0][0]) / max(1, marks[1][1] - marks[0][1]) * 1e6


def _round(servers: Sequence[Server], seconds: float) -> list[float]:
    with running(servers):
        return [_cpu_us(servers, window, seconds) for window in WINDOWS]


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each case")
    parser.add_argument("--seconds", type=float, default=3.0, help="length of a round")
    options = parser.parse_args(argv)
    report.software.extend(each.version() for each in brokers.REFERENCES)
    for nodes, size, name in ((3, "three nodes", "NATS"), (1, "one node", "Mosquitto")):
        rounds: dict[str, list[list[float]]] = {side: [] for side in (name, *CASES)}
        for _ in range(options.rounds):
            rounds[name].append(_round(_peer(nodes), options.seconds))
            for case, limits in CASES.items():
                rounds[case].append(_round(_wampha(nodes, limits), options.seconds))
        for place, window in enumerate(WINDOWS):
            theirs = [each[place] for each in rounds[name]]
            for case in CASES:
                ours = [each[place] for each in rounds[case]]
                goal = GOALS.get((nodes, window)) if case == "no wait" else None
                report.add(f"{size}, {window} in flight, µs", ours, name, theirs, case=case, goal=goal)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
