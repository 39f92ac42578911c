"""Each node names a slow data link within ten seconds, with the node to drain and the sessions that mix events."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from tests.simulation.liveness.cluster import ORDERED, Cluster
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.network import DATA, links_of
from wampha.base.status import ClusterReport
from wampha.observe.prometheus import Reading
from wampha.observe.status.disruption_notes import with_disruption_notes
from wampha.observe.status.health import cluster_notes

pytestmark = pytest.mark.usefixtures("encrypted_links")

NARROW_BYTES_PER_S = 50_000  # half of a feed


class Loaded(Cluster):
    """Three running voters, and clients that publish twice a second."""

    def __init__(self, doubled: int = 0) -> None:
        super().__init__(1, voters=3, observers=0, doubled=doubled, election_timeout_s=0.5, stores=False)
        self.start_all(certified=True)
        self.until_serving()
        self.run(1.0)

    def joined(self, name: str) -> Client:
        client = self.client(node=name)
        client.connect(name)
        self.run(0.2)
        return client

    def repeat(self, client: Client, action: Callable[[], object]) -> None:
        if client.session:
            action()
            client.later(0.5, lambda: self.repeat(client, action))

    def feed(self, source: str, *targets: str) -> None:
        for target in targets:
            self.joined(target).subscribe(f"feed.{source}")
        publisher = self.joined(source)
        self.repeat(publisher, lambda: publisher.publish(f"feed.{source}", filler="x" * NARROW_BYTES_PER_S))

    def blamed(self) -> list[str | None]:
        """Return the node to drain from each node's metrics that show slow data links. This sends no query."""
        readings: list[Reading] = []
        for host in map(self.hosts.get, self.nodes):
            if host.process.alive:
                host.process.enter(host.node.monitor.read, readings.append)
        self.run(0.5)
        return [slow["node"] for each in readings if (slow := each.status["slow_data_links"])]

    def expect(self, node: str | None) -> None:
        """Check that all nodes blame `node` after ten seconds, and no other node until then."""
        for _ in range(20):
            blamed = self.blamed()
            assert set(blamed) <= {node, None}
        assert blamed == [node] * len(self.nodes)

    def notes(self, name: str) -> dict[str, dict[str, Any]]:
        reports: list[ClusterReport] = []
        host = self.hosts[name]
        host.process.enter(host.node.monitor._cluster_status.ask, reports.append)
        self.run(1.1)
        return {note["kind"]: note for note in cluster_notes(with_disruption_notes(reports[0], with_users=True))}


def test_the_receiver_of_a_narrow_link_is_named_until_the_repair() -> None:
    with Loaded() as world:
        world.feed("v0", "v2")
        world.network.limit_bandwidth([("v0", "v2")], NARROW_BYTES_PER_S, DATA)
        world.expect("v2")
        note = world.notes("v1")["data_link_slow"]
        assert note["node"] == "v2" and "`wampha drain --keep-running` on v2" in note["message"]
        world.network.remove_bottlenecks()
        world.run(13.0)
        assert world.blamed() == []


@pytest.mark.slow
def test_a_narrow_uplink_is_not_blamed_on_its_receivers() -> None:
    with Loaded() as world:
        world.feed("v0", "v1", "v2")
        world.network.limit_bandwidth([("v0", "v1"), ("v0", "v2")], NARROW_BYTES_PER_S, DATA)
        world.expect("v0")


@pytest.mark.slow
def test_a_workers_link_stands_for_its_node() -> None:
    with Loaded(doubled=3) as world:
        link = (world.members_of("v0")[1], world.members_of("v2")[1])
        world.feed(*link)
        world.network.limit_bandwidth([link], NARROW_BYTES_PER_S, DATA)
        world.expect("v2")
        assert world.notes("v1")["data_link_slow"]["node"] == "v2"


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["hang", "lose_large_packets"])
def test_a_sender_whose_links_are_stuck_is_named(fault: str) -> None:
    with Loaded() as world:
        world.feed("v2", "v0")
        getattr(world.network, fault)(links_of("v2", world.names), DATA)
        world.expect("v2")


@pytest.mark.slow
def test_no_node_is_blamed_if_all_links_are_busy() -> None:
    with Loaded() as world:
        links = list(itertools.permutations(world.names, 2))
        for name in world.names:
            world.feed(name, *world.names)
        world.network.limit_bandwidth(links, 2.2 * NARROW_BYTES_PER_S, DATA)
        assert not any(world.blamed() for _ in range(10)), "full links that keep up are not slow"
        world.network.limit_bandwidth(links, NARROW_BYTES_PER_S, DATA)
        world.expect(None)
        assert "drain" not in world.notes("v0")["data_link_slow"]["message"]
        for one, other in itertools.combinations(world.names, 2):
            world.network.limit_bandwidth([(one, other), (other, one)], 100 * NARROW_BYTES_PER_S, DATA)
            world.run(2.0)
        assert {node for _ in range(24) for node in world.blamed()} == {None}, "nor the link that recovers last"


@pytest.mark.slow
def test_a_silent_node_has_no_slow_data_link() -> None:
    with Loaded() as world:
        silent = world.followers[0]
        world.feed(world.leader.name, silent)
        world.network.hang(links_of(silent, world.names))
        assert not any(world.blamed() for _ in range(16))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topics", "effect"),
    [((ORDERED, "plain", ORDERED), "the stored events of all sessions"), (("plain", ORDERED), "its own later events")],
)
@pytest.mark.parametrize("is_separate", [False, True])
def test_only_a_session_that_mixes_events_is_named(topics: tuple[str, ...], effect: str, is_separate: bool) -> None:
    with Loaded() as world:
        world.joined("v0").subscribe("plain")
        bystander = world.joined("v1")
        storing = world.joined("v2")
        publishers = {ORDERED: storing, "plain": world.joined("v2") if is_separate else storing}
        world.repeat(bystander, lambda: bystander.publish(ORDERED, acknowledge=True))
        storing.publish(ORDERED)
        world.run(0.2)
        for topic in topics:
            publishers[topic].publish(topic, filler="x" * 3000 if topic == "plain" else "")
        world.network.limit_bandwidth(links_of("v2", world.names), 600, DATA)
        world.run(4.5)
        world.network.remove_bottlenecks()
        world.run(2.0)
        note = world.notes("v1").get("mixed_events_waiting")
        if is_separate:
            assert note is None
            return
        assert f"session {storing.session} on v2 delayed {effect}" in note["message"]
        assert note["largest_user"]["authid"] and note["largest_user"]["uri"] == ORDERED
        world.run(3.0)
        assert world.notes("v1")["mixed_events_waiting"]["count"] == note["count"], "the wait has ended"
