"""Measure calls to backends.

faulty: one of three copies is frozen or slow, or some calls are long. HAProxy gets the same calls.
healthy: count how often nodes avoid a healthy callee.
rooms: a user opens 300 and 3,000 rooms, and an authorizer needs 30 ms for each.
turns: the CPU time of a queued call, with 50 and with 500 users in the queue.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from bench.backends import compared, healthy, rooms, turns
from bench.rig import brokers
from bench.rig.command import SHORT, Report, new_parser, run_benchmark


def _faulty(rounds: int, report: Report, *, short: bool) -> bool:
    report.software.append(f"HAProxy {brokers.version('haproxy', '-v')}")
    met = []
    for name, case in compared.COMPARISONS.items():
        found = compared.measure(replace(case, seconds=5 if case.freezes else 1) if short else case, rounds)
        met += [compared.judge(name, variant, found, report) for variant in case.variants]
    return short or all(met)


def run(argv: Sequence[str], report: Report) -> int:
    """Return 1 if a goal is missed."""
    parser = new_parser(__doc__)
    parser.add_argument("name", choices=("faulty", "healthy", "rooms", "turns"))
    parser.add_argument("--rounds", type=int, default=3, help="of faulty, rooms and turns")
    parser.add_argument("--minutes", type=float, default=10, help="of healthy")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    if options.name == "faulty":
        return int(not _faulty(options.rounds, report, short=options.short))
    if options.name == "healthy":
        return int(not asyncio.run(healthy.measure(60 * options.minutes, report)))
    if options.name == "turns":
        turns.measure(options.rounds, report, short=options.short)
    else:
        rooms.measure(options.rounds, report)
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(run)
