"""Run the simulation of inboxes: `python -m tests.simulation.inboxes [--seed N] [--count N] [--mutants [NAME ...]]`."""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.simulation import declined
from tests.simulation.inboxes.mutants import MUTANTS, run
from tests.simulation.inboxes.world import KINDS


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--mutants", nargs="*", choices=MUTANTS, help="search a seed that notices each; default: all")
    declined.add_option(parser)
    options, failures = parser.parse_args(), 0
    seeds = range(options.seed, options.seed + options.count)
    for kind in KINDS if options.mutants is None else ():
        total = Counter[str]()
        for seed in seeds:
            with declined.for_seed(seed, options.declined):
                faults, counts = run(seed, kind)
                total += counts
                if faults:
                    failures += 1
                    print(f"{kind}, seed {seed} {declined.option()}: {dict(faults)}", flush=True)
        print(f"{kind}: {len(seeds)} runs, {dict(total)}", flush=True)
    for name in () if options.mutants is None else options.mutants or MUTANTS:
        found = _first_finding(name, seeds)
        failures += found is None
        print(f"{name}: {f'noticed at seed {found[0]}: {dict(found[1])}' if found else 'NOT NOTICED'}", flush=True)
    return int(failures > 0)


def _first_finding(mutant: str, seeds: range) -> tuple[int, Counter[str]] | None:
    """Return the first seed that notices a mutant, and its faults. As a recorded seed, it declines all defaults."""
    for seed in seeds:
        with declined.using(declined.ALL):
            faults, _ = run(seed, MUTANTS[mutant][0], mutant)
        if faults:
            return seed, faults
    return None


if __name__ == "__main__":
    sys.exit(main())
