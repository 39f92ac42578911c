"""`cluster.dead_after_s` shortens the wait for a silent node, also while nodes differ (protocol rules 470-472)."""

from __future__ import annotations

from itertools import permutations

import pytest

from tests.simulation.nodes.world import World
from wampha.components.extension import singleton_grace_s
from wampha.config.schema import Settings

pytestmark = pytest.mark.slow


class Cluster(World):
    """Three serving voters and an observer. A node that starts gets the current `dead_after_s`."""

    def __init__(self, dead_after_s: float | None, seed: int = 1) -> None:
        super().__init__(seed)
        self.dead_after_s = dead_after_s
        self.start_all(certified=True)
        self.until_serving()
        self.run(2)

    def settings(self, name: str, certified: bool) -> Settings:
        given = super().settings(name, certified).model_dump(exclude_unset=True, by_alias=True)
        given["cluster"]["dead_after_s"] = self.dead_after_s
        return Settings.model_validate(given)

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


@pytest.mark.parametrize("dead_after_s", [2, 3.5])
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


@pytest.mark.parametrize(("before", "after", "expected_s"), [(None, 2, 2), (2, None, 5), (2, 3, 3)])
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
