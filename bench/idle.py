"""Measure the CPU use of the idle nodes in a cluster of three: `python -m bench.idle [OTHER-CHECKOUT]`.

The nodes use the default settings, with monitoring, and have no clients. With another checkout, both clusters run at
the same time, so that machine noise affects both equally.
"""

import argparse
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from bench.errors import run_program
from bench.measure import CLUSTER_NODES
from bench.process import RouterProcess
from bench.routers import REPOSITORY, Wampha

SETTLE_S = 15.0  # a node runs its periodic work less often after ten quiet seconds


def _start(stack: ExitStack, checkout: Path) -> list[RouterProcess]:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    launches = Wampha(Path(sys.executable), checkout, monitored=True).launch_cluster(directory, CLUSTER_NODES)
    nodes = [stack.enter_context(RouterProcess(launch, cpu=None)) for launch in launches]
    for node in nodes:
        node.wait_until_ready()
    return nodes


def _usage(node: RouterProcess) -> tuple[float, int]:
    """Return a node's CPU time so far, and how often its threads went to sleep."""
    threads = "".join(each.read_text() for each in Path(f"/proc/{node.pid}/task").glob("*/status"))
    return node.cpu_s(), sum(map(int, re.findall(r"^voluntary_ctxt_switches:\s*(\d+)", threads, re.MULTILINE)))


def run(argv: Sequence[str]) -> int:
    """Print a row per version. The busiest node, which comes first, is the leader."""
    parser = argparse.ArgumentParser(prog="python -m bench.idle", description="Measure the CPU use of idle nodes.")
    parser.add_argument("other", type=Path, nargs="?", help="a checkout of another version")
    parser.add_argument("--seconds", type=float, default=60.0, help="default: %(default)s")
    options = parser.parse_args(argv)
    checkouts = {"this": REPOSITORY} | ({"other": options.other.resolve()} if options.other else {})
    with ExitStack() as stack:
        clusters = {name: _start(stack, checkout) for name, checkout in checkouts.items()}
        time.sleep(SETTLE_S)
        before = {node: _usage(node) for nodes in clusters.values() for node in nodes}
        time.sleep(options.seconds)
        rates = {
            node: [(now - then) / options.seconds for now, then in zip(_usage(node), usage, strict=True)]
            for node, usage in before.items()
        }
    print("| version | % of a core, each node | mean | wake-ups per second |\n| --- | --- | --- | --- |")
    for name, nodes in clusters.items():
        shares, wakeups = zip(*sorted((rates[node] for node in nodes), reverse=True), strict=True)
        each = ", ".join(f"{100 * share:.2f}" for share in shares)
        print(f"| {name} | {each} | {100 * statistics.mean(shares):.2f} | {', '.join(f'{n:.0f}' for n in wakeups)} |")
    return 0


if __name__ == "__main__":
    run_program(run)
