"""Compare the instructions per operation of two versions.

Each node runs under Valgrind. Its counts do not depend on machine load, so a difference of one percent is visible on a
busy machine. The counts ignore caches, system calls and waiting; use `make bench ONLY=pair` to measure time.
"""

import re
import shutil
from collections.abc import Sequence
from pathlib import Path

from bench.peers.cases import SHARED, TRANSPORTS, Case, chosen
from bench.rig import load
from bench.rig.command import new_parser, run_program
from bench.rig.errors import BenchError
from bench.rig.process import Server, running
from bench.rig.routers import REPOSITORY, Wampha, output

SHORT_S, LONG_S = 1.0, 8.0  # the difference between the two runs excludes a run's fixed costs
_TOTALS = re.compile(r"^(?:totals|summary): (\d+)", re.MULTILINE)


def counted(router: Wampha) -> Server:
    """Return a node that runs under Valgrind."""
    node = router.node()
    node.prefix[:] = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--callgrind-out-file=counted"]
    node.environment["PYTHONHASHSEED"] = "0"
    return node


def _count(node: Server, case: Case, transport: str, seconds: float) -> tuple[int, int]:
    """Return the instructions and the operations of one run."""
    for order in ("--instr=on", "--zero"):
        output("callgrind_control", order, str(node.pid))
    reading = load.drive(case.mode, [node], {**case.options, "warmup": 0, "seconds": seconds}, transport, pinned=False)
    output("callgrind_control", "--dump", str(node.pid))
    total = _TOTALS.search(max(node.directory.glob("counted*"), key=lambda dump: dump.stat().st_mtime).read_text())
    if total is None:
        raise BenchError("Valgrind has written no total.")
    return int(total[1]), reading.operations


def per_operation(node: Server, case: Case, transport: str) -> float:
    (short, few), (long, many) = (_count(node, case, transport, seconds) for seconds in (SHORT_S, LONG_S))
    return (long - short) / (many - few)


def run(argv: Sequence[str]) -> int:
    """Print a row per case and transport."""
    parser = new_parser(__doc__)
    parser.add_argument("other", type=Path, nargs="?", default=REPOSITORY, help="a checkout of the other version")
    parser.add_argument("--cases", default="p16,rpc64", help="comma-separated single-node cases")
    parser.add_argument("--transports", default=",".join(TRANSPORTS))
    options = parser.parse_args(argv)
    if shutil.which("callgrind_control") is None:
        raise BenchError("This needs Valgrind (Debian and Ubuntu: apt install valgrind).")
    rows = chosen(options.cases, options.transports, SHARED)
    print("| case | transport | instructions per operation | this / other |\n| --- | --- | --- | --- |")
    nodes = [counted(Wampha(options.other)), counted(Wampha())]
    with running(nodes):
        for case, transport in rows:
            before, now = (per_operation(node, case, transport) for node in nodes)
            print(f"| `{case.name}` | {transport} | {now:,.0f} | {now / before:.3f} |", flush=True)
    return 0


if __name__ == "__main__":
    run_program(run)
