"""Cut one link under load, pause nodes, and put nodes far apart. No member may lose a message.

    python -m tests.chaos.detours
    python -m tests.chaos.detours --seconds 8 --parts local flood

Plain events, MQTT messages with QoS 1 and 2, and calls cross the link in both directions. A resumable session and a
kept MQTT session keep moving between its ends. The parts:

local, workers  The link drops or resets, in one direction or both, between followers or to the leader.
far             The same in both directions, with TLS, round trips of 250 ms and an election timeout of 2 s.
between         The node in between is killed or hangs, among five voters, or three voters and an observer.
unsteady        The link loses some packets, or flaps every second.
flood           Large events pass the node in between, to a node that keeps freezing.
pauses          A node pauses for 1 to 12 s. Each subscriber gets everything, or its session ends.
regions         Three nodes are 250 ms apart: latencies, and a rolling restart.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final

from tests.chaos.flows import Echoes, Events, Flood, Flow, KeptMoves, Messages, Moves, ResumedMoves
from tests.chaos.namespaces import end_on_signals
from tests.chaos.nemesis import Nemesis
from tests.chaos.nodes import HostCluster, HostNode
from tests.chaos.probes import LATE_S, Acknowledgements
from tests.chaos.proxy import Proxy, Weather
from tests.chaos.results import Figure, Report, finish, options
from tests.support import warm
from tests.support.mqtt import accept_mqtt
from tests.support.nodes import START_S, eventually
from wampha import certs

PAUSE_GOAL_S: Final = 3.0
FAR_PAUSE_GOAL_S: Final = 5.0
FAR_ROUND_TRIP_S: Final = 0.25
GROWTH_GOAL_MIB: Final = 16  # of the node in between; it queues at most 8 MiB per link
PAUSES_S: Final = tuple(half / 2 for half in range(2, 25))
_MONITORING_PORT: Final = 9180
_CUT_ROWS: Final = (8,)
_PAUSE_ROWS: Final = (4, 5)
_FAR_ROWS: Final = (11,)
_OF_THE_PAST: Final = {"link_faulty"}  # the status shows this problem for a while after a link has recovered
_GAP: Final = re.compile(r"^.* are lost: .*$", re.MULTILINE)

Pair = tuple[str, str]


@dataclass(frozen=True)
class Setup:
    """A kind of cluster. Each letter names a node."""

    name: str
    voters: str = "abc"
    observers: str = ""
    workers: int = 1
    election_timeout_s: float = 0.5
    tls: bool = False
    round_trip_s: float = 0.0


FAR: Final = Setup("250 ms", election_timeout_s=2.0, tls=True, round_trip_s=FAR_ROUND_TRIP_S)


class Site:
    """A running cluster with MQTT, resumable sessions and monitoring."""

    def __init__(self, setup: Setup, cluster: HostCluster) -> None:
        self.setup: Final = setup
        self.cluster: Final = cluster
        self.nemesis: Final = Nemesis(cluster)

    def status(self) -> dict[str, Any]:
        """Return the cluster's status from the first node, or an empty one if that node does not answer."""
        node = next(iter(self.cluster))
        connection = HTTPConnection("127.0.0.1", _MONITORING_PORT, timeout=LATE_S)
        with contextlib.suppress(OSError), node.host.inside(), contextlib.closing(connection):
            connection.request("GET", "/status")
            return dict(json.loads(connection.getresponse().read()))
        return {}

    def is_well(self) -> bool:
        """Return True if every node is ready, and no link is missing or takes a detour."""
        status = self.status()
        ready = [node for node in status.get("nodes", ()) if node["ready"] and not node["recovering"]]
        kinds = {problem["kind"] for problem in status.get("problems", ())} - _OF_THE_PAST
        return len(ready) == len(self.cluster.nodes) and not any(kind.startswith("link") for kind in kinds)

    def wait_until_well(self) -> None:
        eventually(self.is_well, START_S, "a healthy cluster", lambda: str(self.status().get("problems")), poll_s=0.2)

    def ends(self, *, to_leader: bool) -> tuple[HostNode, HostNode]:
        """Return the leader and a follower, or two followers."""
        leader = self.cluster.leader()
        one, two = (leader, *self.cluster.others(leader))[0 if to_leader else 1 :][:2]
        return one, two

    def shows_detour(self, node: HostNode) -> bool:
        """Return True if `wampha status` on this node's host fails and names a detour, at the latest after `LATE_S`."""
        end = time.monotonic() + LATE_S
        while time.monotonic() < end:
            with node.host.inside():
                done = warm.run([str(Path(sys.executable).with_name("wampha")), "status"], START_S)
            if done.returncode == 1 and "only through" in " ".join(done.stdout.split()):
                return True
        return False

    def intermediary(self, one: HostNode, two: HostNode) -> HostNode:
        """Return the node that carries the data link between two nodes, once there is one."""

        def found() -> str | None:
            place = re.findall(rf"data link to {two.name} at (.*) is up", one.log())[-1]
            return place.split()[-1] if "detour" in place else None

        return self.cluster[eventually(found, LATE_S, "a detour", one.log)]

    def gaps(self) -> list[str]:
        """Return all log lines that announce lost messages."""
        return [f"{node.name}: {line}" for node in self.cluster for line in _GAP.findall(node.log())]


@contextlib.contextmanager
def running(setup: Setup, logs: Path | None = None) -> Iterator[Site]:
    """Start a cluster. Its files stay in a new directory below `logs`, if that is set."""
    with contextlib.ExitStack() as stack:
        directory = Path(tempfile.mkdtemp(dir=logs) if logs else stack.enter_context(tempfile.TemporaryDirectory()))
        proxy = stack.enter_context(Proxy()) if setup.round_trip_s else None
        cluster = HostCluster(directory, setup.voters, setup.observers, certificates=True, proxy=proxy)
        stack.enter_context(cluster)
        authority = certs.Authority.of(directory, nodes=True)
        for node in cluster:
            accept_mqtt(node)
            node.settings["node"]["workers"] = setup.workers
            node.settings["monitoring"] = {"endpoint": f"tcp:{_MONITORING_PORT}:interface=127.0.0.1"}
            node.settings["realms"][0]["resumable_sessions"] = {"grace_s": 60}
            node.settings["cluster"]["election_timeout_s"] = setup.election_timeout_s
            if setup.tls:
                certs.write(directory, node.name, *authority.sign(node.name, [], 2))
                files = {"certificate": f"{node.name}.pem", "key": f"{node.name}.key", "ca": "node-ca.pem"}
                node.settings["cluster"]["tls"] = files
        if proxy:
            proxy.set(Weather(delay_s=setup.round_trip_s / 2))
        site = Site(setup, cluster.start())
        site.wait_until_well()
        yield site


@dataclass
class Traffic:
    """The probes between two nodes."""

    flows: list[Flow]
    moves: list[Moves]

    def judge(self, report: Report, rows: tuple[int, ...], pause_goal_s: float | None) -> None:
        """Add the figures to a report. No message may be lost, and no session may end."""
        report.add(
            Figure(rows, "messages and calls", sum(len(flow.sent) for flow in self.flows)),
            Figure(rows, "lost, duplicated or reordered", sum(flow.lost + flow.wrong for flow in self.flows), goal=0),
            Figure(rows, "longest pause", max(flow.pause_s for flow in self.flows), "s", pause_goal_s),
        )
        if moves_s := [seconds for each in self.moves for seconds in each.moves_s]:
            report.add(
                Figure(rows, "moves of sessions", len(moves_s)),
                Figure(rows, "slowest move", max(moves_s), "s"),
                Figure(rows, "reconnects that had to be repeated", sum(each.retries for each in self.moves)),
            )
        report.violations += _damage(self.flows)
        report.violations += [f"{flow.name}: a session ended: {flow.ended}" for flow in self.flows if flow.ended]
        report.violations += [each.failure for each in self.moves if each.failure]


def _damage(flows: Sequence[Flow]) -> list[str]:
    return [
        f"{flow.name}: of {len(flow.sent)}, {flow.lost} lost and {flow.wrong} duplicated or reordered"
        for flow in flows
        if flow.lost or flow.wrong
    ]


_ALL_KINDS: Final = (Events, partial(Messages, qos=1), partial(Messages, qos=2), Echoes)


@contextlib.contextmanager
def traffic(
    one: HostNode,
    two: HostNode,
    kinds: Sequence[Callable[[HostNode, HostNode], Flow]] = _ALL_KINDS,
    *,
    moving: bool = True,
) -> Iterator[Traffic]:
    """Run a flow of each kind in each direction during the block. The kernel spreads their clients over the workers."""
    with contextlib.ExitStack() as stack:
        flows = [stack.enter_context(kind(*ends)) for kind in kinds for ends in ((one, two), (two, one))]
        moves = [stack.enter_context(kind(one, two)) for kind in (ResumedMoves, KeptMoves) if moving]
        eventually(lambda: all(flow.heard for flow in flows), LATE_S, "a message of each flow")
        yield Traffic(flows, moves)


@contextlib.contextmanager
def reported(site: Site, case: str) -> Iterator[Report]:
    """Yield a new report. After the block, add each new gap in the logs as a violation, and print the report."""
    report, earlier = Report("detours", f"{site.setup.name}, {case}"), site.gaps()
    yield report
    report.violations += [line for line in site.gaps() if line not in earlier]
    report.print()


def _both_ways(one: HostNode, two: HostNode) -> tuple[Pair, Pair]:
    return (one.name, two.name), (two.name, one.name)


def _sleep_until(end: float) -> None:
    time.sleep(max(0.0, end - time.monotonic()))


def _repair(site: Site, report: Report) -> None:
    """Heal the network, and report when the last detour has ended."""
    healed = site.nemesis.heal()
    site.wait_until_well()
    report.add(Figure(_CUT_ROWS, "time until no detour remains", time.monotonic() - healed, "s"))


# ---- one link fails


@dataclass(frozen=True)
class Cut:
    """A lasting fault of one link."""

    to_leader: bool
    resets: bool
    one_way: bool

    def __str__(self) -> str:
        place = "to the leader" if self.to_leader else "between followers"
        return f"{'reset' if self.resets else 'dropped'} {'one way' if self.one_way else 'both ways'} {place}"


CUTS: Final = tuple(itertools.starmap(Cut, itertools.product((False, True), repeat=3)))


def cut_link(site: Site, cut: Cut, seconds: float) -> Report:
    """Cut one link for `seconds`, and repair it."""
    one, two = site.ends(to_leader=cut.to_leader)
    with reported(site, str(cut)) as report:
        with traffic(one, two) as load:
            pairs = _both_ways(one, two)[: 1 if cut.one_way else 2]
            began = (site.nemesis.reset if cut.resets else site.nemesis.cut)(*pairs)
            _sleep_until(began + seconds)
            if not site.shows_detour(one):
                report.violations.append("`wampha status` shows no detour")
            _repair(site, report)
        load.judge(report, _CUT_ROWS, FAR_PAUSE_GOAL_S if site.setup.round_trip_s else PAUSE_GOAL_S)
    return report


def lose_intermediary(site: Site, seconds: float, *, hangs: bool) -> Report:
    """Cut a link to the leader. After half of the time, kill or pause the node that carries its messages."""
    one, two = site.ends(to_leader=True)
    with reported(site, f"the node in between {'hangs' if hangs else 'is killed'}") as report:
        with traffic(one, two) as load:
            began = site.nemesis.cut(*_both_ways(one, two))
            _sleep_until(began + seconds / 2)
            between = site.intermediary(one, two)
            (site.nemesis.pause if hangs else site.nemesis.kill)(between)
            _sleep_until(began + seconds)
            (site.nemesis.resume if hangs else site.nemesis.start)(between)
            _repair(site, report)
        load.judge(report, _CUT_ROWS, PAUSE_GOAL_S)
    return report


def lose_packets(site: Site, share: float, seconds: float) -> Report:
    """Drop this share of the packets on a link to the leader."""
    one, two = site.ends(to_leader=True)
    with reported(site, f"{share:.0%} of the packets are lost") as report:
        with traffic(one, two) as load:
            _sleep_until(site.nemesis.lose(share, *_both_ways(one, two)) + seconds)
            _repair(site, report)
        load.judge(report, (10,), None)
    return report


def flap(site: Site, seconds: float, *, resets: bool) -> Report:
    """Cut and heal a link to the leader, for one second each."""
    one, two = site.ends(to_leader=True)
    with reported(site, f"flaps by {'resetting' if resets else 'dropping'}") as report:
        with traffic(one, two) as load:
            for _ in range(round(seconds / 2)):
                began = (site.nemesis.reset if resets else site.nemesis.cut)(*_both_ways(one, two))
                _sleep_until(began + 1)
                site.nemesis.heal()
                _sleep_until(began + 2)
            _repair(site, report)
        load.judge(report, (9,), PAUSE_GOAL_S)
    return report


def flood(site: Site, seconds: float) -> Report:
    """Flood a follower from the leader, over a detour. It freezes for 0.9 or 2.5 s, and runs for 1 s in between."""
    source, target = site.ends(to_leader=True)
    with reported(site, "a flood to a node that keeps freezing") as report:
        site.nemesis.cut(*_both_ways(source, target))
        between = site.intermediary(source, target)
        time.sleep(PAUSE_GOAL_S)
        before, sizes = between.status()["counters"], [between.resident_bytes()]
        with Flood(source, target) as flow:
            end, freezes_s = time.monotonic() + seconds, itertools.cycle((0.9, 0.9, 2.5))
            while time.monotonic() < end:
                time.sleep(1.0)
                _sleep_until(site.nemesis.pause(target) + next(freezes_s))
                sizes.append(between.resident_bytes())
                site.nemesis.resume(target)
        after = between.status()["counters"]
        passed, leases = (after.get(key, 0) - before.get(key, 0) for key in ("link_detour_bytes_passed", "leases_lost"))
        _repair(site, report)
        Traffic([flow], []).judge(report, _CUT_ROWS, None)
        report.add(
            Figure(_CUT_ROWS, "passed on by the node in between", passed / 2**20, "MiB"),
            Figure(_CUT_ROWS, "growth of its memory", (max(sizes) - sizes[0]) / 2**20, "MiB", GROWTH_GOAL_MIB),
            Figure(_CUT_ROWS, "leases that it lost", leases, goal=0),
        )
    return report


# ---- pauses and distance


def pause_nodes(site: Site, pauses_s: Sequence[float]) -> Report:
    """Pause the leader and a follower in turn, while their clients publish and subscribe."""
    flows: list[Flow] = []
    ended_s: list[float] = []
    with reported(site, "pauses") as report:
        for seconds, leads in zip(pauses_s, itertools.cycle((False, True))):
            paused, other = site.ends(to_leader=leads)
            with traffic(paused, other, (Events, partial(Messages, qos=2)), moving=False) as load:
                _sleep_until(site.nemesis.pause(paused) + seconds)
                site.nemesis.resume(paused)
                site.wait_until_well()
            ended = sum(bool(flow.ended) for flow in load.flows)
            print(f"{paused.name} paused for {seconds} s: {ended} of {len(load.flows)} flows ended", flush=True)
            flows += load.flows
            ended_s += [seconds] * bool(ended)
            report.violations += [f"pause of {seconds} s: {each}" for each in _damage(load.flows)]
        report.add(
            Figure(_PAUSE_ROWS, "pauses", len(pauses_s)),
            Figure(_PAUSE_ROWS, "messages and calls", sum(len(flow.sent) for flow in flows)),
            Figure(_PAUSE_ROWS, "lost, duplicated or reordered", sum(each.lost + each.wrong for each in flows), goal=0),
        )
        if ended_s:
            report.add(Figure(_PAUSE_ROWS, "shortest pause that ended sessions", min(ended_s), "s"))
    return report


def _median_s(act: Callable[[str], object]) -> float:
    """Return the median duration of an action on a new topic."""
    durations = []
    for _ in range(9):
        began = time.monotonic()
        act(f"test.latency.n{time.monotonic_ns()}")
        durations.append(time.monotonic() - began)
    return statistics.median(durations)


@contextlib.contextmanager
def _growing_log(*nodes: HostNode) -> Iterator[None]:
    """Let four clients of each node subscribe and unsubscribe without a pause."""
    with contextlib.ExitStack() as stack:
        for node in nodes * 4:
            stack.enter_context(Acknowledgements(node))
        yield


def measure_latencies(site: Site) -> Report:
    """Measure requests on the leader and on a follower, while the log grows."""
    leader, follower = site.ends(to_leader=True)
    with reported(site, "latencies") as report:
        with _growing_log(*site.cluster), traffic(leader, follower, (Events, Echoes), moving=False) as load:
            for role, node in (("the leader", leader), ("a follower", follower)):
                with node.session() as session:
                    retain = partial(session.publish, retain=True)
                    report.add(
                        Figure(_FAR_ROWS, f"SUBSCRIBE on {role}", _median_s(session.subscribe), "s"),
                        Figure(_FAR_ROWS, f"acknowledged retained event on {role}", _median_s(retain), "s"),
                    )
        for name, kind in (("plain event", Events), ("call", Echoes)):
            delays_s = [delay for flow in load.flows if isinstance(flow, kind) for delay in flow.delays_s]
            report.add(Figure(_FAR_ROWS, f"{name} to another node", statistics.median(delays_s), "s"))
        load.judge(report, _FAR_ROWS, None)
    return report


def restart_nodes(site: Site) -> Report:
    """Restart each node in turn, with traffic between the other two while the log grows."""
    total, restarts_s = Traffic([], []), []
    with reported(site, "rolling restart") as report:
        for node in site.cluster:
            others = site.cluster.others(node)
            with _growing_log(*others), traffic(*others) as load:
                began = site.nemesis.leave(node)
                node.exit_status()
                site.nemesis.start(node)
                site.wait_until_well()
                restarts_s.append(time.monotonic() - began)
            total.flows += load.flows
            total.moves += load.moves
        total.judge(report, _FAR_ROWS, FAR_PAUSE_GOAL_S)
        report.add(Figure(_FAR_ROWS, "slowest restart, until the node is ready", max(restarts_s), "s"))
    return report


Case = Callable[[Site], Report]


def parts(seconds: float, election_timeout_s: float, pauses_s: Sequence[float]) -> dict[str, dict[Setup, list[Case]]]:
    """Return the clusters of each part, with their cases."""
    local = Setup("3 voters", election_timeout_s=election_timeout_s)
    cuts: dict[Cut, Case] = {cut: partial(cut_link, cut=cut, seconds=seconds) for cut in CUTS}
    losses: list[Case] = [partial(lose_intermediary, seconds=seconds, hangs=hangs) for hangs in (False, True)]
    unsteady: list[Case] = [partial(lose_packets, share=share, seconds=seconds) for share in (0.2, 0.6)]
    unsteady += [partial(flap, seconds=seconds, resets=resets) for resets in (False, True)]
    return {
        "local": {local: list(cuts.values())},
        "workers": {replace(local, name="3 voters with 2 workers", workers=2): list(cuts.values())},
        "far": {FAR: [case for cut, case in cuts.items() if not cut.one_way]},
        "between": {
            replace(local, name="5 voters", voters="abcde"): losses,
            replace(local, name="3 voters and an observer", observers="d"): losses,
        },
        "unsteady": {local: unsteady},
        "flood": {local: [partial(flood, seconds=seconds)]},
        "pauses": {
            Setup(f"election timeout {each:g} s", election_timeout_s=each): [partial(pause_nodes, pauses_s=pauses_s)]
            for each in (0.5, 2.0)
        },
        "regions": {FAR: [measure_latencies, restart_nodes]},
    }


def main() -> None:
    parser = options(__doc__)
    names = list(parts(0, 0, ()))
    parser.add_argument("--parts", nargs="+", choices=names, default=names, help="the parts to run (all)")
    parser.add_argument("--seconds", type=float, default=60.0, help="how long each fault of a link lasts (60)")
    parser.add_argument("--pauses", type=float, nargs="+", default=PAUSES_S, help="in seconds (1, 1.5 ... 12)")
    parser.add_argument("--election-timeout", type=float, default=0.5, help="on the local network, in seconds (0.5)")
    parser.add_argument("--logs", type=Path, help="keep the nodes' logs in this directory")
    arguments = parser.parse_args()
    end_on_signals()
    found = parts(arguments.seconds, arguments.election_timeout, arguments.pauses)
    reports = []
    for name in arguments.parts:
        for setup, cases in found[name].items():
            with running(setup, arguments.logs) as site:
                reports += [case(site) for case in cases]
    finish(reports, arguments.record)


if __name__ == "__main__":
    main()
