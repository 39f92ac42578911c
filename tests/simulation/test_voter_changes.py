"""The voters change in a running cluster (protocol rules 90-97). Each rule has a wrong variant that a run notices."""

from __future__ import annotations

import pytest

from tests.simulation import voter_changes
from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.voter_changes import CHANGE_S, FIVE, REPLACED, THREE, change, configure, in_effect
from tests.simulation.world import World

OTHER_FIVE = (*THREE, "a0", "a1")


def problems(world: World) -> list[str]:
    return [problem.message for host in world.alive for problem in host.counters.problems.current()]


def complete(world: World, voters: tuple[str, ...]) -> None:
    assert world.run(CHANGE_S, lambda: in_effect(world, voters)), problems(world)
    world.run(0.5)
    assert problems(world) == []


@pytest.mark.parametrize(("before", "after"), [(THREE, FIVE), (FIVE, THREE), (THREE, REPLACED), (FIVE, OTHER_FIVE)])
def test_no_node_loses_its_lease_or_its_rows(before, after):
    world = a_cluster(voters=len(before), observers=1)
    hosts, cluster = list(world.alive), world.leader.cluster
    for host in hosts:
        acknowledge(world, host, f"of.{host.name}")
    change(world, after)
    complete(world, after)
    assert [(host.fences, host.cluster) for host in hosts] == [([], cluster)] * len(hosts)
    suspended = [host for host in hosts if host.told != [True]]
    assert suspended in ([], [world.leader])  # a new leader needs one round trip for its lease (rule 12)
    assert {host.name for host in world.alive if host.ledger.status()["role"] == "voter"} == set(after)
    world.check_rest()


@pytest.mark.parametrize(("before", "after", "lost"), [(THREE, FIVE, ["v0", "v1"]), (FIVE, THREE, ["v2", "v3", "v4"])])
def test_the_new_list_decides_which_failures_are_survived(before, after, lost):
    world = a_cluster(voters=len(before))
    change(world, after)
    complete(world, after)
    for name in lost:
        world.kill(name)
    acknowledge(world, world.alive[0], "afterwards")
    assert not any(host.fences for host in world.alive)


def test_rule_97_a_dead_voter_is_replaced():
    world = a_cluster()
    world.kill("v2")
    change(world, REPLACED)
    complete(world, REPLACED)
    assert not any(host.fences for host in world.alive)


def test_a_leader_that_is_to_be_removed_steps_aside():
    world = a_cluster()
    after = (*(name for name in THREE if name != world.leader.name), "a0")
    change(world, after)
    complete(world, after)
    assert world.leader.name in after


def test_removed_voters_need_no_reload_but_are_reported():
    world = a_cluster(voters=5)
    for name in THREE:
        configure(world, name, THREE)
    assert world.run(CHANGE_S, lambda: in_effect(world, THREE))
    (message,) = problems(world)
    assert message.startswith("the voters are v0, v1, v2, but cluster.voters on v3, v4 lists v0, v1, v2, v3, v4; ")
    assert "restore" in message


def test_a_running_observer_becomes_a_voter():
    world = a_cluster(observers=1)
    after = ("v0", "v1", "w0")
    change(world, after)
    complete(world, after)
    world.kill("v2")
    world.kill("v0")
    acknowledge(world, world.hosts["w0"], "afterwards")
    assert world.hosts["w0"].fences == []


def test_rule_94_the_status_names_each_missing_step():
    world = a_cluster()
    configure(world, "v1", FIVE)
    world.run(3.0)
    start = "the voters are v0, v1, v2, but cluster.voters on {} lists v0, v1, v2, v3, v4; "
    advice = "to change the voters, reload v0, v2 with that list too; otherwise restore the list"
    assert problems(world) == [start.format("v1") + advice]
    for name in FIVE:
        configure(world, name, FIVE)
    world.start("v3")
    world.run(5.0)
    assert problems(world)[0].startswith(start.format("v0, v1, v2, v3") + "start v4 with that list")
    assert in_effect(world, THREE)
    world.start("v4")
    world.run(0.5)
    assert problems(world)[0].endswith("waiting until the cluster's data has reached v4")
    complete(world, FIVE)


def test_rule_90_a_list_without_a_common_majority_changes_nothing():
    world = a_cluster(observers=2)
    change(world, ("v0", "w0", "w1"))
    world.run(CHANGE_S)
    assert in_effect(world, THREE)
    assert problems(world)[0].endswith("so change fewer voters at a time")


def test_rule_93_new_voters_and_a_restarted_one_form_no_second_cluster():
    world = a_cluster()
    world.network.partition(["v0", "v1"], ["v2", "v3", "v4"])
    world.kill("v2")
    for name in ("v2", "v3", "v4"):
        configure(world, name, FIVE)
        world.start(name)
    world.run(20.0)
    assert [host.name for host in world.alive if host.cluster] == ["v0", "v1"]
    assert "start a majority of the former" in world.hosts["v2"].counters.problems.current()[0].message
    world.network.heal()
    change(world, FIVE)
    complete(world, FIVE)


def test_rule_93_two_restarted_voters_of_a_shorter_list_form_no_second_cluster():
    world = a_cluster(voters=5)
    world.network.partition(["v0", "v1"], ["v2", "v3", "v4"])
    for name in ("v0", "v1"):
        world.kill(name)
        configure(world, name, THREE)
        world.start(name)
    world.run(20.0)
    assert [host.name for host in world.alive if host.cluster] == ["v2", "v3", "v4"]


def test_rule_92_a_first_start_with_two_lists_forms_one_cluster():
    world = World(1, voters=0)
    for name in FIVE:
        configure(world, name, THREE if name in ("v0", "v1") else FIVE)
        world.start(name)
    world.until_serving()
    assert len({host.cluster for host in world.alive}) == 1
    assert "reload v0, v1 with that list too" in problems(world)[0]


@pytest.mark.parametrize(("before", "after"), [(THREE, FIVE), (FIVE, THREE), (THREE, ("v0",)), (("v0",), THREE)])
def test_the_voters_still_change_with_a_stop_of_all_nodes(before, after):
    world = a_cluster(voters=len(before))
    for name in before:
        world.kill(name)
    for name in after:
        configure(world, name, after)
        world.start(name)
    complete(world, after)


@pytest.mark.parametrize("seed", range(4))
def test_random_faults_during_changes(seed):
    voter_changes.run(seed)
