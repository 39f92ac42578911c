"""Measure if an operation's cost grows with the number of other clients: `python -m bench.growth`.

Each row compares two servers that take turns, or the nodes of one cluster.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import resource
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final

from bench import load
from bench.errors import BenchError, run_program
from bench.process import RouterProcess
from bench.routers import REPOSITORY, Router, Wampha
from bench.scenarios import references
from tests.support import mqtt
from tests.support.wampclient import EVENT, PUBLISH, Session

OPERATIONS: Final = 2000  # messages or events in a round
LOGINS: Final = 200  # in a round
RECEIVERS: Final = 50  # the clients that get those messages and events
Rounds = list[tuple[float, float]]  # (figure, the figure to compare it with)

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


def cost_us(server: RouterProcess, work: Callable[[], None], operations: int) -> float:
    """Return the server's CPU time for each of the operations that `work` does."""
    before = server.cpu_s()
    work()
    return (server.cpu_s() - before) / operations * 1e6


class Bench:
    """The cases. Each starts its own servers, and leaves them to `stack`."""

    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self.wampha: Final = Wampha(Path(sys.executable), options.checkout.resolve(), mqtt=True)
        self._directory: Final = directory
        self._clients: Final[int] = options.clients
        self._rounds: Final = range(options.rounds)

    def _start(self, stack: ExitStack, router: Router, nodes: int = 1) -> list[RouterProcess]:
        directory = Path(tempfile.mkdtemp(dir=self._directory))
        launches = [router.launch(directory)] if nodes == 1 else self.wampha.launch_cluster(directory, nodes)
        servers = [stack.enter_context(RouterProcess(each, None)) for each in launches]
        for server in servers:
            server.wait_until_ready()
        return servers

    def _compare(self, one: Callable[[], float], other: Callable[[], float]) -> Rounds:
        one(), other()  # fills the caches
        return [(one(), other()) for _ in self._rounds]

    def fleet(self, stack: ExitStack) -> Iterator[tuple[str, Rounds]]:
        """Send single messages to devices that each have a filter with both wildcards."""

        def prepare(router: Router) -> Callable[[], float]:
            (server,) = self._start(stack, router)
            stack.enter_context(crowd(self._clients - RECEIVERS, lambda n: device(server.port, f"fleet/+/x{n}/#")))
            devices = [stack.enter_context(device(server.port, f"fleet/+/d{n}/#")) for n in range(RECEIVERS)]
            sender = stack.enter_context(device(server.port, "answers"))

            def send() -> None:
                for number in range(OPERATIONS):
                    sender.publish(f"fleet/north/d{number % RECEIVERS}/command", b"x" * 64)
                    devices[number % RECEIVERS].message()

            return partial(cost_us, server, send, OPERATIONS)

        name = f"a message among {self._clients:,} devices with `+` and `#`, µs; Mosquitto"
        yield name, self._compare(prepare(self.wampha), prepare(references.Mosquitto()))

    def watchers(self, stack: ExitStack, nodes: int = 1) -> Iterator[tuple[str, Rounds]]:
        """Connect and disconnect devices. The subscribers of `#` or `site/#` are on the last node."""

        def prepare(topic_filter: str) -> Callable[[], float]:
            servers = self._start(stack, self.wampha, nodes)
            stack.enter_context(crowd(self._clients, lambda _: device(servers[-1].port, topic_filter)))

            def log_in() -> float:
                before = sum(each.cpu_s() for each in servers)
                for _ in range(LOGINS):
                    device(servers[0].port, f"command/{next(_numbers)}").disconnect()
                return (sum(each.cpu_s() for each in servers) - before) / LOGINS * 1e6

            return log_in

        where = "" if nodes == 1 else f" on another of {nodes} nodes"
        name = f"a login and logout beside {self._clients:,} subscribers of `#`{where}, µs; of `site/#`"
        yield name, self._compare(prepare("#"), prepare("site/#"))

    def remote_watchers(self, stack: ExitStack) -> Iterator[tuple[str, Rounds]]:
        """Repeat `watchers` on three nodes."""
        return self.watchers(stack, 3)

    def eligible(self, stack: ExitStack) -> Iterator[tuple[str, Rounds]]:
        """Send single events to one subscriber of a topic. The publisher is a subscriber too."""

        def prepare(subscribers: int) -> Callable[[], float]:
            (server,) = self._start(stack, self.wampha)
            stack.enter_context(crowd(subscribers - RECEIVERS, lambda _: member(server.port)))
            sender, *receivers = (stack.enter_context(member(server.port)) for _ in range(RECEIVERS))

            def send() -> None:
                for number in range(OPERATIONS):
                    receiver = receivers[number % len(receivers)]
                    sender.start(PUBLISH, {"eligible": [receiver.id]}, "room", [number])
                    receiver.next(EVENT)

            return partial(cost_us, server, send, OPERATIONS)

        many = self._clients // 2
        name = f"an event with one `eligible` among {many:,} subscribers, µs; among {RECEIVERS}"
        yield name, self._compare(prepare(many), prepare(RECEIVERS))

    def copies(self, _: ExitStack) -> Iterator[tuple[str, Rounds]]:
        """Let clients with a topic each join one follower of a new cluster, and watch the other follower."""
        program, memory, cpu = load.build(self._directory), Rounds(), Rounds()
        for _round in self._rounds:
            with ExitStack() as stack:
                servers = self._start(stack, self.wampha, 3)
                with Session(servers[0].port) as session:
                    nodes = sorted(session.call("wampha.cluster.nodes")[0][0], key=lambda node: node["name"])
                own, other = (each for each, node in zip(servers, nodes, strict=True) if not node["leads"])
                options = {"sessions": self._clients, "subscriptions": 1}
                pids = [other.pid, own.pid]
                reading = load.run(
                    program, mode="join", transport="ws/json", port=own.port, pids=pids, cpu=None, options=options
                )
            if reading.faults():
                raise BenchError(reading.faults())
            start, end, used = reading.rss_start_kib, reading.rss_end_kib, reading.router_cpu_s
            memory.append(((end[0] - start[0]) * 1024 / self._clients, (end[1] - start[1]) * 1024 / self._clients))
            cpu.append((used[0] * 1e6 / self._clients, used[1] * 1e6 / self._clients))
        yield "a client's memory on another follower, bytes; on its own", memory
        yield "a login's CPU time on another follower, µs; on its own", cpu


CASES: Final = ("fleet", "watchers", "remote_watchers", "eligible", "copies")


def row(name: str, rounds: Rounds) -> str:
    """Return a table row with the medians and ranges of the rounds."""

    def cell(figures: Sequence[float], form: str) -> str:
        return f"{statistics.median(figures):{form}} ({min(figures):{form}}-{max(figures):{form}})"

    ours, theirs = zip(*rounds, strict=True)
    return f"| {name} | {cell(ours, ',.0f')} | {cell(theirs, ',.0f')} | {cell([a / b for a, b in rounds], '.2f')} |"


def run(argv: Sequence[str]) -> int:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench.growth", description=__doc__)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=CASES)
    parser.add_argument("--clients", type=int, default=10_000, help="from 100 to 10,000 (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each case (default: %(default)s)")
    parser.add_argument("--checkout", type=Path, default=REPOSITORY, help="measure another checkout of wampha")
    options = parser.parse_args(argv)
    if "fleet" in options.cases and references.program("mosquitto") is None:
        raise BenchError("mosquitto is not installed. On Debian, run: apt-get install mosquitto")
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    print("| operation; compared with | figure | the other figure | ratio |\n|---|---|---|---|")
    with tempfile.TemporaryDirectory() as directory:
        bench = Bench(Path(directory), options)
        for case in options.cases:
            with ExitStack() as stack:
                for name, rounds in getattr(bench, case)(stack):
                    print(row(name, rounds), flush=True)
    print(f"\n{bench.wampha.version()}; load average at the end {os.getloadavg()[0]:.1f}.")
    return 0


if __name__ == "__main__":
    run_program(run)
