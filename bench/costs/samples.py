"""Profile a node's CPU time under load.

`sampler.py` samples a node while the load generator runs over WebSocket and JSON. Unlike `bench.bytecodes`, this
includes C code and system calls, which are part of a message's cost.
"""

from __future__ import annotations

import json
import linecache
import re
import sys
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from bench.costs.parts import part_of, shares
from bench.rig import load
from bench.rig.command import SHORT, new_parser, run_program
from bench.rig.process import Server, running
from bench.rig.routers import Wampha

LOADS: Final[Mapping[str, tuple[str, Mapping[str, int]]]] = {
    "an event of 16 bytes": ("pubsub", {"window": 64}),
    "an event to each of 1,000": ("pubsub", {"window": 4, "receivers": 1000}),
    "a call": ("rpc", {"window": 64}),
    "an event of 1,000,000 bytes": ("pubsub", {"window": 4, "payload": 1_000_000}),
}
SAMPLES_MIN: Final = 300  # for each load
RUNS_MAX: Final = 8
SYSTEM: Final = "system calls"
FUNCTIONS: Final = 5  # the most expensive ones are listed
HEADING: Final = "| | samples | its CPU time | most expensive functions |\n| --- | --- | --- | --- |"
_CALLS: Final = re.compile(r"socket\.(send|recv)\w*\(|_(poller|established)\.poll\(|os\.(read|write)\(")

Samples = Counter[tuple[str, int, str]]  # by file, line and function


def sampled(node: Server) -> Server:
    """Let a node start under the profiler."""
    node.prefix[:] = [sys.executable, "-m", "bench.costs.sampler", "samples.json"]
    return node


def read(nodes: Iterable[Server]) -> Samples:
    """Return the samples that these nodes have written so far."""
    found = Samples()
    for file in filter(Path.exists, (node.directory / "samples.json" for node in nodes)):
        found.update({(name, line, function): count for name, line, function, count in json.loads(file.read_text())})
    return found


def row(what: str, samples: Samples) -> str:
    """Return the share of each part of a node, and of the most expensive functions."""
    parts, functions = Counter[str](), Counter[str]()
    for (file, line, function), count in samples.items():
        parts[SYSTEM if _CALLS.search(linecache.getline(file, line)) else part_of(file)] += count
        functions[function] += count
    most = ", ".join(f"`{name}` {count / parts.total():.0%}" for name, count in functions.most_common(FUNCTIONS))
    return f"| {what} | {parts.total():,} | {shares(parts)} | {most} |"


def run(argv: Sequence[str]) -> int:
    """Print a row for each load. A load runs again if it gave too few samples, as on a busy machine."""
    parser = new_parser(__doc__)
    parser.add_argument("--short", action="store_true", help=SHORT)
    seconds, least = (0.3, 1) if parser.parse_args(argv).short else (4.0, SAMPLES_MIN)
    print(HEADING)
    with running([sampled(Wampha().node())], pinned=True) as nodes:
        for what, (mode, options) in LOADS.items():
            before = read(nodes)
            for _ in range(RUNS_MAX):
                load.drive(mode, nodes, {**options, "warmup": 0.2, "seconds": seconds})
                if (found := read(nodes) - before).total() >= least:
                    break
            print(row(what, found), flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
