"""Compare the CPU time for nested records and binary data with that of Crossbar.io, NATS and Mosquitto.

The other comparisons send one flat string. Here each message also has a list of orders, or a photo. NATS and Mosquitto
never read a payload, while a WAMP router checks it. The receivers compare all its bytes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.rig import brokers, payloads
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.load import drive
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import Crossbar, Wampha
from wampha.messages.values import JSON, MSGPACK, dump

_WINDOW: Final = 4  # messages in flight; more large ones would fill a receiver's queue
_FAMILIES: Final = {"ws/json": JSON, "rawsocket/msgpack": MSGPACK}


class Case(NamedTuple):
    """A kind of load, with the transports of Wampha and of its peer."""

    title: str
    mode: str
    ours: str
    theirs: str


class Comparison(NamedTuple):
    """A peer, and the cases that apply to it."""

    label: str
    product: Callable[[], Crossbar | brokers.Nats | brokers.Mosquitto]
    cases: Sequence[Case]


_WAMP_CASES: Final = [
    Case(f"{title}, {transport}", mode, transport, transport)
    for title, mode in (("event", "pubsub"), ("call", "rpc"))
    for transport in _FAMILIES
]
_COMPARISONS: Final = {
    "crossbar": Comparison("Crossbar.io", Crossbar, _WAMP_CASES),
    "nats": Comparison("NATS", brokers.Nats, [Case(f"event, {each}", "pubsub", each, "nats") for each in _FAMILIES]),
    "mosquitto": Comparison("Mosquitto", brokers.Mosquitto, [Case("MQTT message", "pubsub", "mqtt", "mqtt")]),
}


def write_payload(value: Any, transport: str) -> Path:
    """Write a value as a client of that transport sends it. For a broker, a photo is only its bytes."""
    file = new_directory() / "payload"
    if transport not in _FAMILIES and isinstance(value, dict):
        file.write_bytes(value["data"])
    else:
        file.write_bytes(dump(_FAMILIES.get(transport, JSON), value))
    return file


def measure(server: Server, mode: str, transport: str, value: Any, seconds: float) -> float:
    """Return the server's CPU time for one event or call, in microseconds."""
    file = write_payload(value, transport)
    options: dict[str, float | Path] = {
        "attachment": file,
        "window": _WINDOW,
        "warmup": seconds / 4,
        "seconds": seconds,
    }
    return drive(mode, [server], options, transport).cpu_us()


def compare(comparison: Comparison, values: dict[str, Any], rounds: int, seconds: float, report: Report) -> None:
    product = comparison.product()
    report.software.append(product.version())
    with running([Wampha(mqtt=True).node(), product.node()], pinned=True) as (node, peer):
        for case in comparison.cases:
            for name, value in values.items():
                ours = []
                theirs = []
                for _ in range(rounds):
                    ours.append(measure(node, case.mode, case.ours, value, seconds))
                    theirs.append(measure(peer, case.mode, case.theirs, value, seconds))
                report.add(f"{name}, {case.title}, beside {comparison.label}, µs", ours, comparison.label, theirs)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of one measurement")
    parser.add_argument("--peers", nargs="+", choices=list(_COMPARISONS), default=list(_COMPARISONS))
    parser.add_argument("--orders", type=int, nargs="+", default=[4, 400], help="records in a nested payload")
    parser.add_argument("--binary-bytes", type=int, nargs="+", default=[200_000], help="size of a binary payload")
    options = parser.parse_args(argv)
    values: dict[str, Any] = {f"{count} orders": payloads.orders(count) for count in options.orders}
    values |= {f"{size} bytes": payloads.photo(size) for size in options.binary_bytes}
    for name in options.peers:
        compare(_COMPARISONS[name], values, options.rounds, options.seconds, report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
