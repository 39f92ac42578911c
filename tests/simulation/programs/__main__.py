"""Run random WAMP programs on a standalone node and on a simulated cluster, and print what differs."""

from __future__ import annotations

import argparse
import gc
import sys

import pytest
import txaio

txaio.use_twisted()

from tests.simulation import declined  # noqa: E402 - txaio comes first
from tests.simulation.programs.run import AUTHORIZED, ROUTERS, runs, shrink  # noqa: E402 - txaio comes first


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.programs", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, default=1, help="run this many seeds, and print one line for each failure")
    parser.add_argument("--shrink", action="store_true", help="print a failing program without its needless steps")
    parser.add_argument("--trace", action="store_true", help="also print what the sessions sent and received")
    parser.add_argument("--mutant", help="first remove the wait that has this name in `mutants.py`")
    parser.add_argument("--authorizer", action="store_true", help="let a slow authorizer decide about each request")
    declined.add_option(parser)
    given = parser.parse_args()
    if given.mutant:
        from tests.simulation.programs.mutants import MUTANTS  # only these depend on the router's internals

        MUTANTS[given.mutant](pytest.MonkeyPatch())
    gc.freeze()  # each run ends with a full garbage collection
    failed = 0
    for seed in range(given.seed, given.seed + given.count):
        with declined.for_seed(seed, given.declined):
            failed += _fails(seed, given)
    print(f"{failed} of {given.count} seeds failed")
    return int(failed > 0)


def _fails(seed: int, given: argparse.Namespace) -> bool:
    """Run a seed, and print its first failing run. If it is the only seed, print a run in any case."""
    for run in runs(seed, AUTHORIZED if given.authorizer else ROUTERS):
        if run.differences:
            break
    if run.differences and given.shrink:
        run = shrink(run)
    if given.count == 1 or (run.differences and given.shrink):
        print(*[run.trace()] * given.trace, run.report(), sep="\n\n", end="\n\n", flush=True)
    elif run.differences:
        router = type(run.stage.router).__name__.lower()
        print(f"seed {seed} {declined.option()}, {router}: {run.differences[0]}", flush=True)
    return bool(run.differences)


if __name__ == "__main__":
    sys.exit(main())
