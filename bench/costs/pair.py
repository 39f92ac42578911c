"""Compare the CPU time of this version with another checkout.

One process of each version runs throughout, on the same CPU. They are measured in pairs, in alternating order, and each
pair gives a ratio. Machine noise therefore affects both equally.
"""

import argparse
import statistics
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.costs import busy, jobs, packed, starts, stored
from bench.peers.cases import FRESH, SHARED, TRANSPORTS, Case, chosen
from bench.rig import load
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, running
from bench.rig.routers import REPOSITORY, Wampha

NORMAL_95 = 1.96
# The join cases do not measure memory here, so they use few sessions and reuse the running nodes.
CASES = (
    *SHARED,
    *(replace(case, options={**case.options, "sessions": 400, "warm-sessions": 30}) for case in FRESH),
)


def ratios(nodes: Sequence[Server], case: Case, transport: str, options: argparse.Namespace) -> list[float]:
    """Return the second node's CPU time per operation divided by the first's, for each pair after a warm-up pair."""
    sizes, found = {**case.options, "warmup": 0.2, "seconds": options.seconds}, []
    for number in range(options.pairs + 1):
        order = (0, 1) if number % 2 else (1, 0)
        costs = {which: load.drive(case.mode, [nodes[which]], sizes, transport).cpu_us() for which in order}
        found.append(costs[1] / costs[0])
    return found[1:]


def interval(ratios: Sequence[float]) -> tuple[float, float, float]:
    """Return the median and its 95 % confidence interval, from order statistics."""
    ordered = sorted(ratios)
    count = len(ordered)
    half = NORMAL_95 * count**0.5 / 2
    low, high = max(0, int(count / 2 - half)), min(count - 1, int(count / 2 + half))
    return statistics.median(ordered), ordered[low], ordered[high]


def run(argv: Sequence[str], report: Report) -> int:
    """Print a row per case and transport."""
    parser = new_parser(__doc__)
    add = parser.add_argument
    add("other", type=Path, nargs="?", help="the other checkout; the default shows the noise")
    add("--cases", default="p16,rpc64", help="comma-separated single-node cases")
    add("--transports", default=",".join(TRANSPORTS), help="comma-separated")
    add("--pairs", type=int, default=30, help="of measurements")
    add(
        "--seconds",
        type=float,
        default=1.0,
        help="of each measurement; for `--stored restart` and `--packed`, million events",
    )
    add("--starts", action="store_true", help=f"time commands and a node's start, by default beside {starts.RELEASE}")
    add("--jobs", action="store_true", help=f"measure a job on three nodes, by default beside {starts.RELEASE}")
    add("--stored", choices=stored.CASES, help=f"measure stored events, by default beside {starts.RELEASE}")
    add("--packed", action="store_true", help=f"measure large stores, by default beside {packed.RELEASE}")
    add("--busy", action="store_true", help=f"measure single messages, by default beside {busy.RELEASE}")
    add("--stored-speed", type=Path, nargs="+", metavar="CHECKOUT", help="time stored events beside these checkouts")
    options = parser.parse_args(argv)
    if options.stored_speed:
        stored.compare_speed(options.stored_speed, options.pairs, options.seconds, report)
        return 0
    other = _other_checkout(options)
    if options.stored:
        stored.CASES[options.stored](other, options.pairs, options.seconds, report)
    elif options.packed:
        packed.compare(other, options.pairs, options.seconds, report)
    elif options.busy:
        busy.compare(other, options.pairs, options.seconds, report)
    elif options.jobs:
        jobs.compare_versions(other, options.pairs, options.seconds, report)
    elif options.starts:
        starts.compare(other, options.pairs, report)
    else:
        _compare_cases(Wampha(other), options)
    return 0


def _other_checkout(options: argparse.Namespace) -> Path:
    if options.other:
        return Path(options.other)
    if options.packed:
        return starts.release_checkout(packed.RELEASE)
    if options.busy:
        return starts.release_checkout(busy.RELEASE)
    if options.stored or options.jobs or options.starts:
        return starts.release_checkout()
    return REPOSITORY


def _compare_cases(other: Wampha, options: argparse.Namespace) -> None:
    rows = chosen(options.cases, options.transports, CASES)
    print("| case | transport | CPU per operation, this / other: median | 95 % interval |\n| --- | --- | --- | --- |")
    with running([other.node(), Wampha().node()], pinned=True) as nodes:
        for case, transport in rows:
            median, low, high = interval(ratios(nodes, case, transport, options))
            print(f"| `{case.name}` | {transport} | {median:.3f} | {low:.3f} to {high:.3f} |", flush=True)


if __name__ == "__main__":
    run_benchmark(run)
