"""Compare the CPU time for nested records, binary data and retained MQTT messages with three peers and a release.

The other comparisons send one flat string. Here each message also has a list of orders, or a photo. NATS and Mosquitto
never read a payload, while a WAMP router checks it. The receivers compare all its bytes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.costs.starts import release_checkout
from bench.rig import brokers, payloads
from bench.rig.command import Report, compared, new_parser, run_benchmark
from bench.rig.load import BROKERS, drive
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import Crossbar, Wampha
from wampha.messages.values import JSON, MSGPACK, dump

RELEASE: Final = "0.15.0"
_WINDOW: Final = 4  # messages in flight; more large ones would fill a receiver's queue
_FAMILIES: Final = {"ws/json": JSON, "rawsocket/msgpack": MSGPACK}
_PEERS: Final = {"Crossbar.io": Crossbar, "NATS": brokers.Nats, "Mosquitto": brokers.Mosquitto}


class Case(NamedTuple):
    """A load, and the peers that can serve it."""

    name: str
    mode: str
    transport: str  # a broker uses its own
    value: Any
    peers: Sequence[str]
    options: Mapping[str, int] = {}  # for load.c
    goal: float | None = None  # the highest ratio to the first peer


def cases(values: Mapping[str, Any]) -> Iterator[Case]:
    for transport in _FAMILIES:
        for name, value in values.items():
            yield Case(f"event, {transport}, {name}", "pubsub", transport, value, ["Crossbar.io", "NATS"], goal=1)
            yield Case(f"call, {transport}, {name}", "rpc", transport, value, ["Crossbar.io"], goal=1)
    for name, value in values.items():
        yield Case(f"message, {name}", "pubsub", "mqtt", value, ["Mosquitto"])
    yield _retained("10 in flight", {"window": 10}, goal=4)
    yield _retained("10 in flight, 1,000 topics", {"window": 10, "topics": 1000}, goal=4)
    yield _retained("1 in flight", {"window": 1})


def _retained(name: str, options: Mapping[str, int], goal: float | None = None) -> Case:
    options = {**options, "retain": 1}
    return Case(f"retained, 1 order, {name}", "pubsub", "mqtt", payloads.orders(1), ["Mosquitto"], options, goal)


def write_payload(value: Any, transport: str) -> Path:
    """Write a value as a client of that transport sends it. For a broker, a photo is only its bytes."""
    file = new_directory() / "payload"
    if transport not in _FAMILIES and isinstance(value, dict):
        file.write_bytes(value["data"])
    else:
        file.write_bytes(dump(_FAMILIES.get(transport, JSON), value))
    return file


def measure(server: Server, case: Case, seconds: float) -> float:
    """Return the server's CPU time for one event or call, in microseconds."""
    transport = BROKERS.get(server.product, case.transport)
    options: dict[str, float | Path] = {
        "attachment": write_payload(case.value, transport),
        "window": _WINDOW,
        "warmup": seconds / 4,
        "seconds": seconds,
        **case.options,
    }
    return drive(case.mode, [server], options, transport).cpu_us()


def compare(case: Case, servers: Mapping[str, Server], rounds: int, seconds: float, report: Report) -> None:
    times: dict[str, list[float]] = {name: [] for name in ("Wampha", *case.peers, RELEASE)}
    for _ in range(rounds):
        for name, found in times.items():
            found.append(measure(servers[name], case, seconds))
    ours = times.pop("Wampha")
    protocol = "MQTT" if case.transport == "mqtt" else "WAMP"
    figure = report.add(f"{case.name}, µs", ours, case=f"Wampha, {protocol}", goal=case.goal)
    figure.peers += [compared(name, ours, theirs) for name, theirs in times.items()]


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of one measurement")
    parser.add_argument("--cases", nargs="+", default=["*"], metavar="PATTERN", help="such as 'event*' or 'retained*'")
    parser.add_argument("--orders", type=int, nargs="+", default=[4, 400], help="records in a nested payload")
    parser.add_argument("--binary-bytes", type=int, nargs="+", default=[200_000], help="size of a binary payload")
    options = parser.parse_args(argv)
    values: dict[str, Any] = {f"{count:,} orders": payloads.orders(count) for count in options.orders}
    values |= {f"{size:,} bytes": payloads.photo(size) for size in options.binary_bytes}
    wanted = [case for case in cases(values) if any(fnmatch(case.name, each) for each in options.cases)]
    servers = {"Wampha": Wampha(mqtt=True).node(), RELEASE: Wampha(release_checkout(RELEASE), mqtt=True).node()}
    for name in dict.fromkeys(name for case in wanted for name in case.peers):
        product = _PEERS[name]()
        report.software.append(product.version())
        servers[name] = product.node()
    with running(list(servers.values()), pinned=True):
        for case in wanted:
            compare(case, servers, options.rounds, options.seconds, report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
