"""Each node's status names the slow nodes with the cause, and never a healthy node."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from tests.simulation.liveness.cluster import Cluster, LaneNetwork
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.network import LAN_S, Path
from tests.simulation.nodes.sockets import Socket
from wampha.base.status import ClusterReport
from wampha.names.workers import node_of
from wampha.observe.status.health import cluster_notes, cluster_problems

Findings = set[tuple[str, str]]  # (node, cause)


class LossyNetwork(LaneNetwork):
    """A network in which TCP must repeat a fifth of the data from and to the `lossy` machines."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.lossy: set[str] = set()

    def _schedule(self, path: Path, socket: Socket, kind: str, data: Any, extra_s: float) -> None:
        if kind != "ack" and self.lossy & {socket.here, socket.there} and self.chance.random() < 0.2:
            extra_s += 0.2
        super()._schedule(path, socket, kind, data, extra_s)


class Watched(Cluster):
    """A running cluster in which an operator asks each node for the status every five seconds."""

    network: LossyNetwork
    network_kind = LossyNetwork

    def __init__(self, seed: int = 1, *, voters: int = 3, observers: int = 0, doubled: int = 0) -> None:
        super().__init__(
            seed, voters=voters, observers=observers, doubled=doubled, election_timeout_s=0.5, stores=False
        )
        self.reports: list[ClusterReport] = []  # of the last round
        self._repaired = False
        self.start_all(certified=True)
        self.until_serving()
        self.run(3.0)

    def in_role(self, role: str) -> str:
        return {"leader": self.leader.name, "follower": self.followers[0], "observer": "w0"}[role]

    def delay(self, node: str, round_trip_s: float) -> None:
        for one, other in itertools.permutations(self.names, 2):
            if (node_of(one) == node) != (node_of(other) == node):
                self.network.path(one, other).delay_s = (0.48 * round_trip_s, 0.5 * round_trip_s)

    def lose_packets(self, node: str) -> None:
        self.network.lossy.add(node)

    def starve(self, name: str, pause_s: float, run_s: float = 0.02) -> None:
        if not self._repaired:
            self.pause(name)
            self.timeline.after(pause_s, self.wake, name)
            self.timeline.after(pause_s + run_s, self.starve, name, pause_s, run_s)

    def sync_slowly(self, name: str) -> None:
        """Record a slow sync each second, because a simulated disk's sync takes no time."""
        if not self._repaired:
            self.hosts[name].node.counters.distributions["journal_sync_seconds"].add(0.8)
            self.timeline.after(1.0, self.sync_slowly, name)

    def grow_log(self, client: Client) -> None:
        if client.session:
            client.subscribe(f"topic.{self.timeline.steps}")
        self.timeline.after(0.2, self.grow_log, client)

    def repair(self) -> None:
        self._repaired = True
        self.network.lossy.clear()
        for pair in itertools.permutations(self.names, 2):
            self.network.path(*pair).delay_s = LAN_S

    def ask(self) -> list[Findings]:
        """Return the findings of each running node."""
        self.reports = []
        for name in self.nodes:
            host = self.hosts[name]
            host.process.enter(host.node.monitor._cluster_status.ask, self.reports.append)
        self.run(5.0)
        return [_findings(report) for report in self.reports]

    def observe(self, true: Findings) -> list[Findings]:
        """Return the findings after 25 s. Those until then may be incomplete or vague, but never wrong."""
        allowed = true | {(node, "link_or_cpu") for node, cause in true if cause != "disk"}
        for _ in range(6):
            found = self.ask()
            assert all(each <= allowed for each in found), found
        return found

    def expect(self, expected: Findings) -> None:
        assert self.observe(expected) == [expected] * len(self.nodes)

    def expect_until_repair(self, expected: Findings) -> None:
        self.expect(expected)
        self.repair()
        assert self.observe(expected) == [set()] * len(self.nodes)


def _findings(report: ClusterReport) -> Findings:
    return {(note["node"], note["subject"]) for note in cluster_notes(report) if note["kind"] == "node_slow"}


def _late(report: ClusterReport) -> list[dict[str, Any]]:
    return [each for each in cluster_problems(report) if each["kind"] == "leader_late"]


@pytest.mark.slow
@pytest.mark.parametrize(("role", "round_trip_s"), [("leader", 1.2), ("follower", 0.2), ("observer", 1.2)])
def test_a_slow_link_is_named_even_if_its_node_misses_leases_and_queries(role: str, round_trip_s: float) -> None:
    with Watched(observers=1) as world:
        slow = world.in_role(role)
        world.delay(slow, round_trip_s)
        world.expect_until_repair({(slow, "link")})


@pytest.mark.parametrize(("role", "pause_s"), [("leader", 0.2), pytest.param("follower", 0.4, marks=pytest.mark.slow)])
def test_a_starved_process_is_not_blamed_on_a_link(role: str, pause_s: float) -> None:
    with Watched() as world:
        slow = world.in_role(role)
        world.starve(slow, pause_s)
        world.expect_until_repair({(slow, "cpu")})


@pytest.mark.slow
def test_packet_loss_is_a_slow_link() -> None:
    with Watched() as world:
        slow = world.followers[0]
        world.lose_packets(slow)
        world.expect_until_repair({(slow, "link")})


@pytest.mark.slow
def test_a_slow_disk_is_no_problem_but_a_note() -> None:
    with Watched() as world:
        world.sync_slowly("v1")
        world.expect({("v1", "disk")})
        assert not any(map(cluster_problems, world.reports))


@pytest.mark.slow
def test_two_of_five_voters_are_slow() -> None:
    with Watched(voters=5) as world:
        far, starved = world.leader.name, world.followers[0]
        world.delay(far, 0.2)
        world.starve(starved, 0.3)
        world.expect({(far, "link"), (starved, "cpu")})


@pytest.mark.slow
def test_equally_far_nodes_have_no_culprit() -> None:
    with Watched() as world:
        for name in world.nodes:
            world.delay(name, 0.2)
        world.expect(set())
        assert ["both nodes" in each["message"] for each in _late(world.reports[0])] == [True, True]


@pytest.mark.slow
def test_observers_are_not_blamed_for_their_only_voter() -> None:
    with Watched(voters=1, observers=2, doubled=1) as world:
        world.delay("v0", 0.2)
        world.expect_until_repair(set())
        world.delay("w0", 0.2)
        world.expect({("w0", "link")})


@pytest.mark.slow
def test_the_former_round_trips_to_a_stopped_voter_blame_no_follower() -> None:
    with Watched() as world:
        world.ask()
        world.kill(world.followers[0])
        world.delay(world.leader.name, 0.2)
        assert world.observe(set()) == [set(), set()]


@pytest.mark.slow
def test_packet_loss_everywhere_is_not_blamed_on_the_leader() -> None:
    with Watched() as world:
        for name in world.nodes:
            world.lose_packets(name)
        for _ in range(4):  # the first queries may all be spared
            world.ask()
        world.expect(set())


@pytest.mark.slow
def test_a_node_that_loses_its_membership_under_load_is_named() -> None:
    with Watched() as world:
        slow = world.followers[0]
        client = world.client(node=world.leader.name)
        client.connect(world.leader.name)
        world.grow_log(client)
        world.delay(slow, 1.2)
        world.expect({(slow, "link")})
        assert world.hosts[slow].node.counters["fences"]


@pytest.mark.slow
def test_a_starved_worker_stands_for_its_node() -> None:
    with Watched(doubled=3) as world:
        world.starve(world.members_of("v1")[1], 0.3)
        world.expect({("v1", "cpu")})


@pytest.mark.slow
def test_one_pause_makes_no_node_slow() -> None:
    with Watched() as world:
        world.pause(world.followers[0])
        world.timeline.after(1.8, world.wake, world.followers[0])
        world.expect(set())


@pytest.mark.slow
def test_late_followers_name_their_slow_leader_until_it_stops() -> None:
    with Watched() as world:
        slow = world.leader.name
        world.delay(slow, 0.24)
        world.expect({(slow, "link")})
        assert [f"comes from {slow}" in each["message"] for each in _late(world.reports[0])] == [True, True]
        world.kill(slow)
        world.run(1.5)
        assert world.ask() == [set(), set()]
        assert not any(map(_late, world.reports))
