"""The cases of `python -m bench`. Unless a title says otherwise, one subscriber gets 16 bytes, with 256 in flight."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from itertools import product

from bench.rig.errors import BenchError

TRANSPORTS = ("ws/json", "rawsocket/msgpack")


@dataclass(frozen=True, slots=True)
class Case:
    """One kind of load.

    `options` go to `load.c`. `receivers_on` is the cluster node that the receivers connect to; None means a
    standalone node.
    """

    name: str
    title: str
    mode: str
    options: Mapping[str, int]
    receivers_on: int | None = None


def _pubsub(name: str, title: str, *, receivers: int = 1, window: int = 256, payload: int = 16) -> Case:
    return Case(name, title, "pubsub", {"receivers": receivers, "window": window, "payload": payload})


# These cases share one router process.
SHARED = (
    _pubsub("p16", "event"),
    _pubsub("p1k", "1 KiB", payload=1024),
    _pubsub("p64k", "64 KiB", payload=65536),
    _pubsub("f100", "100 subscribers, 4 in flight", receivers=100, window=4),
    _pubsub("f100w256", "100 subscribers", receivers=100),
    _pubsub("f1000", "1,000 subscribers, 4 in flight", receivers=1000, window=4),
    Case("light", "1,000 events a second", "pubsub", {"rate": 1000}),
    Case("rpc1", "call, 1 in flight", "rpc", {"window": 1}),
    Case("rpc64", "call, 64 in flight", "rpc", {"window": 64}),
    Case("sub64", "SUBSCRIBE, 64 in flight", "subscribe", {"sessions": 8, "window": 64, "operations": 100_000}),
    Case("churn64", "with UNSUBSCRIBE", "churn", {"sessions": 8, "window": 64, "operations": 100_000}),
)

# Each measurement gets a fresh router, because it also measures the sessions' memory.
FRESH = (Case("join", "login, 32 in flight", "join", {"sessions": 2000, "handshakes": 32, "warm-sessions": 500}),)

# These cases need a cluster of three wampha nodes. Crossbar has no equivalent.
CLUSTER = (
    Case("local", "within one of three nodes", "pubsub", {"window": 256}, receivers_on=0),
    Case("forward", "between two of three nodes", "pubsub", {"window": 256}, receivers_on=1),
)

ALL = SHARED + FRESH + CLUSTER


def chosen(patterns: str, transports: str, cases: Sequence[Case] = ALL) -> list[tuple[Case, str]]:
    """Return each combination of `--cases` and `--transports`. Raises BenchError for an unknown name."""
    wanted, names = patterns.split(","), [case.name for case in cases]
    if unknown := [each for each in wanted if not any(fnmatch(name, each) for name in names)]:
        raise BenchError(f"No case is called {unknown[0]!r}; there are {', '.join(names)}.")
    if unknown := [each for each in transports.split(",") if each not in TRANSPORTS]:
        raise BenchError(f"No transport is called {unknown[0]!r}; there are {', '.join(TRANSPORTS)}.")
    return list(
        product((case for case in cases if any(fnmatch(case.name, each) for each in wanted)), transports.split(","))
    )
