"""`cluster.dead_after_s` shortens the wait for a silent node, also while nodes differ (protocol rules 470-473)."""

from __future__ import annotations

from itertools import permutations
from typing import Any

import pytest

from tests.simulation.marks import slow
from tests.simulation.moves.cluster import ORDERED, Machine, MovingCluster
from tests.simulation.nodes.world import World
from wampha.extensions.components.extension import singleton_grace_s
from wampha.names.workers import node_of, worker_name


class Cluster(World):
    """Serving voters and observers. A node that starts gets the current `dead_after_s`."""

    def __init__(
        self,
        dead_after_s: float | None,
        seed: int = 1,
        *,
        voters: int = 3,
        observers: int = 1,
        has_workers: bool = False,
    ) -> None:
        super().__init__(seed, voters, observers)
        if has_workers:
            self.names += [worker_name(name, 2) for name in self.names]
        self.dead_after_s = dead_after_s
        self.start_all(certified=True)
        self.until_serving()
        self.run(2)

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["cluster"]["dead_after_s"] = self.dead_after_s
        return given

    def links_between(self, *nodes: str) -> list[tuple[str, str]]:
        """Return the paths between the workers of two nodes, in both directions."""
        return [pair for pair in permutations(self.names, 2) if set(map(node_of, pair)) == set(nodes)]

    def isolate(self, *names: str) -> None:
        self.network.cut("apart", [pair for pair in permutations(self.names, 2) if set(pair) & set(names)])

    def seconds_until_dead(self, name: str) -> float:
        """Run until a node is declared dead, and check that its guard would have acted before (G18a)."""
        began = served_at = self.timeline.time
        host = self.hosts[name]
        victim = host.node.ledger.incarnation
        while not any(victim.id in each.node.ledger.tables.dead for each in self.running):
            assert self.timeline.time < began + 10
            self.run(0.01)
            if host.serves():
                served_at = self.timeline.time
        assert served_at + singleton_grace_s(host.node.settings.cluster) < self.timeline.time
        return self.timeline.time - began

    def fences(self) -> list[str]:
        return [line for line in self.trace if "log fenced" in line]


@pytest.mark.parametrize("dead_after_s", [2, slow(3.5)])
def test_a_partitioned_node_is_declared_dead_and_fenced_after_its_limit(dead_after_s: float) -> None:
    with Cluster(dead_after_s) as world:
        victim = world.followers[0]
        world.isolate(victim)
        assert world.seconds_until_dead(victim) == pytest.approx(dead_after_s, abs=0.25)
        world.run(0.7)
        (fence,) = world.fences()
        assert "cluster.dead_after_s" in fence


def test_a_new_leader_knows_the_limits_of_nodes_that_never_pinged_it() -> None:
    with Cluster(2) as world:
        leader = world.leader.name
        world.isolate(leader, "w0")
        assert 2 < world.seconds_until_dead(leader) < 2.8
        members = world.leader.node.ledger.tables.up
        assert "w0" in {each.name for each in members}  # its lease may have lasted longer
        assert world.run(0.5, lambda: len(members) == 2)


@pytest.mark.parametrize(("before", "after", "expected_s"), [slow(None, 2, 2), (2, None, 5), slow(2, 3, 3)])
def test_a_restarted_node_has_its_own_limit_whatever_the_leader_has(
    before: float | None, after: float | None, expected_s: float
) -> None:
    with Cluster(before) as world:
        victim = world.followers[0]
        world.kill(victim)
        world.dead_after_s = after
        world.start(victim, certified=True)
        world.until_serving()
        world.isolate(victim)
        assert world.seconds_until_dead(victim) == pytest.approx(expected_s, abs=0.25)


def test_a_long_election_fences_no_node_that_reaches_a_majority(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(2) as world:
        survivors = [*world.followers, "w0"]
        world.kill(world.leader.name, power=True)
        with monkeypatch.context() as patches:
            patches.setattr("wampha.ledger.consensus.election.Election.tick", lambda _: None)
            world.run(3)
            assert not any(world.hosts[name].serves() for name in survivors)
        world.until_serving(survivors)
        assert not world.fences()


@pytest.mark.slow
def test_a_shorter_pause_and_a_cut_link_end_no_session() -> None:
    with Cluster(2) as world:
        for name in (world.followers[0], world.leader.name):
            world.pause(name)
            world.run(1.6)
            world.wake(name)
            world.run(3)
        world.network.cut("link", permutations((world.leader.name, world.followers[0])))
        world.run(6)
        assert not world.fences()


@pytest.mark.parametrize(("seed", "has_workers"), [(1, False), slow(2, False), slow(3, True)])
def test_a_leader_with_a_bad_network_declares_no_healthy_node_dead(seed: int, has_workers: bool) -> None:
    with Cluster(2, seed, observers=0, has_workers=has_workers) as world:
        leader = world.leader.name
        unheard, witness = world.followers
        for link in world.links_between(leader, witness):
            world.network.path(*link).delay_s = (0.11, 0.12)  # so a detour takes longer than `dead_after_s`
        world.network.cut("stall", world.links_between(leader, unheard))
        world.run(3)
        world.network.heal("stall")
        world.until_serving()
        assert not world.fences()


@pytest.mark.slow
def test_a_silent_node_dies_after_the_usual_time_if_the_witness_is_down_too() -> None:
    with Cluster(2, voters=1, observers=2) as world:
        world.kill("w0", power=True)
        world.kill("w1", power=True)
        assert world.seconds_until_dead("w0") == pytest.approx(5, abs=0.25)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("voters", "observers", "has_workers"),
    [
        pytest.param(1, 1, False, id="no third node"),
        pytest.param(1, 1, True, id="no third node, with workers"),
        pytest.param(3, 0, True, id="workers"),
        pytest.param(3, 1, False, id="one of two witnesses is down"),
    ],
)
def test_the_need_for_a_witness_does_not_delay_a_death(voters: int, observers: int, has_workers: bool) -> None:
    with Cluster(2, voters=voters, observers=observers, has_workers=has_workers) as world:
        victims = [name for name in world.names if node_of(name) in (*world.followers[:1], "w0")]
        for name in victims:
            world.kill(name, power=True)
        assert world.seconds_until_dead(victims[-1]) == pytest.approx(2, abs=0.25)


class PackageCluster(MovingCluster):
    """The manual's lines, and repeatable procedures."""

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["cluster"]["dead_after_s"] = 2
        given["realms"][0]["procedures"] = [{"uri": "work.*", "repeatable": True}]
        return given


class Partner(Machine):
    """A near client with the manual's heartbeat, which exchanges calls and stored events with another one."""

    heartbeat_s = 0.5
    one_way_s = (0.0002, 0.001)

    def serve(self) -> None:
        self.waits_s: list[float] = []
        self.events: list[tuple[str, int]] = []
        self.client.register(f"work.{self.name}", lambda _: self.sleep(0.1), replace=True)
        self.client.subscribe(ORDERED, lambda event: self.events.append(tuple(event.args)))

    def send(self, other: str, number: int) -> None:
        timeline = self.world.timeline
        sent_at = timeline.time
        self.client.publish("plain").addErrback(lambda _: None)  # a plain event may be lost
        call = self.client.call(f"work.{other}", repeatable=True)
        for request in (call, self.client.publish(ORDERED, other, number)):
            request.addCallback(lambda _: self.waits_s.append(timeline.time - sent_at))


def longest_wait_s(seed: int, *, of_leader: bool) -> float:
    """Cut a node's power, check that nothing is lost, and return the time of the slowest request."""
    with PackageCluster(seed, observers=0) as world:
        world.start_all()
        world.until_serving()
        nodes = [world.leader.name, *world.followers]
        partners = [Partner(world, "one", nodes), Partner(world, "two", nodes[::-1])]
        for each in partners:
            each.process.enter(each.serve)
        world.run(2)
        world.timeline.after(world.chance.uniform(0.3, 0.8), world.kill, nodes[0 if of_leader else -1], True)
        for number in range(40):
            for sender, receiver in permutations(partners):
                sender.process.enter(sender.send, receiver.name, number)
            world.run(0.1)
        world.run(6)
        for each in partners:
            assert [number for name, number in each.events if name == each.name] == list(range(40))
            assert len(each.waits_s) == 80
        return max(wait_s for each in partners for wait_s in each.waits_s)


@pytest.mark.slow
@pytest.mark.parametrize("of_leader", [True, False])
def test_a_power_failure_costs_three_seconds_and_no_call_or_stored_event(of_leader: bool) -> None:
    assert 2 < longest_wait_s(1, of_leader=of_leader) <= 3
