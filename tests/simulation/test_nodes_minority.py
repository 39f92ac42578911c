"""A healthy majority serves beside a slow or damaged minority, and replaces a slow leader (G1f; rules 410-412)."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from tests.simulation.marks import RECORDED
from tests.simulation.minority.cluster import CPU, DOWNLINK, LINKS, UPLINK, Cluster
from tests.simulation.minority.users import Users, waited_s
from tests.simulation.nodes.run import Setting, first_found, run
from wampha.ledger.consensus import slow_leader

MINORITY = Setting(minority=True)
REPLACED = "slow_leaders_replaced"
ELECTED = "elections_won"


def slow_down_gradually(cluster: Cluster, names: list[str], part: str, delay_s: float) -> None:
    """Reach the delay in steps that are too small for an election timeout."""
    for step in range(1, 11):
        for name in names:
            cluster.slow_down(name, part, delay_s * step / 10)
        cluster.run(0.1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_the_other_nodes_serve_beside_a_sick_minority(seed: int) -> None:
    assert run(seed, MINORITY).counts["requests"]


@pytest.mark.release
@RECORDED
def test_the_seeds_notice_a_slow_leader_that_stays() -> None:
    with patch.object(slow_leader.SlowLeader, "tick", lambda *_: None):
        found = first_found(MINORITY, 20, range(100))
    assert {violation.rule for violation in found.world.violations} == {"G1f"}


def test_the_followers_replace_a_slow_leader_and_name_it() -> None:
    with Cluster() as cluster:
        slow, others = cluster.leader.name, cluster.followers
        cluster.slow_down(slow, UPLINK, 0.39)
        cluster.run(2.5)
        assert cluster.leader.name in others
        assert all(cluster.hosts[name].serves() for name in others)
        assert cluster.logged(f"the leader {slow} answers too slowly")
        assert cluster.count(REPLACED)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("part", "delay_s"), [(UPLINK, 0.33), (UPLINK, 0.6), (DOWNLINK, 0.4), (LINKS, 1.0), (CPU, 0.42)]
)
def test_one_election_ends_the_wait_for_a_slow_leader(part: str, delay_s: float) -> None:
    with Cluster() as cluster:
        slow = cluster.leader.name
        users = Users(cluster, cluster.followers)
        slow_down_gradually(cluster, [slow], part, delay_s)
        cluster.run(6)
        assert max(waited_s(each) for each in users.finish() if not each.retained) < 3
        assert cluster.leader.name != slow
        assert cluster.count(ELECTED) == 2


@pytest.mark.slow
def test_a_backlog_of_stored_events_does_not_keep_a_slow_leader() -> None:
    with Cluster() as cluster:
        publishers = [cluster.client(node=name, reconnects=False) for name in cluster.followers * 20]
        for publisher in publishers:
            publisher.connect()
        cluster.run(0.5)
        cluster.slow_down(cluster.leader.name, DOWNLINK, 0.5)
        for publisher in publishers:
            publisher.publish(publisher.name, acknowledge=True, filler="x" * 50_000, retain=True)
        cluster.run(6)
        assert all(publisher.session for publisher in publishers)


@pytest.mark.slow
def test_distant_followers_replace_a_slow_leader() -> None:
    with Cluster(timeout_s=2) as cluster:
        slow, others = cluster.leader.name, cluster.followers
        users = Users(cluster, others)
        slow_down_gradually(cluster, cluster.names, LINKS, 0.125)
        slow_down_gradually(cluster, [slow], UPLINK, 1.1)
        cluster.run(10)
        users.finish()
        assert cluster.count(REPLACED)
        assert cluster.leader.name in others


@pytest.mark.slow
def test_an_idle_cluster_replaces_a_leader_whose_leases_have_gaps() -> None:
    with Cluster() as cluster:
        slow = cluster.leader.name
        cluster.run(12)
        slow_down_gradually(cluster, [slow], LINKS, 0.32)
        cluster.run(3)
        assert cluster.leader.name != slow


@pytest.mark.slow
def test_five_voters_replace_a_successor_that_is_slow_too() -> None:
    with Cluster(voters=5) as cluster:
        slow = []
        for _ in range(2):
            slow.append(cluster.leader.name)
            slow_down_gradually(cluster, slow[-1:], UPLINK, 0.35)
            cluster.run(2)
        assert cluster.leader.name not in slow
        assert (cluster.count(ELECTED), cluster.count("fences")) == (3, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("part", "delay_s"), [(LINKS, 0.125), (LINKS, 0.17), (CPU, 0.25)])
def test_the_leader_stays_if_all_nodes_are_equally_slow(part: str, delay_s: float) -> None:
    with Cluster() as cluster:
        cluster.jitter = 0.3
        slow_down_gradually(cluster, cluster.names, part, delay_s)
        cluster.run(15)
        assert cluster.count("leases_lost")
        assert cluster.count(REPLACED) == 0


def test_a_follower_whose_own_link_to_the_leader_is_slow_gets_no_agreement() -> None:
    with Cluster() as cluster:
        follower = cluster.followers[0]
        cluster.network.path(follower, cluster.leader.name).delay_s = (0.8, 0.8)
        cluster.run(3)
        assert not cluster.hosts[follower].serves()
        assert cluster.count(ELECTED) == 1


def test_the_leader_stays_after_a_short_delay() -> None:
    with Cluster() as cluster:
        leader = cluster.leader.name
        cluster.slow_down(leader, DOWNLINK, 0.6)
        cluster.run(0.8)
        assert not any(host.serves() for host in cluster.running)
        cluster.slow_down(leader, DOWNLINK, 0)
        cluster.run(2)
        assert cluster.count(ELECTED) == 1


def slow_down_each_leader(cluster: Cluster, delay_s: float, seconds: int) -> None:
    for _ in range(seconds):
        for host in cluster.running:
            cluster.slow_down(host.name, DOWNLINK, delay_s if cluster.watch.leads(host) else 0)
        cluster.run(1)


@pytest.mark.slow
@pytest.mark.parametrize("then", ["no lease arrives", "time passes"])
def test_a_load_that_slows_each_leader_does_not_move_the_leadership_in_a_circle(then: str) -> None:
    with Cluster() as cluster, patch.object(slow_leader, "RESTRAINT_S", 20):
        slow_down_each_leader(cluster, 0.32, 15)
        assert cluster.count(ELECTED) == 3
        if then == "no lease arrives":
            slow_down_each_leader(cluster, 0.6, 3)
        else:
            slow_down_each_leader(cluster, 0.32, 10)
        assert cluster.count(ELECTED) > 3
        assert cluster.count("fences") == 0
