"""Compare the CPU time of each operation with Crossbar.io, in one run."""

import json
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from bench.peers.cases import ALL, TRANSPORTS, chosen
from bench.peers.measure import Sample, add_figures, measure
from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.routers import Crossbar, Wampha


def run(argv: Sequence[str], report: Report) -> int:
    """Run the chosen cases. A run that ends early still reports its samples."""
    parser = new_parser("\n".join([__doc__, "", *(f"{case.name:10} {case.title}" for case in ALL)]))
    add = parser.add_argument
    add("--cases", default="*", help="comma-separated names or patterns such as 'f*,rpc64'")
    add("--transports", default=",".join(TRANSPORTS), help="comma-separated")
    add("--rounds", type=int, default=3, help="of each case")
    add("--seconds", type=float, default=2.0, help="measured time per case")
    add("--warmup", type=float, default=0.7, help="warm-up time per case, in seconds")
    add("--sessions", type=int, default=2000, help="sessions to open in the case join")
    add("--json", type=Path, metavar="FILE", help="write every sample to FILE")
    options = parser.parse_args(argv)
    rows, crossbar, samples = chosen(options.cases, options.transports), Crossbar(), list[Sample]()
    report.software.append(crossbar.version())
    try:
        measure(rows, [crossbar, Wampha()], options, samples)
    finally:
        add_figures(samples, report)
        if options.json:
            options.json.write_text(json.dumps({"samples": list(map(asdict, samples))}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    run_benchmark(run)
