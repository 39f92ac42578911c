"""Compare the memory and CPU time of a client with those of other servers, in one run.

Each round starts new servers, which have no free memory to reuse. The clients log in and subscribe to two topics. Then
they are idle, with a ping every ten seconds. At last each publishes an event of 20 kB to itself.

`--autobahn` instead compares the CPU time that a call costs an Autobahn|Python program, with and without our layer.
`--autobahn-js` does the same for AutobahnJS.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from bench.rig import brokers, fleet
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.fleet import Client, Dialect, Fleet
from bench.rig.process import Server, running
from bench.rig.routers import REPOSITORY, Wampha, output, tls_port
from tests.support.ports import free_ports

PING_S: Final = 10
CLIENTS: Final = 2000
WARM_UP: Final = 100  # clients
_QUIET_S: Final = 3  # shows the server's own CPU time, before the first ping
EVENT_BYTES: Final = 20_000
MQTT: Final = fleet.mqtt(PING_S)
FIGURES: Final = ("idle, KiB", "after 20 kB, KiB", "login, µs", "idle, µs/s", "with timers, µs/s")

Tls = Mapping[str, str] | None
Prepare = Callable[[Tls], tuple[Server, int]]  # returns the clients' port too


def wampha(tls: Tls) -> tuple[Server, int]:
    node = Wampha(mqtt=True).node().configure(limits={"ping_interval_s": PING_S})
    return node, tls_port(node, tls)


def nats(tls: Tls) -> tuple[Server, int]:
    section = {"tls": {"cert_file": tls["certificate"], "key_file": tls["key"], "timeout": 60}} if tls else {}
    server = brokers.Nats().node(ping_interval=f"{PING_S}s", **section)
    return server, server.port


def mosquitto(tls: Tls) -> tuple[Server, int]:
    if not tls:
        return (server := brokers.Mosquitto().node()), server.port
    (port,) = free_ports(1)
    listener = f"listener {port} 127.0.0.1", f"certfile {tls['certificate']}", f"keyfile {tls['key']}"
    return brokers.Mosquitto().node("user root", *listener), port  # root would become a user without the key


class Case(NamedTuple):
    name: str
    dialect: Dialect
    tls: bool
    peer: Prepare
    peer_dialect: Dialect
    goals: Sequence[float | None] = (None,) * len(FIGURES)  # for the ratios


CASES: Final = (
    Case("WebSocket", fleet.WEBSOCKET, False, nats, fleet.NATS),
    Case("WebSocket with TLS", fleet.WEBSOCKET, True, nats, fleet.NATS, (0.6, 0.6, 1.5, None, None)),
    Case("MQTT", MQTT, False, mosquitto, MQTT, (6, None, None, 2, None)),
    Case("MQTT with TLS", MQTT, True, mosquitto, MQTT),
)


def measure(prepare: Prepare, dialect: Dialect, *, tls: bool, short: bool) -> list[float]:
    """Return the `FIGURES` of one client."""
    count, pace = (100, 0.05) if short else (CLIENTS, 1)
    clients, quiet_for_s, idle_for_s = Fleet(keep_alive_s=PING_S, retries=False), pace * _QUIET_S, pace * PING_S
    process, port = prepare(fleet.certificate() if tls else None)
    with running([process]):

        def connect(numbers: range) -> None:
            clients.add(Client(number, dialect, [port], tls=tls) for number in numbers)
            clients.run(600, lambda: clients.is_settled)

        connect(range(count, count + WARM_UP))
        clients.send_events(list(clients.up.values()), EVENT_BYTES)
        clients.run(pace)
        quiet_s = process.cpu_s()
        clients.run(quiet_for_s)
        empty_kib, began_s = process.rss_kib(), process.cpu_s()
        connect(range(count))
        joined_s = process.cpu_s()
        clients.run(idle_for_s / 4)  # some servers send a first ping early
        settled_s = process.cpu_s()
        clients.run(idle_for_s)
        idle_s, idle_kib = process.cpu_s() - settled_s, process.rss_kib()
        clients.send_events([each for each in clients.up.values() if each.number < count], EVENT_BYTES)
        used_kib, kept = process.rss_kib(), len(clients.up)
        clients.close_all()
        if kept != count + WARM_UP:
            raise BenchError(f"{process.product} has {kept} of {count + WARM_UP} clients:\n{process.log_tail()}")
    memory = [(each - empty_kib) / count for each in (idle_kib, used_kib)]
    idle_us, own_us = idle_s / idle_for_s / kept * 1e6, (began_s - quiet_s) / quiet_for_s / kept * 1e6
    return [*memory, (joined_s - began_s) / count * 1e6, idle_us - own_us, idle_us]


def compare_autobahn(rounds: int, report: Report) -> None:
    python = ("env", f"PYTHONPATH={REPOSITORY / 'clients/python/src'}", sys.executable)
    node = Wampha().node()
    with running([node]):
        urls = {"WebSocket": f"ws://127.0.0.1:{node.port}/ws", "RawSocket": f"rs://127.0.0.1:{node.port}"}
        for framework in ("twisted", "asyncio"):
            for transport, url in urls.items():
                times = json.loads(output(*python, "-m", "bench.peers.autobahn_caller", framework, url, str(rounds)))
                name = f"{framework}, {transport}: a call, µs"
                report.add(name, times["layer"], "plain Autobahn", times["plain"], goal=1.2)


def compare_autobahn_js(rounds: int, report: Report) -> None:
    program = REPOSITORY / "bench/peers/autobahn_caller.js"
    node = Wampha().node()
    with running([node]):
        for serializer in ("JSON", "MessagePack"):
            times = json.loads(output("node", program, serializer, f"ws://127.0.0.1:{node.port}/ws", str(rounds)))
            report.add(f"{serializer}: a call, µs", times["layer"], "plain AutobahnJS", times["plain"], goal=1.2)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--short", action="store_true", help=SHORT)
    parser.add_argument("--autobahn", action="store_true", help="measure the layer for Autobahn|Python")
    parser.add_argument("--autobahn-js", action="store_true", help="measure the layer for AutobahnJS")
    options = parser.parse_args(argv)
    if options.autobahn_js:
        compare_autobahn_js(options.rounds, report)
        return 0
    if options.autobahn:
        compare_autobahn(options.rounds, report)
        return 0
    report.software.extend(each.version() for each in brokers.REFERENCES)
    for case in CASES:
        sides = ((case.peer, case.peer_dialect), (wampha, case.dialect))
        rounds = [[measure(*each, tls=case.tls, short=options.short) for each in sides] for _ in range(options.rounds)]
        peer = "NATS" if case.peer is nats else "Mosquitto"
        for at, (figure, goal) in enumerate(zip(FIGURES, case.goals, strict=True)):
            theirs, ours = ([each[side][at] for each in rounds] for side in (0, 1))
            report.add(f"{case.name}: {figure}", ours, peer, theirs, goal=goal)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
