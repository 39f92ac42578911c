"""Compare two versions of wampha: `python -m bench.pair OTHER-CHECKOUT`.

One process of each version runs throughout, on the same CPU. They are measured in pairs, in alternating order, and each
pair gives a ratio. Machine noise therefore affects both equally.
"""

import argparse
import shutil
import statistics
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import replace
from itertools import product
from pathlib import Path

from bench import load
from bench.cases import FRESH, SHARED, TRANSPORTS, Case
from bench.errors import BenchError, run_program
from bench.measure import pinning
from bench.process import RouterProcess
from bench.routers import REPOSITORY, Router, Wampha

HERE = Path(__file__).resolve().parent
NORMAL_95 = 1.96
# The join cases do not measure memory here, so they use few sessions and reuse the running nodes.
CASES = (
    *SHARED,
    *(replace(case, options={**case.options, "sessions": 400, "warm-sessions": 30}) for case in FRESH),
)


def _arguments(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.pair", description="Compare this version with another one.")
    parser.add_argument(
        "other", type=Path, help="a checkout of the other version; it uses this environment's dependencies"
    )
    parser.add_argument(
        "--other-python",
        type=Path,
        default=Path(sys.executable),
        help="interpreter with the other version's dependencies (default: this one)",
    )
    add_options(parser)
    return parser.parse_args(argv)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that select cases and durations."""
    add = parser.add_argument
    add("--cases", default="p16,rpc64", help="comma-separated single-node cases (default: %(default)s)")
    add("--transports", default="ws/json,rawsocket/msgpack", help="comma-separated (default: %(default)s)")
    add("--pairs", type=int, default=30, help="default: %(default)s")
    add("--seconds", type=float, default=1.0, help="duration of each measurement (default: %(default)s)")


def selected_rows(options: argparse.Namespace, cases: Sequence[Case]) -> list[tuple[Case, str]]:
    """Return each combination of `--cases` and `--transports`. Raise BenchError for an unknown name."""
    by_name = {case.name: case for case in cases}
    names, transports = options.cases.split(","), options.transports.split(",")
    for option, given, known in (("--cases", names, by_name), ("--transports", transports, TRANSPORTS)):
        if unknown := [name for name in given if name not in known]:
            raise BenchError(f"{option}: {unknown[0]!r} is not available; choose from {', '.join(known)}.")
    return list(product(map(by_name.__getitem__, names), transports))


class Pair:
    """The two routers and their measurement settings."""

    def __init__(self, stack: ExitStack, other: Router, this: Router, seconds: float) -> None:
        router_cpu, self._load_cpu = pinning()
        runs = HERE / ".runs"
        shutil.rmtree(runs, ignore_errors=True)
        self._program = load.build(HERE / ".build")
        self._seconds = seconds
        self._nodes = []
        for name, router in (("other", other), ("this", this)):
            directory = runs / name
            directory.mkdir(parents=True)
            node = stack.enter_context(RouterProcess(router.launch(directory), router_cpu))
            node.wait_until_ready()
            self._nodes.append(node)

    @property
    def port(self) -> int:
        """Return the port of `this`."""
        return self._nodes[1].port

    def ratios(self, case: Case, transport: str, pairs: int) -> list[float]:
        """Return the ratio of `this` to `other` in CPU per operation, for each pair. The first pair is a warm-up."""
        ratios = []
        for number in range(pairs + 1):
            order = (0, 1) if number % 2 else (1, 0)
            costs = {which: self._cost(case, transport, which) for which in order}
            ratios.append(costs[1] / costs[0])
        return ratios[1:]

    def _cost(self, case: Case, transport: str, which: int) -> float:
        node = self._nodes[which]
        reading = load.run(
            self._program,
            mode=case.mode,
            transport=transport,
            port=node.port,
            receivers_port=None,
            pids=[node.pid],
            cpu=self._load_cpu,
            options={**case.options, "warmup": 0.2, "seconds": self._seconds},
        )
        if reading.faults():
            raise BenchError(f"{case.name} over {transport}: {reading.faults()}")
        return sum(reading.router_cpu_s) / reading.operations


def interval(ratios: Sequence[float]) -> tuple[float, float, float]:
    """Return the median and its 95 % confidence interval, from order statistics."""
    ordered = sorted(ratios)
    count = len(ordered)
    half = NORMAL_95 * count**0.5 / 2
    low, high = max(0, int(count / 2 - half)), min(count - 1, int(count / 2 + half))
    return statistics.median(ordered), ordered[low], ordered[high]


def compare(
    other: Router,
    this: Router,
    options: argparse.Namespace,
    heading: str,
    prepare: Callable[[int], AbstractContextManager[object]] = nullcontext,
) -> None:
    """Measure both, and print a row per case and transport.

    `prepare` gets the port of `this`, and returns a context manager that stays open during the measurement.
    """
    rows = selected_rows(options, CASES)
    print(f"| case | transport | CPU per operation, {heading}: median | 95 % interval |\n| --- | --- | --- | --- |")
    with ExitStack() as stack:
        pair = Pair(stack, other, this, options.seconds)
        stack.enter_context(prepare(pair.port))
        for case, transport in rows:
            median, low, high = interval(pair.ratios(case, transport, options.pairs))
            print(f"| `{case.name}` | {transport} | {median:.3f} | {low:.3f} to {high:.3f} |", flush=True)


def run(argv: Sequence[str]) -> int:
    """Compare this version with the other one."""
    options = _arguments(argv)
    other = Wampha(options.other_python.absolute(), options.other.resolve())
    compare(other, Wampha(Path(sys.executable), REPOSITORY), options, "this / other")
    return 0


if __name__ == "__main__":
    run_program(run)
