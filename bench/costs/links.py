"""Compare the CPU time of three nodes whose messages all cross a link, with the last release that had plain links.

Four clusters run throughout and take turns: each version with only a secret, and each with `cluster.tls`.
"""

import argparse
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from bench.costs.pair import interval
from bench.costs.starts import release_checkout
from bench.peers.cases import Case
from bench.rig import load
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, running
from bench.rig.routers import Wampha, leader_last
from wampha.cli.configure.certs import CA, Authority, write

RELEASE: Final = "0.15.0"
_CASES: Final = (
    Case("bursts", "small events, 500 in flight", "pubsub", {"window": 500, "payload": 100}),
    Case("light", "1,000 single events a second", "pubsub", {"rate": 1000, "payload": 100}),
    Case("rpc1", "calls, one at a time", "rpc", {"window": 1, "payload": 100}),
    Case("rpc50", "calls, 50 at a time", "rpc", {"window": 50, "payload": 100}),
    Case("p64k", "events of 64 KiB", "pubsub", {"window": 5, "payload": 65536}),
)
Cluster = Sequence[Server]


def _with_certificates(nodes: Cluster) -> Cluster:
    authority = Authority.new(1)
    for node in nodes:
        write(node.directory, CA, authority.key, authority.certificate)
        write(node.directory, "own", *authority.sign(node.name, [], 1))
        node.configure(cluster={"tls": {"certificate": "own.pem", "key": "own.key", "ca": f"{CA}.pem"}})
    return nodes


def _cpu_us(nodes: Cluster, case: Case, seconds: float) -> float:
    """Return the CPU time of all nodes for one message from the first node to the second."""
    sizes = {**case.options, "warmup": 0.1, "seconds": seconds}
    return load.drive(case.mode, nodes, sizes, "rawsocket/msgpack", receivers=nodes[1]).cpu_us()


def _describe_ratio(ours: Cluster, theirs: Cluster, case: Case, options: argparse.Namespace) -> str:
    """Measure two clusters in alternating order. Return the median ratio of their CPU times, with its interval."""
    ratios = []
    for number in range(1 + options.pairs):
        if number % 2:
            our_us = _cpu_us(ours, case, options.seconds)
            their_us = _cpu_us(theirs, case, options.seconds)
        else:
            their_us = _cpu_us(theirs, case, options.seconds)
            our_us = _cpu_us(ours, case, options.seconds)
        ratios.append(our_us / their_us)
    median, low, high = interval(ratios[1:])  # the first pair warms up
    return f"{median:.2f} ({low:.2f} to {high:.2f})"


def run(argv: Sequence[str], report: Report) -> int:
    """Print a row for each case."""
    parser = new_parser(__doc__)
    parser.add_argument("--pairs", type=int, default=20, help="of measurements")
    parser.add_argument("--seconds", type=float, default=0.5, help="of each measurement")
    options = parser.parse_args(argv)
    versions = (Wampha(), Wampha(release_checkout(RELEASE)))
    plans = [*(each.cluster() for each in versions), *(_with_certificates(each.cluster()) for each in versions)]
    with ExitStack() as stack:
        ours, theirs, our_tls, their_tls = (leader_last(stack.enter_context(running(plan))) for plan in plans)
        print(f"| CPU time, this / {RELEASE}: median (95 % interval) | only a secret | `cluster.tls` |")
        print("| --- | --- | --- |")
        for case in _CASES:
            with_secret = _describe_ratio(ours, theirs, case, options)
            with_certificates = _describe_ratio(our_tls, their_tls, case, options)
            print(f"| {case.title} | {with_secret} | {with_certificates} |", flush=True)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
