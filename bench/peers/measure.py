"""Run the cases on each router in rounds, and collect the results."""

import argparse
import sys
import time
from collections.abc import Generator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import product

from bench.peers.cases import ALL, CLUSTER, FRESH, SHARED, TRANSPORTS, Case
from bench.rig import load
from bench.rig.command import Report
from bench.rig.load import Reading
from bench.rig.process import Server, start
from bench.rig.routers import Router, Wampha

# Wait for the work that follows a router's first session (late imports, log lines).
SETTLE_S = 1.0

Rows = Sequence[tuple[Case, str]]  # each with a transport


@dataclass(frozen=True, slots=True)
class Sample:
    """One reading, with its router, case and round."""

    round: int
    router: str
    case: str
    transport: str
    reading: Reading


def measure(rows: Rows, routers: Sequence[Router], options: argparse.Namespace, samples: list[Sample]) -> None:
    """Measure round after round. `samples` grows meanwhile, so an interrupted run has partial results."""
    for number in range(1, options.rounds + 1):
        with closing(_turns(rows, routers)) as turns:
            for case, transport, nodes in turns:
                sizes = {**case.options, "warmup": options.warmup, "seconds": options.seconds}
                if case in FRESH:
                    sizes["sessions"] = options.sessions
                receivers = None if case.receivers_on is None else nodes[case.receivers_on]
                reading = load.drive(case.mode, nodes, sizes, transport, receivers=receivers, strict=False)
                what = f"{nodes[0].product:8} {case.name} {transport}: {_summary(reading)}"
                print(f"[round {number}/{options.rounds}] {what}", file=sys.stderr, flush=True)
                samples.append(Sample(number, nodes[0].product, case.name, transport, reading))


def _turns(rows: Rows, routers: Sequence[Router]) -> Generator[tuple[Case, str, list[Server]]]:
    """Yield the measurements of one round, each while its nodes run."""
    fresh, shared, clustered = ([row for row in rows if row[0] in group] for group in (FRESH, SHARED, CLUSTER))
    for row, router in product(fresh, routers):
        with ExitStack() as stack:
            yield *row, _settled(stack, [router.node()])
    with ExitStack() as stack:
        started = [_settled(stack, [router.node()]) for router in routers if shared]
        yield from ((*row, nodes) for row, nodes in product(shared, started))
    with ExitStack() as stack:
        started = [_settled(stack, router.cluster()) for router in routers if clustered and isinstance(router, Wampha)]
        yield from ((*row, nodes) for row, nodes in product(clustered, started))


def _settled(stack: ExitStack, nodes: list[Server]) -> list[Server]:
    start(stack, nodes, pinned=True)
    time.sleep(SETTLE_S)
    return nodes


def _summary(reading: Reading) -> str:
    """Describe a reading. If the load uses nearly a whole core, the generator may limit the rate."""
    if not reading.operations:
        return "FAILED"
    rate, cores = reading.operations / reading.seconds, reading.load_cpu_s / reading.seconds
    return f"{reading.cpu_us():.3g} µs, {rate:,.0f}/s, the load uses {cores:.2f} cores"


def add_figures(samples: Sequence[Sample], report: Report) -> None:
    """Report the faults, and the CPU time of each case. With both routers, only the rounds that have both count."""
    found: dict[tuple[str, str], dict[str, dict[int, float]]] = {}  # (case, transport) -> router -> round -> µs
    for each in samples:
        if each.reading.faults() or not each.reading.operations:
            report.fault(f"{each.router}, {each.case}, {each.transport}: {each.reading.faults() or 'no operations'}")
        else:
            routers = found.setdefault((each.case, each.transport), {})
            routers.setdefault(each.router, {})[each.round] = each.reading.cpu_us()
    for case, transport in product(ALL, TRANSPORTS):
        if routers := found.get((case.name, transport), {}):
            rounds = sorted(set.intersection(*map(set, routers.values())))
            ours, theirs = ([routers[name][at] for at in rounds if name in routers] for name in ("wampha", "crossbar"))
            report.add(f"`{case.name}` {case.title}, µs", ours, "Crossbar.io", theirs, case=transport)
