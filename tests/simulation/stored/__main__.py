"""Run seeds of the simulation of stored events: `python -m tests.simulation.stored --seed 0 --count 100`."""

from __future__ import annotations

import argparse
import sys
import time

import pytest
import txaio

txaio.use_twisted()

from tests.simulation import declined  # noqa: E402 - txaio comes first
from tests.simulation.nodes.run import FoundViolationsError  # noqa: E402 - txaio comes first
from tests.simulation.stored.mutants import MUTANTS  # noqa: E402 - likewise
from tests.simulation.stored.run import Setting, run  # noqa: E402 - likewise


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.stored", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, default=1, help="so many seeds from there on")
    parser.add_argument("--mutant", choices=MUTANTS, help="break the router, and stop at the first seed that notices")
    declined.add_option(parser)
    given = parser.parse_args()
    failures, setting = 0, Setting()
    if given.mutant:
        MUTANTS[given.mutant].apply(pytest.MonkeyPatch())
        setting = MUTANTS[given.mutant].setting
    for seed in range(given.seed, given.seed + given.count):
        began = time.process_time()
        try:
            with declined.for_seed(seed, given.declined):
                counts = run(seed, setting).counts
        except FoundViolationsError as found:
            print(f"seed {seed}: {found}\n", flush=True)
            failures += 1
            if given.mutant:
                break
        else:
            print(f"seed {seed}: {counts}, {time.process_time() - began:.2f} s of CPU", flush=True)
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
