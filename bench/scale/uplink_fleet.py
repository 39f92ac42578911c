"""Compare the CPU time of a hub with many sites, one of which never returns, with that of 0.16.0.

Each hub has three nodes with two workers each. Each site has a real uplink process of its hub's release, but the sites
share one router process. In each round, each site gets a stored command, and answers with a stored event. The hub's
history has a `bytes_max` of 20 KiB for each site, and is full for more than half of the full run.

Both hubs run at once, and take turns. That needs about 100 MB of memory for each site.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.process import cpu_s, new_directory
from tests.integration.uplinks.fleets import ROUNDS, Fleet, running_fleet
from tests.released.checkout import Checkout
from tests.support.releases import COMMITS

_RELEASE: Final = "0.16.0"
_RATIO_MAX: Final = 1.3
_ROUNDS_OF_A_TURN: Final = 10
_SETTLE_S: Final = 1.0  # for a turn's last confirmations


def _hub_cpu_s(fleet: Fleet) -> float:
    """Return the CPU time of the hub's nodes and their workers."""
    nodes = [node.pid for node in fleet.sites.hub]
    children = [int(each) for pid in nodes for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    return cpu_s([*nodes, *children])


def _take_turn(fleet: Fleet) -> float:
    """Pass some rounds, and return the hub's CPU time."""
    before_s = _hub_cpu_s(fleet)
    for _ in range(_ROUNDS_OF_A_TURN):
        fleet.pass_round()
    time.sleep(_SETTLE_S)
    return _hub_cpu_s(fleet) - before_s


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--sites", type=int, default=100, help="the sites of each hub")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    turns = 1 if options.short else ROUNDS // _ROUNDS_OF_A_TURN
    codes = (Checkout(), Checkout.of(COMMITS[_RELEASE], new_directory() / "code"))
    times_s: tuple[list[float], list[float]] = ([], [])
    with ExitStack() as stack:
        fleets = [stack.enter_context(running_fleet(new_directory(), options.sites, code)) for code in codes]
        for _ in range(turns):
            for fleet, own_s in zip(fleets, times_s, strict=True):
                own_s.append(_take_turn(fleet))
        for fleet in fleets:
            fleet.check()
    ours_s, theirs_s = times_s
    case = f"{options.sites} sites"
    report.add(f"the hub's CPU time for {_ROUNDS_OF_A_TURN} rounds, s", ours_s, _RELEASE, theirs_s, case=case)
    report.add(
        f"the hub's CPU time, times that of {_RELEASE}", [sum(ours_s) / sum(theirs_s)], case=case, goal=_RATIO_MAX
    )
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(run)
