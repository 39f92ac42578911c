"""Compare a message's cost on a node with two workers and with one process: `python -m bench.workers`.

Linux assigns each client to a random worker, so messages cross between workers in half of the runs. All processes share
one CPU, and the benchmark counts CPU time, so the number of CPUs does not matter.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import mean, median
from typing import NamedTuple

from bench import load
from bench.errors import BenchError, run_program
from bench.measure import pinning
from bench.process import RouterProcess
from bench.routers import Wampha

LOADS = {
    "an event": ("pubsub", {"window": 256}),
    "an event to each of 100": ("pubsub", {"window": 16, "receivers": 100}),
    "a call": ("rpc", {"window": 64}),
}
SETTLE_S = 30.0  # by then the node has started its spare worker process
BUSY_MIN = 0.1  # a worker with a smaller share of the time serves none of the clients


class Turn(NamedTuple):
    """The result of one second of load."""

    cpu_us: float  # per operation, over all processes
    crossed: bool  # True if more than one process handled the messages
    per_s: float  # completed operations
    possible_per_s: float  # calculated: the busiest process's rate if it had its own core


def measure(program: Path, node: RouterProcess, kind: str, cpu: int | None) -> Turn:
    """Run this kind of load with new clients."""
    mode, options = LOADS[kind]
    reading = load.run(
        program,
        mode=mode,
        transport="ws/json",
        port=node.port,
        pids=list(node.pids()),
        cpu=cpu,
        options={**options, "warmup": 0.3, "seconds": 1.0},
    )
    if reading.faults():
        raise BenchError(f"{kind}: {reading.faults()}")
    total = sum(reading.router_cpu_s)
    busy = sum(each > BUSY_MIN * total for each in reading.router_cpu_s)
    return Turn(
        cpu_us=total / reading.operations * 1e6,
        crossed=busy > 1,
        per_s=reading.operations / reading.seconds,
        possible_per_s=reading.operations / max(reading.router_cpu_s),
    )


def run(argv: Sequence[str]) -> int:
    """Measure one node of each kind alternately."""
    parser = argparse.ArgumentParser(prog="python -m bench.workers", description=__doc__)
    parser.add_argument("--apart", action="store_true", help="let the kernel spread the processes over all CPUs")
    parser.add_argument("--rounds", type=int, default=12, help="rounds, each with new clients (default: 12)")
    arguments = parser.parse_args(argv)
    program = load.build(Path(__file__).parent / ".build")
    router_cpu, load_cpu = (None, None) if arguments.apart else pinning()
    wampha = Wampha(Path(sys.executable))
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        one, two = (
            stack.enter_context(RouterProcess(wampha.launch(Path(folder, str(count)), workers=count), router_cpu))
            for count in (1, 2)
        )
        for node in (one, two):
            node.wait_until_ready()
        time.sleep(SETTLE_S)
        print(f"memory: {one.rss_kib() / 1024:.0f} MiB, and {two.rss_kib() / 1024:.0f} MiB of all processes")
        print("| | one process, us | two workers, to one | clients at the same worker | at different ones |")
        print("| --- | --- | --- | --- | --- |")
        throughput = {}
        for kind in LOADS:
            turns = [[measure(program, node, kind, load_cpu) for node in (one, two)] for _ in range(arguments.rounds)]
            ratios = {
                crossed: [double.cpu_us / single.cpu_us for single, double in turns if double.crossed is crossed]
                for crossed in (False, True)
            }
            parts = [f"{median(found):.2f}" if found else "" for found in ratios.values()]
            by_chance = mean([median(found) for found in ratios.values() if found])
            single_us = median(single.cpu_us for single, _ in turns)
            print(f"| {kind} | {single_us:.1f} | {by_chance:.2f} | {' | '.join(parts)} |", flush=True)
            throughput[kind] = list(zip(*turns, strict=True))
        print("\n| operations a second | seen: one process, two workers | calculated from the busiest process |")
        print("| --- | --- | --- |")
        for kind, nodes in throughput.items():
            seen = ", ".join(f"{median(turn.per_s for turn in turns):,.0f}" for turns in nodes)
            possible = ", ".join(f"{median(turn.possible_per_s for turn in turns):,.0f}" for turns in nodes)
            print(f"| {kind} | {seen} | {possible} |")
    return 0


if __name__ == "__main__":
    run_program(run)
