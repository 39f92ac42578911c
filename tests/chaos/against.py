"""Compare an earlier commit with the current code, under the same faults and during an idle minute.

    python -m tests.chaos.against --times 30

Two independent clusters of three voters run throughout. First both are idle, and each node's CPU time is measured. Then
nodes are killed one after another: each cluster's leader, then a follower of each, and so on. The clusters take turns
going first, so that machine noise affects both equally. The load is that of the scenario `node-loss`.

Both clusters use this environment's libraries and the same configuration. After each fault, the restarted node's
version is checked.
"""

from __future__ import annotations

import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.namespaces import end_on_signals
from tests.chaos.nodes import HostNode
from tests.chaos.results import Figure, Report, options
from tests.endurance.driver import Driver
from tests.endurance.scenario import small
from tests.endurance.scenarios.nodes import ROLES, node_loss
from tests.support.releases import FIRST, ROOT, unpacked
from wampha import __version__

(ROW,) = node_loss(small)
SETTLE_S: Final = 10.0  # wait for startup work to end before measuring idle nodes
TICKS_PER_S: Final = os.sysconf("SC_CLK_TCK")


class Side(Driver):
    """Three voters that run the packages in `code`, and report `version` to their clients."""

    def __init__(self, folder: Path, name: str, version: str, code: Path, kinds: Sequence[str] = ROLES) -> None:
        folder.mkdir()
        super().__init__(folder, ROW.only(*kinds))
        self.name, self.version = name, version
        self.idle_s: list[float] = []  # CPU time of each node
        for node in self.cluster:
            # Set this for both sides, so that they start the same way. Cache bytecode, as a user's node does.
            node.environment.update(PYTHONPATH=str(code), PYTHONDONTWRITEBYTECODE="")

    def check(self) -> None:
        """Fail if a node reports an unexpected version to its clients."""
        for node in self.cluster:
            with node.session() as session:
                agent = session.welcome["agent"]
            assert agent == f"wampha-{self.version}", f"node {node.name} of {self.name} runs {agent}"


def _cpu_s(node: HostNode) -> float:
    """Return a node's CPU time since its start."""
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_S


def idle(sides: Sequence[Side], seconds: float, settle_s: float = SETTLE_S) -> None:
    """Measure the CPU time of all idle nodes over the same period."""
    time.sleep(settle_s)
    before = [[_cpu_s(node) for node in side.cluster] for side in sides]
    time.sleep(seconds)
    for side, counts in zip(sides, before, strict=True):
        side.idle_s = [_cpu_s(node) - count for node, count in zip(side.cluster, counts, strict=True)]
        print(f"{side.name}: CPU time of idle nodes {', '.join(f'{used:.2f}' for used in side.idle_s)} s", flush=True)


def kill(sides: Sequence[Side], times: int, kinds: tuple[str, ...]) -> None:
    """Inject each kind of fault `times` times into each cluster."""
    for turn in range(times):
        for step in ROW.only(*kinds).steps:
            for side in sides if turn % 2 else reversed(sides):
                assert side.inject(step), f"the cluster of {side.name} did not heal"
                side.check()


def reports(side: Side, seconds: float) -> list[Report]:
    """Return the reports for one side."""
    found = side.reports("against")
    if side.idle_s:
        name = f"CPU time of an idle node in {seconds:g} s"
        mean, most = sum(side.idle_s) / len(side.idle_s), max(side.idle_s)
        figures = [Figure((), f"{name}, mean of {len(side.idle_s)}", mean, "s"), Figure((), f"{name}, most", most, "s")]
        found.insert(0, Report("", "idle", figures))
    for report in found:
        report.command, report.case = "against", f"{report.case}, {side.name}"
    return found


def without_goals(report: Report) -> Report:
    """Remove goals and violations, which apply only to the current code."""
    return replace(report, figures=[replace(figure, goal=None) for figure in report.figures], violations=[])


def table(names: Sequence[str], found: Sequence[Sequence[Report]]) -> str:
    """Format the figures of both sides in one table."""
    lines = [f"| | {' | '.join(names)} |", "| --- | --- | --- |"]
    for both in zip(*found, strict=False):  # after an interrupt, one side may have fewer reports
        kind = both[0].case.partition(",")[0]
        for figures in zip(*(report.figures for report in both), strict=False):
            lines.append(f"| {kind}: {figures[0].name} | {' | '.join(figure.reached for figure in figures)} |")
    return "\n".join(lines)


def tell(sides: Sequence[Side], seconds: float, *, record: bool) -> bool:
    """Print the reports, and record them if requested. Return True if the current code kept its guarantees."""
    earlier, here = (reports(side, seconds) for side in sides)
    earlier = list(map(without_goals, earlier))
    for report in here:
        report.print()
    print(f"\n{table([side.name for side in sides], [earlier, here])}", flush=True)
    for report in (*earlier, *here) if record else ():
        report.record()
    return not any(report.violations for report in here)


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("commit", nargs="?", default=FIRST, help=f"the earlier code ({FIRST})")
    parser.add_argument("--times", type=int, default=30, help="how many faults of each kind in each cluster (30)")
    parser.add_argument("--kinds", nargs="+", choices=ROLES, default=ROLES)
    parser.add_argument(
        "--idle", type=float, default=60.0, metavar="SECONDS", help="how long nobody wants anything (60)"
    )
    arguments = parser.parse_args()
    end_on_signals()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        try:
            code = unpacked(arguments.commit, folder / "code")
        except pytest.skip.Exception as reason:
            parser.error(str(reason))
        earlier = Side(folder / "earlier", arguments.commit, arguments.commit, code, arguments.kinds)
        for node in earlier.cluster:
            node.expect_log("")  # ignore errors in its log: nobody will fix the earlier code
        sides = [earlier, Side(folder / "here", "this code", __version__, ROOT, arguments.kinds)]
        for side in sides:
            stack.enter_context(side.running())
            side.check()
        if arguments.idle:
            idle(sides, arguments.idle)
        kill(sides, arguments.times, tuple(arguments.kinds))
    sys.exit(not tell(sides, arguments.idle, record=arguments.record))


if __name__ == "__main__":
    main()
