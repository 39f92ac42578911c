"""Kill or stop nodes under load, and measure delays and losses on the other nodes.

    python -m tests.chaos.kills --times 50

Three voters and an observer. Each case runs --times times. The leader, a follower or the observer is killed (-9) and
restarted after half a second, with and without `node.run_dir`, which proves the old process dead. A follower or the
leader also leaves cleanly.

The load is random clients on all nodes, 2,000 events per second between two survivors, and consecutive subscriptions on
both. It also calls a procedure whose callee fails over to a survivor.
"""

from __future__ import annotations

import tempfile
import time
from pathlib import Path
from typing import Final

from tests.chaos.clients import Crowd, Load
from tests.chaos.judge import judge
from tests.chaos.namespaces import end_on_signals
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import HostCluster, HostNode, Watch
from tests.chaos.results import Report, finish, options, times
from tests.chaos.survivors import Found
from tests.support.nodes import STOP_S

KILLS: Final = ("leader", "follower", "observer")
LEAVES: Final = ("leaving follower", "leaving leader")
DOWN_S: Final = 0.5  # from the kill to the restart
AFTER_S: Final = 3.0  # load after the fault; longer than any lease
SUBSCRIBED_GOAL_S: Final = {  # median (None: no goal) and worst
    "leader": (0.8, 2.0),
    "follower": (0.8, 1.8),
    "observer": (0.8, 1.8),
    "leaving follower": (None, 0.1),
    "leaving leader": (None, 1.0),
}
ROWS: Final = {"leader": (1,), "follower": (2,), "observer": (2,), "leaving follower": (22,), "leaving leader": (22,)}


def break_one(nemesis: Nemesis, kind: str, found: Found) -> None:
    """Inject one fault of this kind into a healthy cluster, and wait until it has recovered."""
    cluster = nemesis.cluster
    leader = cluster.leader()
    victim = _victim(cluster, kind, leader)
    one, two = cluster.others(victim)[:2]
    up = Watch(leader if victim is not leader else one, lambda line: f"control link to {victim.name} at " in line)

    def break_it() -> float:
        if kind not in LEAVES:
            return nemesis.kill(victim)
        began = nemesis.leave(victim)
        victim.wait_for_end()
        return began

    def mend_it(began: float) -> None:
        time.sleep(DOWN_S)
        nemesis.start(victim)
        time.sleep(max(0.0, began + AFTER_S - time.monotonic()))
        cluster.wait_until_whole()

    began, waiting = found.watch(one, two, victim, break_it=break_it, mend_it=mend_it)
    linked = up.end()
    if linked is not None:
        found.after_links_s += [max(0.0, probe.last_before_stall(began) - linked) for probe in waiting]


def _victim(cluster: HostCluster, kind: str, leader: HostNode) -> HostNode:
    if kind.endswith("leader"):
        return leader
    if kind == "observer":
        return next(node for node in cluster if node.name not in cluster.voters)
    return next(cluster[name] for name in cluster.voters if name != leader.name)


def report_of(kind: str, found: Found, certificates: bool) -> Report:
    """Return the figures of one kind, with their goals."""
    rows = ROWS[kind]
    median, worst = SUBSCRIBED_GOAL_S[kind]
    report = Report("kills", kind + (", with certificate" if certificates else ""), violations=found.violations)
    if certificates:
        report.add(*times(rows, "links of the restarted node up to SUBSCRIBED on a survivor", found.after_links_s, 0.4))
        report.add(*times(rows, "SUBSCRIBED on a survivor", found.subscribed_s, worst))
    else:
        report.add(*times(rows, "SUBSCRIBED on a survivor", found.subscribed_s, worst, median))
    found.tell(report, rows)
    return report


def run(times_each: int, kinds: tuple[str, ...], *, certificates: bool = False, seed: int = 0) -> list[Report]:
    """Inject these kinds of faults into one cluster. Return a report for each kind, and one for the random clients."""
    found = {kind: Found() for kind in kinds}
    with tempfile.TemporaryDirectory() as folder, _cluster(folder, certificates) as cluster:
        cluster.start().wait_until_whole()
        nemesis = Nemesis(cluster)
        with Crowd(cluster, 1, seed=seed, load=Load(per_second=5)) as crowd:
            for turn in range(times_each):
                for kind in kinds:
                    break_one(nemesis, kind, found[kind])
                    told = ", ".join(f"{seconds:.3f}" for seconds in found[kind].subscribed_s[-2:])
                    print(f"{kind} {turn + 1} of {times_each}: SUBSCRIBED after {told} s", flush=True)
        crowd.record_into(nemesis.history)
        nemesis.record_gaps()
        cluster.wait_until_equal(STOP_S)
    known = ", with certificate" if certificates else ""
    reports = [report_of(kind, found[kind], certificates) for kind in kinds]
    return [*reports, judge("kills", (1, 2, 40), nemesis.history, f"random clients{known}")]


def _cluster(folder: str, certificates: bool) -> HostCluster:
    return HostCluster(Path(folder), "abc", "d", certificates=certificates)


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--times", type=int, default=50, help="how many faults of each kind (50)")
    parser.add_argument("--kinds", nargs="+", choices=(*KILLS, *LEAVES), default=(*KILLS, *LEAVES))
    parser.add_argument("--certificates", choices=("with", "without", "both"), default="both")
    arguments = parser.parse_args()
    end_on_signals()
    reports = []
    if arguments.certificates != "with":
        reports += run(arguments.times, tuple(arguments.kinds))
    if arguments.certificates != "without" and (kinds := tuple(kind for kind in arguments.kinds if kind in KILLS)):
        reports += run(arguments.times, kinds, certificates=True, seed=1)
    finish(reports, arguments.record)


if __name__ == "__main__":
    main()
