"""Run seeds of the liveness simulation: `python -m tests.simulation.liveness --seed 0 --count 100`."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from pathlib import Path

import txaio

txaio.use_twisted()

from tests.simulation import declined  # noqa: E402 - txaio comes first
from tests.simulation.liveness.lasting import KINDS  # noqa: E402 - txaio comes first
from tests.simulation.liveness.run import PASSING, Setting, run  # noqa: E402 - likewise
from tests.simulation.nodes.run import FoundViolationsError  # noqa: E402 - likewise


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.liveness", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, default=1, help="so many seeds from there on")
    parser.add_argument("--voters", type=int)
    parser.add_argument("--observers", type=int)
    parser.add_argument("--doubled", type=int, help="so many nodes have a second worker")
    parser.add_argument("--timeout", type=float, help="cluster.election_timeout_s")
    parser.add_argument("--seconds", type=float, default=Setting.seconds, help="of random faults")
    parser.add_argument("--recovery", type=float, default=Setting.recovery, help="seconds until all must work")
    parser.add_argument("--watch", type=float, help="seconds for which all must keep working")
    parser.add_argument("--passing", nargs="+", choices=sorted(set(PASSING)), help="kinds of random faults")
    parser.add_argument("--lasting", nargs="*", choices=KINDS, help="one lasting fault of each of these kinds")
    parser.add_argument(
        "--durable",
        type=int,
        choices=(0, 1),
        help="mqtt.durable_sessions; only an even seed may decline it",
    )
    parser.add_argument("--steady", type=int, help="round trips of steady load from mixed publishers at the end")
    parser.add_argument("--trace", type=Path, help="write the trace of the last seed there")
    declined.add_option(parser)
    given = {key: tuple(each) if isinstance(each, list) else each for key, each in vars(parser.parse_args()).items()}
    first, count, trace = given.pop("seed"), given.pop("count"), given.pop("trace")
    choice = given.pop("declined")
    gc.freeze()  # each seed ends with a collection, which need not scan the modules
    gc.set_threshold(50_000)
    failed = []
    for seed in range(first, first + count):
        with declined.for_seed(seed, choice):
            if not _passes(seed, Setting(**given), trace):
                failed.append(seed)
    print(f"{count - len(failed)} of {count} seeds passed" + f"; failed: {failed}" * bool(failed))
    return int(bool(failed))


def _passes(seed: int, setting: Setting, trace: Path | None) -> bool:
    began = time.process_time()
    try:
        world = run(seed, setting)
        recoveries = " and ".join(f"{each:.1f}" for each in world.recoveries)
        result = f"recovered in {recoveries} s, {time.process_time() - began:.2f} s of CPU"
    except FoundViolationsError as found:
        world = found.world
        result = f"{world.violations[0]}\n    repeat: {setting.command(seed)}"
    print(f"seed {seed}: {result}", flush=True)
    if trace:
        trace.write_text("\n".join(world.trace) + "\n")
    return not world.violations


if __name__ == "__main__":
    sys.exit(main())
