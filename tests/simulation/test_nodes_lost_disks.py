"""No timer gives up acknowledged data (G7; protocol rules 550-555), and a cluster with intact disks is no slower."""

from __future__ import annotations

from collections.abc import Callable
from statistics import mean

import pytest

from tests.simulation import declined
from tests.simulation.durability.cluster import SYNCED, Cluster
from tests.simulation.marks import WITH_TIMER, slow
from tests.simulation.nodes.run import Setting, first_found, run

LOST_DISKS = Setting(lost_disks=True)
Incident = Callable[[Cluster], list[str]]  # it returns the voters that must then be ready


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 3])
def test_a_minority_of_lost_disks_costs_no_acknowledged_message(seed: int) -> None:
    counts = run(seed, LOST_DISKS).counts
    assert counts["events"] and counts["jobs"] and counts["MQTT messages"]


@pytest.mark.release
@WITH_TIMER
def test_the_seeds_notice_a_timer_that_ends_the_wait() -> None:
    found = first_found(LOST_DISKS, 1, range(100))
    assert {violation.rule for violation in found.world.violations} <= {"G7", "state"}


def leader_crashes(cluster: Cluster) -> list[str]:
    followers = cluster.followers
    cluster.crash(cluster.leader.name)
    return followers


def leader_loses_power(cluster: Cluster) -> list[str]:
    followers = cluster.followers
    cluster.crash(cluster.leader.name, power=True)
    return followers


def one_restarts(cluster: Cluster) -> list[str]:
    cluster.restart(cluster.followers[0])
    return cluster.voters


def all_restart(cluster: Cluster) -> list[str]:
    cluster.restart(*cluster.voters)
    return cluster.voters


def only_a_majority_starts(cluster: Cluster) -> list[str]:
    cluster.cut_power()
    for name in cluster.voters[1:]:
        cluster.start(name)
    return cluster.voters[1:]


def one_restarts_while_another_is_down(cluster: Cluster) -> list[str]:
    down, restarting = cluster.followers
    leader = cluster.leader.name
    cluster.crash(down)
    cluster.run(8)
    cluster.restart(restarting)
    return [leader, restarting]


INCIDENTS = (
    leader_crashes,
    leader_loses_power,
    one_restarts,
    all_restart,
    only_a_majority_starts,
    one_restarts_while_another_is_down,
)


def recovery_s(incident: Incident, choice: str, seed: int) -> float:
    """Return the time until the voters are ready, and one has acknowledged an event."""
    with declined.using(choice), Cluster(seed, 3, SYNCED) as cluster:
        assert cluster.put("v0", 1)
        names = incident(cluster)
        began = cluster.time
        while not (all(map(cluster.is_ready, names)) and cluster.put(names[0], 2)):
            assert cluster.time - began < 30, f"{names} do not serve"
            cluster.run(0.02)
        return cluster.time - began


@pytest.mark.parametrize("incident", INCIDENTS)
@pytest.mark.parametrize(
    ("seeds", "noise_s"),  # an election takes up to 0.5 s longer by chance
    [slow(1, 0.6), pytest.param(20, 0.15, marks=pytest.mark.release)],
)
def test_the_wait_for_the_last_copy_delays_no_cluster_with_intact_disks(
    incident: Incident, seeds: int, noise_s: float
) -> None:
    before_s = mean(recovery_s(incident, declined.INTACT_MAJORITY, seed) for seed in range(seeds))
    after_s = mean(recovery_s(incident, declined.NONE, seed) for seed in range(seeds))
    print(f"{incident.__name__}: {before_s:.2f} s with a timer, and {after_s:.2f} s by default")
    assert after_s <= before_s + noise_s
