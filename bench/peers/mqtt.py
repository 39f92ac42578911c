"""Compare the CPU time per MQTT message with Mosquitto's, in one run.

Both brokers get the same load in turns. Subscribers check every message, and the exit status is 1 if one was lost,
duplicated, reordered or damaged.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from fnmatch import fnmatch
from typing import Final, NamedTuple

from bench.rig import brokers, load
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, start
from bench.rig.routers import Wampha

DEVICES: Final = 2000
IN_FLIGHT: Final = 20  # both brokers' Receive Maximum


class Case(NamedTuple):
    name: str
    options: Mapping[str, int]  # for load.c
    transport: str = "mqtt"
    nodes: int = 1  # of wampha; with 2, the subscribers are on the second


def _variants(name: str, **options: int) -> list[Case]:
    return [
        Case(name, options),
        Case(f"{name}, JSON", {**options, "object": 1}),
        Case(f"{name}, 5.0", options, "mqtt5"),
        Case(f"{name}, JSON, 5.0, 1,000 topics", {**options, "object": 1, "topics": 1000}, "mqtt5"),
        Case(f"{name}, QoS 1", {**options, "qos": 1, "window": min(IN_FLIGHT, options["window"])}),
    ]


CASES: Final = (
    *_variants("single", window=1),
    *_variants("burst", window=256),
    Case("burst, 1,000 topics", {"window": 256, "topics": 1000}),
    Case("burst, 30,000 topics", {"window": 256, "topics": 30_000}),  # more than wampha's caches hold
    Case("burst, QoS 1, 5.0", {"window": IN_FLIGHT, "qos": 1}, "mqtt5"),
    *_variants("1,000 subscribers, single", receivers=1000, window=1),
    *_variants("1,000 subscribers, burst", receivers=1000, window=IN_FLIGHT),
    Case("single, 1 KiB", {"window": 1, "payload": 1024}),
    Case("burst, 1 KiB", {"window": 256, "payload": 1024}),
    Case("burst, 1 KiB, JSON", {"window": 256, "payload": 1024, "object": 1}),
    Case("single, two nodes", {"window": 1}, nodes=2),
    Case("burst, two nodes", {"window": 256}, nodes=2),
)


Brokers = Sequence[Sequence[Server]]  # the processes of Mosquitto, and those of Wampha


def _start(stack: ExitStack, nodes: int = 1) -> Brokers:
    """Start both brokers on one core. Mosquitto has no cluster."""
    wampha = Wampha(mqtt=True)
    ours = wampha.cluster(nodes) if nodes > 1 else [wampha.node()]
    return [start(stack, each, pinned=True) for each in ([brokers.Mosquitto().node()], ours)]


def _read(case: Case, started: Brokers, mode: str, seconds: float, report: Report) -> Iterator[load.Reading]:
    """Run a case on each broker in turn."""
    options = {"payload": 64, "seconds": seconds, "warmup": seconds / 4, **case.options}
    for servers in started:
        reading = load.drive(mode, servers, options, case.transport, receivers=servers[-1], strict=False)
        if reading.faults() or not reading.operations:
            report.fault(f"{case.name}, {servers[0].product}: {reading.faults() or 'no messages'}")
        yield reading


def _devices(seconds: float, report: Report) -> None:
    """Measure new connections. They need new brokers, which have no free memory to reuse."""
    case = Case("a device", {"sessions": DEVICES, "subscriptions": 2})
    with ExitStack() as stack:
        theirs, ours = readings = list(_read(case, _start(stack), "join", seconds, report))
    report.add("a device connects, µs", [ours.cpu_us()], "Mosquitto", [theirs.cpu_us()])
    other_kib, kib = ((each.rss_end_kib[0] - each.rss_start_kib[0]) / DEVICES for each in readings)
    report.add("an idle device, KiB", [kib], "Mosquitto", [other_kib])


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="rounds of each case")
    parser.add_argument("--seconds", type=float, default=0.4, help="length of a round")
    parser.add_argument("--cases", nargs="+", default=["*"], metavar="PATTERN", help="such as 'burst*' or 'devices'")
    options = parser.parse_args(argv)
    report.software.append(brokers.Mosquitto().version())
    wanted = [case for case in CASES if any(fnmatch(case.name, each) for each in options.cases)]
    for nodes in sorted({case.nodes for case in wanted}):
        with ExitStack() as stack:
            started = _start(stack, nodes)
            for case in (case for case in wanted if case.nodes == nodes):
                rounds = (_read(case, started, "pubsub", options.seconds, report) for _ in range(options.rounds))
                theirs, ours = zip(*([each.cpu_us() for each in readings] for readings in rounds), strict=True)
                report.add(f"{case.name}, µs", ours, "Mosquitto", theirs)
    if any(fnmatch("devices", each) for each in options.cases):
        _devices(options.seconds, report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
