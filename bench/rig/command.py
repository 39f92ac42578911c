"""The command line of a benchmark: its options, its report and its exit status.

The status is 1 if a message was lost or a required goal was missed, 2 if the run failed, and 130 after an interrupt.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NoReturn

from bench.figures import page, results
from bench.figures.results import Figure, Peer, Run, Value
from bench.figures.tables import Tables, text
from bench.rig.errors import BenchError
from bench.rig.routers import describe_python
from tests.chaos.results import circumstances
from wampha.transport.connection_limits import raise_descriptor_limit

SHORT: Final = "only check that the program works"  # the help for `--short`
QUIET: Final = 0.2  # cores that other work may keep busy


class _Help(argparse.ArgumentDefaultsHelpFormatter, argparse.RawDescriptionHelpFormatter):
    pass


def new_parser(description: str | None) -> argparse.ArgumentParser:
    """Return a parser whose help shows the description as written, and the defaults."""
    return argparse.ArgumentParser(description=description, formatter_class=_Help)


def compared(name: str, ours: Sequence[float], theirs: Sequence[float]) -> Peer:
    """Return a peer's values of some rounds, with Wampha's ratio to them."""
    peer = Peer(name=name)
    peer.set(theirs)
    if ours and all(theirs):
        peer.ratio = Value()
        peer.ratio.set(one / another for one, another in zip(ours, theirs, strict=True))
    return peer


class Report:
    """The figures of one run. It prints each at once, so that a killed run leaves them on the terminal."""

    def __init__(self) -> None:
        self.figures: Final[list[Figure]] = []
        self.software: Final[list[str]] = []  # the peers, with their versions
        self.conditions: Final[list[str]] = []  # reasons to distrust the figures
        self.faults: Final[list[str]] = []

    def add(
        self,
        name: str,
        ours: Sequence[float],
        peer: str = "",
        theirs: Sequence[float] = (),
        *,
        case: str = "",
        goal: float | None = None,
        least: bool = False,
    ) -> Figure:
        """Add a figure with a value for each round, and the peer's values of the same rounds."""
        figure = Figure(name=name, case=case, goal=goal, least=least)
        figure.set(ours)
        if theirs:
            figure.peers.append(compared(peer, ours, theirs))
        self.figures.append(figure)
        values = (text(figure), *(f"{each.name} {text(each)}" for each in figure.peers))
        print(f"{name}{f' ({case})' if case else ''}: {'; '.join(values)}", file=sys.stderr, flush=True)
        return figure

    def status(self, *, short: bool = False) -> int:
        """Return 1 if a goal was missed. A `short` run measures no speed or size, so only its goals of 0 count."""
        return int(any(each.misses_goal and not (short and each.goal) for each in self.figures))

    def fault(self, description: str) -> None:
        """Report a failure, such as a lost message. The run continues, but records nothing."""
        self.faults.append(description)
        print(f"FAULT: {description}", file=sys.stderr, flush=True)


def busy_cores(seconds: float = 3.0) -> float:
    """Return the mean number of busy cores in the next seconds."""

    def ticks() -> tuple[int, int]:
        times = list(map(int, Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]))
        return sum(times), times[3] + times[4]  # total, and idle plus I/O wait

    (all_before, idle_before), _, (all_after, idle_after) = ticks(), time.sleep(seconds), ticks()
    return (1 - (idle_after - idle_before) / max(1, all_after - all_before)) * (os.cpu_count() or 1)


def _origin(benchmark: str, report: Report, busy: float) -> Run:
    found, python = circumstances(), describe_python(Path(sys.executable))
    models = re.findall(r"^model name\s*: (.*)$", Path("/proc/cpuinfo").read_text(), re.MULTILINE) or ["unknown"]
    conditions = [f"other work used {busy:.1f} cores"] * (busy > QUIET)
    conditions += ["unoptimized Python"] * ("unoptimized" in python)
    return Run(
        command=f"make bench ONLY={benchmark}",
        commit=found["commit"],
        date=datetime.now(UTC).date().isoformat(),
        machine=f"{found['cores']} cores ({models[0]}), {found['memory_gib']} GiB",
        software=(f"Python {found['python']}", *dict.fromkeys(report.software)),
        conditions="; ".join([*conditions, *report.conditions]),
    )


def measure(run: Callable[[Sequence[str], Report], int], argv: Sequence[str]) -> int:
    """Call `run`, print its figures, and return its status.

    With `--record NAME`, the figures of a complete run without faults replace those of that benchmark.
    """
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--record")
    options, rest = parser.parse_known_args(argv)
    report, busy = Report(), busy_cores() if options.record else 0.0
    try:
        status = run(rest, report)
    finally:
        if report.figures:
            print(f"\n{Tables(report.figures)}\n", flush=True)
            print(*dict.fromkeys(report.software), f"load average {os.getloadavg()[0]:.1f}", sep="; ", flush=True)
    if report.faults:
        print(f"bench: these faults make the figures invalid: {'; '.join(report.faults)}", file=sys.stderr)
        return 1
    if options.record and report.figures:
        origin = _origin(options.record, report, max(busy, busy_cores()))
        with Path(results.__file__).open() as lock:  # another benchmark may end at the same time
            fcntl.flock(lock, fcntl.LOCK_EX)
            results.record(options.record, report.figures, origin)
            page.write()
        print(f"bench: recorded in {results.FILE} and {page.PAGE}", file=sys.stderr)
    return status


def run_program(run: Callable[[Sequence[str]], int]) -> NoReturn:
    """Call `run` with the command-line arguments, and exit with its status. SIGTERM acts like Ctrl-C."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    raise_descriptor_limit()
    try:
        sys.exit(run(sys.argv[1:]))
    except BenchError as error:
        print(f"bench: {error}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("bench: interrupted; the servers are stopped, and nothing is recorded", file=sys.stderr)
        sys.exit(130)


def run_benchmark(run: Callable[[Sequence[str], Report], int]) -> NoReturn:
    """Run a program that yields figures, and exit."""
    run_program(lambda argv: measure(run, argv))
