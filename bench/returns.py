"""Measure how fast clients recover when all reconnect at once: `python -m bench.returns`.

The clients spread evenly over three nodes, and each subscribes to its own topics. The load generator shares the CPUs
with the nodes.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import load
from bench.errors import BenchError, run_program
from bench.process import RouterProcess
from bench.routers import Wampha

NODES = 3


def returned_s(program: Path, nodes: Sequence[RouterProcess], sessions: int, subscriptions: int) -> float:
    """Return the seconds until every session has received its last SUBSCRIBED."""
    each = sessions // len(nodes)
    options = {"sessions": each, "handshakes": min(each, 1000), "warm-sessions": 1, "subscriptions": subscriptions}

    def drive(node: RouterProcess) -> load.Reading:
        return load.run(
            program, mode="join", transport="ws/json", port=node.port, pids=[node.pid], cpu=None, options=options
        )

    with ThreadPoolExecutor(len(nodes)) as threads:
        readings = list(threads.map(drive, nodes))
    for reading in readings:
        if reading.faults():
            raise BenchError(reading.faults())
    return max(reading.seconds for reading in readings)


def run(argv: Sequence[str]) -> int:
    """Start three nodes, connect the clients, and print the time taken."""
    parser = argparse.ArgumentParser(prog="python -m bench.returns", description=__doc__)
    parser.add_argument("--sessions", type=int, default=2000, help="total sessions on the three nodes (default: 2000)")
    parser.add_argument("--subscriptions", type=int, default=10, help="subscriptions per session (default: 10)")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default: 5)")
    parser.add_argument(
        "--wampha-python", type=Path, default=Path(sys.executable), help="interpreter with wampha's dependencies"
    )
    options = parser.parse_args(argv)
    program = load.build(Path(__file__).parent / ".build")
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        launches = Wampha(options.wampha_python).launch_cluster(Path(folder), NODES)
        nodes = [stack.enter_context(RouterProcess(launch, None)) for launch in launches]
        for node in nodes:
            node.wait_until_ready()
        took = [returned_s(program, nodes, options.sessions, options.subscriptions) for _ in range(options.rounds)]
    each = ", ".join(f"{seconds:.2f}" for seconds in took)
    print(f"{options.sessions:,} sessions with {options.subscriptions} subscriptions each, on {NODES} nodes:")
    print(f"all are back after {median(took):.2f} s (median; each round: {each})")
    return 0


if __name__ == "__main__":
    run_program(run)
