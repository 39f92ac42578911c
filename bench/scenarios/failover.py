"""Measure what clients lose, and how long they wait, in a planned restart, a crash and a power failure.

Two clients publish to each other and call each other. One of them is on the node that fails. The load is light, so the
products run side by side. docs/reference/figures.md describes each one's configuration.

The case `bystanders` puts both clients on healthy nodes, and a busy backend on the failing one.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Final, NamedTuple

from bench.rig import brokers
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import new_directory
from bench.rig.routers import REPOSITORY
from bench.scenarios.failover_backend import BusyBackend
from bench.scenarios.failover_clients import (
    CALL,
    NATS_PY_VERSION,
    PING_S,
    PLAIN,
    STORED,
    PackageClient,
    install_nats_py,
)
from bench.scenarios.failover_pair import Pair
from bench.scenarios.failover_servers import (
    CRASH,
    POWER,
    RESTART,
    BalancedWamphaServers,
    CrossbarServers,
    ImpatientWamphaServers,
    NatsServers,
    Servers,
    WamphaServers,
)
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import Setup
from tests.chaos.mass import run_on_clients_host
from tests.chaos.namespaces import why_impossible
from tests.chaos.nodes import HostCluster
from tests.support import releases

FAILURES: Final = {"restart": RESTART, "crash": CRASH, "power": POWER}  # by the name of their case
ROUNDS: Final = 3
CALM_S: Final = 2.0  # of traffic before the failure, and after the node's return
DOWN_S: Final = 12.0  # from the failure to the node's next start
BUSY_S: Final = 4.0  # of measuring the backend's rate
BYSTANDER_GOAL_S: Final = 1.5
RATE_GOAL: Final = 0.9  # of the last release's rate


async def _trial(servers: Servers, failure: str, *, start_s: float, before_s: float) -> dict[str, Pair]:
    """After `start_s`, connect a pair for each library. Fail a node `before_s` later, and start it again."""
    await asyncio.sleep(start_s)
    victim = await asyncio.to_thread(servers.victim)
    others = [host for host in servers.nodes if host != victim]
    addresses = [servers.address(host) for host in (victim, *others)]
    pairs = {label: Pair(library, addresses) for label, library in servers.libraries.items()}
    await asyncio.gather(*(pair.open() for pair in pairs.values()))
    talks = [asyncio.create_task(pair.talk()) for pair in pairs.values()]
    await asyncio.sleep(before_s)
    for pair in pairs.values():
        pair.failed_at = time.monotonic()
    await asyncio.to_thread(servers.fail, victim, failure)
    await asyncio.sleep(DOWN_S)
    await asyncio.to_thread(servers.start, victim)
    await asyncio.sleep(CALM_S)
    for talk in talks:
        talk.cancel()
    await asyncio.gather(*(pair.close() for pair in pairs.values()))
    return pairs


def _add_figures(report: Report, name: str, rounds: Sequence[Pair]) -> None:
    """Add one row of the table. Its plot shows the middle round."""
    calls = [pair.tallies[CALL] for pair in rounds]
    stored = [pair.tallies[STORED] for pair in rounds]
    plain = [pair.tallies[PLAIN] for pair in rounds]
    shown = rounds[len(rounds) // 2]
    for kind, case in ((CALL, "Slowest call, s"), (STORED, "Slowest stored event, s")):
        figure = report.add(name, [round(pair.tallies[kind].longest_wait_s(), 3) for pair in rounds], case=case)
        figure.points = shown.tallies[kind].waits(shown.failed_at)
        figure.spans = shown.tallies[kind].losses(shown.failed_at)
    report.add(name, [each.to_retry() for each in calls], case="Calls to retry")
    report.add(name, [each.lost() for each in calls], case="Unanswered calls")
    report.add(name, [each.lost() for each in plain], case="Plain events lost")
    report.add(name, [each.lost() for each in stored], case="Stored events lost")
    report.add(name, [each.duplicated() for each in stored], case="Stored events duplicated")


async def _compare(record: Recorder, products: Sequence[Servers], failures: Sequence[str], rounds: int) -> None:
    await asyncio.gather(*(asyncio.to_thread(servers.start, *servers.nodes) for servers in products))
    for failure in failures:
        measured: dict[str, list[Pair]] = defaultdict(list)  # library -> its pair of each round
        for number in range(rounds):
            record.tell(f"{failure}, round {number + 1}")
            before_s = CALM_S + PING_S * number / rounds  # each round meets the pings in another phase
            trials = (_trial(servers, failure, start_s=at, before_s=before_s) for at, servers in enumerate(products))
            for pairs in await asyncio.gather(*trials):
                for label, pair in pairs.items():
                    measured[label].append(pair)
        for label, each in measured.items():
            _add_figures(record.report, f"{failure}: {label}", each)


class _BystanderRound(NamedTuple):
    slowest_s: float  # of the bystanders' stored events
    calls_per_s: float  # of the backend, before the failure


async def _bystander_trial(servers: WamphaServers, role: str) -> _BystanderRound:
    """Cut the power of a busy backend's node, while two clients of the other nodes exchange stored events."""
    await asyncio.to_thread(servers.start, *servers.nodes)
    leader = await asyncio.to_thread(servers.victim)
    followers = [host for host in servers.nodes if host != leader]
    victim = leader if role == "leader" else followers[0]
    pair = Pair(PackageClient, [servers.address(host) for host in servers.nodes if host != victim], [STORED])
    await pair.open()
    backend = BusyBackend(servers.nodes[victim], servers.nodes[followers[-1]])
    backend.start()
    talk = asyncio.create_task(pair.talk())
    calls_per_s = await asyncio.to_thread(backend.calls_per_s, BUSY_S)
    await asyncio.to_thread(servers.fail, victim, POWER)
    await asyncio.to_thread(backend.join)
    talk.cancel()
    await pair.close()
    stored = pair.tallies[STORED]
    if stored.lost() or stored.duplicated():
        raise BenchError(f"The bystanders lost {stored.lost()} stored events, and got {stored.duplicated()} twice.")
    return _BystanderRound(round(stored.longest_wait_s(), 3), calls_per_s)


def _bystander_round(checkout: Path, role: str) -> _BystanderRound:
    with HostCluster(new_directory()) as cluster:
        for node in cluster:
            node.environment["PYTHONPATH"] = str(checkout)
        return run_on_clients_host(cluster, _bystander_trial(WamphaServers(cluster), role))


def _measure_bystanders(record: Recorder, rounds: int) -> None:
    """Let this version and the last release take turns."""
    if releases.short_id(releases.LAST) is None:
        raise BenchError("The case `bystanders` needs the last release: run `git fetch --unshallow`.")
    release = releases.unpacked(releases.LAST, new_directory() / "release")
    peer = f"Wampha {releases.reported_version(releases.LAST)}"
    for role in ("follower", "leader"):
        ours = []
        theirs = []
        for number in range(rounds):
            record.tell(f"bystanders of a {role}, round {number + 1}")
            ours.append(_bystander_round(REPOSITORY, role))
            theirs.append(_bystander_round(release, role))
        add = partial(record.report.add, f"Power failure of a busy {role}")
        # Only a failure between an event's proposal and its marker stalls others, so a median could hide the stall.
        add([max(each.slowest_s for each in ours)], case="Bystanders' slowest stored event, s", goal=BYSTANDER_GOAL_S)
        add([max(each.slowest_s for each in theirs)], case=f"The same with {peer}, s")
        our_rates = [each.calls_per_s for each in ours]
        their_rates = [each.calls_per_s for each in theirs]
        add(our_rates, peer, their_rates, case="Backend's calls/s", goal=RATE_GOAL, least=True)


def measure(setup: Setup, record: Recorder) -> None:
    """Measure Wampha and the available peers."""
    if why := why_impossible():
        raise BenchError(f"Cannot give each node its own host: {why}.")
    sys.path.insert(0, str(REPOSITORY / "clients/python/src"))
    record.report.software.append(f"Autobahn {version('autobahn')}")
    rounds = 1 if setup.short else ROUNDS
    failures = [failure for case, failure in FAILURES.items() if case in setup.cases]
    if failures:
        _measure_beside_peers(setup, record, failures, rounds)
    if "short-timeouts" in setup.cases:
        with HostCluster(new_directory()) as cluster:
            run_on_clients_host(cluster, _compare(record, [ImpatientWamphaServers(cluster)], [POWER], rounds))
    if "bystanders" in setup.cases:
        _measure_bystanders(record, rounds)


def _wampha(cluster: HostCluster, record: Recorder) -> WamphaServers:
    """Return Wampha's servers with HAProxy, or record that it is missing."""
    if not brokers.program("haproxy"):
        record.absent("default Autobahn", "on Debian: apt-get install haproxy")
        return WamphaServers(cluster)
    record.report.software.append(f"HAProxy {brokers.version('haproxy', '-v')}")
    return BalancedWamphaServers(cluster)


def _measure_beside_peers(setup: Setup, record: Recorder, failures: Sequence[str], rounds: int) -> None:
    with HostCluster(new_directory()) as cluster:  # its network also ends the peers
        products: list[Servers] = [_wampha(cluster, record)]
        for peer in setup.peers:
            if isinstance(peer, brokers.Nats):
                install_nats_py()
                record.report.software.append(f"nats-py {NATS_PY_VERSION}")
                products.append(NatsServers(cluster.network))
            else:
                products.append(CrossbarServers(cluster.network))
        run_on_clients_host(cluster, _compare(record, products, failures, rounds))
