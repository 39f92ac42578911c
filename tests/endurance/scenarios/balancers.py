"""The scenarios for the manual's load balancers."""

from __future__ import annotations

from typing import Final

from tests.endurance.balancers import watches
from tests.endurance.balancers.added_node import HAPROXY, RANDOM, URLS, AddedNode
from tests.endurance.balancers.entrances import PROXIES, Entrances
from tests.endurance.scenario import Row, Rows, Setup, Size, Step


def balancers(size: Size) -> Rows:
    """All load balancers run at once, in front of one cluster. A call outlasts three failed health checks."""
    entrances = Entrances(size(["HAProxy", "Compose", "nginx"], list(PROXIES)))
    stays = watches.Staying(entrances)
    unready = watches.NoneReady(entrances)
    steps = [
        Step("pause", "follower", 2, "follower-pause", watched_s=watches.FREED_S, workloads=[stays]),
        Step("pause", "leader", 2, "leader-pause", watched_s=watches.FREED_S, workloads=[stays]),
        Step("lose", "all", 0, "election", options={"share": 1}, watched_s=watches.FREED_S, workloads=[unready]),
        Step("restart", "follower", case="drain", workloads=[watches.LongCalls(entrances, 12)]),
        Step("power-off", "leader", 30, "power-failure", workloads=[watches.Stranded(entrances)]),
    ]
    further = [
        Step("none", "a", case="health-port", workloads=[watches.BlockedHealthPort(entrances)]),
        Step("none", "a", case="dns", watched_s=40, workloads=[stays, watches.DnsOutage(entrances)]),
        Step("none", "a", case="busy-clients", workloads=[watches.BusyAndLost(entrances)]),
    ]
    yield Row(Setup(), [entrances], size(steps, steps + further))


def added_node(size: Size) -> Rows:
    """A fourth node joins, and one `wampha rebalance` must give it its share."""
    # The nodes and all clients share the machine's cores, so none is left to delay the packets of the full size.
    setup = Setup(election_timeout_s=2, distant=size(True, False))
    for entrance in (HAPROXY, RANDOM, URLS):
        workload = AddedNode(entrance, size(80, 3000), size(5, 15))
        yield Row(setup, [workload], [Step("none", "a")], {"longest wait during": 1.0}, entrance)


ALL: Final = (added_node, balancers)
