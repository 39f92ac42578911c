"""Measure if an operation's cost grows with the number of other clients.

Each row compares two servers that take turns, or the nodes of one cluster.
"""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from multiprocessing.connection import Connection
from typing import Any, Final

from bench.rig import brokers, load
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, running, start
from bench.rig.routers import Router, Wampha, leader_last
from tests.support import mqtt
from tests.support.wampclient import EVENT, PUBLISH, Session

RECEIVERS: Final = 50  # the clients that get messages and events
Rounds = list[tuple[float, float]]  # (figure, the figure to compare it with)

Row = tuple[str, str, float | None, Rounds]  # its name, the name of the other figure, and the goal for their ratio

WAMPHA: Final = Wampha(mqtt=True)
_numbers: Final = count()


def device(port: int, topic_filter: str) -> mqtt.Client:
    """Connect an MQTT client, and subscribe."""
    client = mqtt.connect(port, f"device-{os.getpid()}-{next(_numbers)}", 4)
    if client.subscribe(topic_filter) != (0,):
        raise BenchError(f"The broker on port {port} refused the filter {topic_filter}.")
    return client


def member(port: int) -> Session:
    """Connect a WAMP client, and subscribe to the topic `room`."""
    session = Session(port, "rawsocket")
    session.subscribe("room")
    return session


@contextmanager
def crowd(size: int, connect: Callable[[int], Any]) -> Iterator[None]:
    """Keep idle clients in another process, which has its own limit of open files. `connect` gets a number."""

    def hold(pipe: Connection) -> None:
        clients = list(map(connect, range(size)))
        pipe.send(len(clients))
        pipe.recv()

    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(target=hold, args=(theirs,))
    process.start()
    theirs.close()
    try:
        ours.recv()
        yield
    except EOFError:
        raise BenchError("A client lost its connection. Check `ulimit -n`, or lower --clients.") from None
    finally:
        process.kill()
        process.join()


def cost_us(server: Server, work: Callable[[], None], operations: int) -> float:
    """Return the server's CPU time for each of the operations that `work` does."""
    before = server.cpu_s()
    work()
    return (server.cpu_s() - before) / operations * 1e6


class Bench:
    """The cases. Each starts its own servers, and leaves them to `stack`."""

    def __init__(self, clients: int, rounds: int) -> None:
        self._clients: Final = clients
        self._operations: Final = clients // 5  # messages or events in a round
        self._logins: Final = clients // 50  # in a round
        self._rounds: Final = range(rounds)

    def _compare(self, one: Callable[[], float], other: Callable[[], float]) -> Rounds:
        one(), other()  # fills the caches
        return [(one(), other()) for _ in self._rounds]

    def fleet(self, stack: ExitStack) -> Iterator[Row]:
        """Send single messages to devices that each have a filter with both wildcards."""

        def prepare(router: Router) -> Callable[[], float]:
            (server,) = start(stack, [router.node()])
            stack.enter_context(crowd(self._clients - RECEIVERS, lambda n: device(server.port, f"fleet/+/x{n}/#")))
            devices = [stack.enter_context(device(server.port, f"fleet/+/d{n}/#")) for n in range(RECEIVERS)]
            sender = stack.enter_context(device(server.port, "answers"))

            def send() -> None:
                for number in range(self._operations):
                    sender.publish(f"fleet/north/d{number % RECEIVERS}/command", b"x" * 64)
                    devices[number % RECEIVERS].message()

            return partial(cost_us, server, send, self._operations)

        name = f"a message among {self._clients:,} filters with `+` and `#`, µs"
        yield name, "Mosquitto", 2, self._compare(prepare(WAMPHA), prepare(brokers.Mosquitto()))

    def watchers(self, stack: ExitStack, nodes: int = 1) -> Iterator[Row]:
        """Connect and disconnect devices. The subscribers of `#` or `site/#` are on the last node."""

        def prepare(topic_filter: str) -> Callable[[], float]:
            servers = start(stack, WAMPHA.cluster(nodes) if nodes > 1 else [WAMPHA.node()])
            stack.enter_context(crowd(self._clients, lambda _: device(servers[-1].port, topic_filter)))

            def log_in() -> float:
                before = sum(each.cpu_s() for each in servers)
                for _ in range(self._logins):
                    device(servers[0].port, f"command/{next(_numbers)}").disconnect()
                return (sum(each.cpu_s() for each in servers) - before) / self._logins * 1e6

            return log_in

        where = "" if nodes == 1 else " on another node"
        yield (
            f"login and logout beside {self._clients:,} subscribers of `#`{where}, µs",
            "`site/#`",
            1.2,
            self._compare(prepare("#"), prepare("site/#")),
        )

    def eligible(self, stack: ExitStack) -> Iterator[Row]:
        """Send single events to one subscriber of a topic. The publisher is a subscriber too."""

        def prepare(subscribers: int) -> Callable[[], float]:
            (server,) = start(stack, [WAMPHA.node()])
            stack.enter_context(crowd(subscribers - RECEIVERS, lambda _: member(server.port)))
            sender, *receivers = (stack.enter_context(member(server.port)) for _ in range(RECEIVERS))

            def send() -> None:
                for number in range(self._operations):
                    receiver = receivers[number % len(receivers)]
                    sender.start(PUBLISH, {"eligible": [receiver.id]}, "room", [number])
                    receiver.next(EVENT)

            return partial(cost_us, server, send, self._operations)

        many = self._clients // 2
        name = f"an event with one `eligible` among {many:,} subscribers, µs"
        yield name, f"among {RECEIVERS}", 1.5, self._compare(prepare(many), prepare(RECEIVERS))

    def copies(self, _: ExitStack) -> Iterator[Row]:
        """Let clients with a topic each join one follower of a new cluster, and watch the other follower."""
        options, memory, cpu = {"sessions": self._clients, "subscriptions": 1}, Rounds(), Rounds()
        for _round in self._rounds:
            with running(WAMPHA.cluster()) as nodes:
                reading = load.drive("join", leader_last(nodes)[:2], options, pinned=False)
            before, after, used = reading.rss_start_kib, reading.rss_end_kib, reading.router_cpu_s
            memory.append(
                ((after[1] - before[1]) * 1024 / self._clients, (after[0] - before[0]) * 1024 / self._clients)
            )
            cpu.append((used[1] * 1e6 / self._clients, used[0] * 1e6 / self._clients))
        yield "a client's memory on another follower, bytes", "its own", None, memory
        yield "a login on another follower, µs", "its own", 0.2, cpu


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--clients", type=int, default=10_000, help="from 100 to 10,000")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each case")
    options = parser.parse_args(argv)
    report.software.append(brokers.Mosquitto().version())
    bench = Bench(options.clients, options.rounds)
    for case in (bench.fleet, bench.watchers, partial(bench.watchers, nodes=3), bench.eligible, bench.copies):
        with ExitStack() as stack:
            for name, peer, goal, rounds in case(stack):
                ours, theirs = zip(*rounds, strict=True)
                report.add(name, ours, peer, theirs, goal=goal)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
