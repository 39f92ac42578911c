"""Put real nodes under a large fleet of clients.

Half of the clients use MQTT and half WebSocket, and a fifth has TLS. The exit status is 1 if the goal is missed.

failover: kill one of three nodes with workers. Its clients must return, and no other may be disconnected.
churn: clients leave a standalone node in many ways, others come, and some logins fail. Memory may grow by 10 %.
limit: offer more TLS clients than fit into a cgroup. The node must stay alive and serve those it has. Needs root.
"""

from __future__ import annotations

import argparse
import math
import multiprocessing
import random
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from itertools import count
from multiprocessing.connection import Connection
from typing import Final

from bench.peers.clients import EVENT_BYTES
from bench.rig import fleet
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.fleet import Client, Dialect, Fleet
from bench.rig.memory_limit import memory_limit
from bench.rig.process import Server, start
from bench.rig.routers import Wampha, tls_port
from wampha.limits import MIB

PING_S: Final = 120
PER_PROCESS: Final = 17_000  # sockets, within a limit of 20,000 open files
PATIENCE_S: Final = 1200.0
GROWTH_MAX: Final = 1.1
REPLACED_PER_S: Final = 100
LINK_PORT: Final = 9400  # the first of several
ROUTER: Final = Wampha(mqtt=True)
DIALECTS: Final = (fleet.WEBSOCKET, fleet.mqtt(PING_S))
WITH_WILL: Final = (fleet.WEBSOCKET, fleet.mqtt(PING_S, "wills"))
REFUSED: Final = (fleet.websocket("nowhere"), fleet.mqtt(PING_S, "invalid/#"))
LIMITS: Final = {"ping_interval_s": PING_S, "opening_timeout_s": 30, "hello_timeout_s": 30, "decide_timeout_s": 60}

Ports = Sequence[tuple[int, int]]  # of each node: without and with TLS


def client(number: int, ports: Ports, dialects: Sequence[Dialect] = DIALECTS) -> Client:
    """Return a client of the mixed fleet. It starts at one node, and then tries the others."""
    tls, first = number % 5 == 0, number % len(ports)
    others = [*ports[:first], *ports[first + 1 :]]
    random.Random(number).shuffle(others)
    return Client(number, dialects[number % 2], [each[tls] for each in (ports[first], *others)], tls=tls)


def _drive(numbers: Iterable[int], ports: Ports, parent: Connection) -> None:
    """Keep clients connected, and answer each message of the parent with their state."""
    clients = Fleet(keep_alive_s=PING_S)
    clients.add(client(number, ports) for number in numbers)
    while True:
        clients.run(math.inf, parent.poll)
        parent.recv()
        parent.send((len(clients.up), clients.lost))


def _mib(nodes: Iterable[Server]) -> list[int]:
    return [node.rss_kib() // 1024 for node in nodes]


def failover(stack: ExitStack, options: argparse.Namespace, report: Report) -> bool:
    total, tls = options.clients or 100_000, fleet.certificate()
    workers, nodes = max(2, math.ceil(total / 2 / PER_PROCESS)), ROUTER.cluster()
    links = {node.name: LINK_PORT + 2 * workers * at for at, node in enumerate(nodes)}  # workers take the next ports
    voters = [{"name": name, "address": f"127.0.0.1:{link}"} for name, link in links.items()]
    for node, link in zip(nodes, links.values(), strict=True):
        cluster = {"listen": f"tcp:{link}:interface=127.0.0.1", "advertise": f"127.0.0.1:{link}", "voters": voters}
        node.configure(node={"workers": workers}, cluster={**cluster, "election_timeout_s": 2}, limits=LIMITS)
    ports = [(node.port, tls_port(node, tls)) for node in nodes]
    start(stack, nodes)
    time.sleep(5 * workers)  # a worker that starts late would get too few clients
    print(f"3 nodes with {workers} workers each: {_mib(nodes)} MiB")
    pipes = []
    for first in range(0, total, PER_PROCESS):
        ours, theirs = multiprocessing.Pipe()
        numbers = range(first, min(total, first + PER_PROCESS))
        driver = multiprocessing.get_context("fork").Process(target=_drive, args=(numbers, ports, theirs))
        driver.start()
        stack.callback(driver.kill)
        pipes.append(ours)

    def wait(done: Callable[[Counter[int]], bool]) -> tuple[float, Counter[int]]:
        began = time.monotonic()
        for second in count(1):
            time.sleep(1)
            for pipe in pipes:
                pipe.send(None)
            states = [pipe.recv() for pipe in pipes]
            up, lost = sum(each for each, _ in states), sum((each for _, each in states), Counter[int]())
            if up == total and done(lost):
                break
            if second % 20 == 0:
                print(f"  {up:,} are connected, {lost.total():,} were disconnected", file=sys.stderr)
            if time.monotonic() > began + PATIENCE_S:
                raise BenchError(f"Only {up:,} clients are connected:\n{nodes[1].log_tail()}")
        return time.monotonic() - began, lost

    took_s, early = wait(lambda _: True)
    print(f"{total:,} clients joined in {took_s:.0f} s", flush=True)
    report.add("failover: a node before, MiB", _mib(nodes))
    nodes[0].signal(signal.SIGKILL)
    took_s, lost = wait(lambda lost: lost != early)
    victims = sum((lost - early)[port] for port in ports[0])
    report.add("failover: a node afterwards, MiB", _mib(nodes[1:]))
    report.add("failover: until all clients are back, s", [took_s])
    report.add("failover: other disconnections", [lost.total() - victims], goal=0)
    return lost.total() == victims


def churn(stack: ExitStack, options: argparse.Namespace, report: Report) -> bool:
    total, node = options.clients or 10_000, ROUTER.node().configure(limits=LIMITS)
    clients, failing = Fleet(keep_alive_s=PING_S), Fleet(keep_alive_s=PING_S, retries=False)
    ports = [(node.port, tls_port(node, fleet.certificate()))]
    start(stack, [node])
    clients.add(client(number, ports, WITH_WILL) for number in range(total))
    clients.run(PATIENCE_S, lambda: clients.is_settled)
    numbers, sizes_kib, rng = count(total), [], random.Random(0)
    for part in range(1, 7):
        end = time.monotonic() + options.minutes * 10
        while (now := time.monotonic()) < end:
            leaving = rng.sample([*clients.up], REPLACED_PER_S)
            clients.send_events([clients.up[each] for each in leaving[:10]], EVENT_BYTES)
            for descriptor in leaving:
                clients.leave(descriptor, rng.randrange(1000))
            clients.add(client(next(numbers), ports, WITH_WILL) for _ in leaving)
            failing.add(client(rng.randrange(total) + 10**9, ports, REFUSED) for _ in leaving[::20])
            failing.add([Client(0, fleet.WEBSOCKET, [ports[0][1]])])  # without TLS, so its handshake fails
            failing.run(0.1)
            clients.run(PATIENCE_S, lambda: clients.is_settled)
            clients.run(now + 1 - time.monotonic())
        sizes_kib.append(node.rss_kib())
        print(f"{options.minutes * part / 6:.1f} minutes: {_mib([node])} MiB", flush=True)
    growth = sizes_kib[-1] / sizes_kib[0]
    print(f"{next(numbers) - total:,} clients were replaced, and {failing.refused:,} logins failed, as they should")
    report.add("churn: memory at the end, MiB", _mib([node]))
    report.add("churn: growth after the first sixth, %", [100 * (growth - 1)], goal=round(100 * (GROWTH_MAX - 1)))
    report.add("churn: lost clients", [clients.lost.total()], goal=0)
    return growth <= GROWTH_MAX and not clients.lost and not failing.up


def limit(stack: ExitStack, options: argparse.Namespace, report: Report) -> bool:
    total, clients = options.clients or 19_000, Fleet(keep_alive_s=PING_S, retries=False)
    node = ROUTER.node().configure(limits=LIMITS)
    port = tls_port(node, fleet.certificate())
    fill = f"head -c {options.mib}M /dev/zero > cache && sync cache"  # page cache must not count
    stack.enter_context(memory_limit(node, options.mib * MIB, first=fill))
    start(stack, [node])
    numbers = count()

    def offer(offered: int) -> None:
        clients.add(Client(next(numbers), DIALECTS[each % 2], [port], tls=True) for each in range(offered))
        clients.run(PATIENCE_S, lambda: clients.is_settled)
        print(f"{len(clients.up):,} connected, {clients.refused:,} refused: {_mib([node])} MiB", flush=True)

    offer(total)
    admitted = len(clients.up)
    clients.send_events([*clients.up.values()], EVENT_BYTES)
    report.add("limit: admitted clients", [admitted])
    report.add("limit: memory, MiB", _mib([node]))
    for descriptor in [*clients.up][::2]:
        clients.close(descriptor)
    clients.run(5)
    offer(admitted // 2 + 500)
    print(*(line for line in node.log_tail().splitlines() if "rejecting" in line), sep="\n")
    report.add("limit: lost clients", [clients.lost.total()], goal=0)
    return 0 < admitted < total and len(clients.up) > admitted * 0.9 and not clients.lost


def run(argv: Sequence[str], report: Report) -> int:
    """Run one trial."""
    trials = {each.__name__: each for each in (failover, churn, limit)}
    parser = new_parser(__doc__)
    parser.add_argument("trial", choices=trials)
    parser.add_argument(
        "--clients", type=int, help="None means 100,000 for failover, 10,000 for churn, 19,000 for limit"
    )
    parser.add_argument("--minutes", type=float, default=60, help="of churn")
    parser.add_argument("--mib", type=int, default=512, help="the memory limit")
    options = parser.parse_args(argv)
    with ExitStack() as stack:
        is_met = trials[options.trial](stack, options, report)
    print(f"The goal is {'met' if is_met else 'missed'}.")
    return int(not is_met)


if __name__ == "__main__":
    run_benchmark(run)
