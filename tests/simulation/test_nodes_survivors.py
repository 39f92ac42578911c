"""A voter that keeps running knows when the others need not wait, or may trust its copy (protocol rules 415-417)."""

from __future__ import annotations

import pytest

from tests.simulation.disks import Disk
from tests.simulation.durability.cluster import SYNCED, Cluster
from tests.simulation.marks import slow


def take_down(cluster: Cluster, *names: str) -> None:
    """Crash these voters, and wait until the others serve without them."""
    for name in names:
        cluster.crash(name)
    cluster.run(4)


def assert_waits(cluster: Cluster, name: str, reason: str) -> None:
    cluster.run(15)
    assert not cluster.hosts[name].serves()
    assert reason in cluster.hosts[name].node.lifecycle.waits_for()


# ---- with disks


@pytest.mark.parametrize(("voters", "down"), [(3, 1), slow(5, 2), slow(5, 1)])
@pytest.mark.parametrize(("leads", "power"), [(True, True), slow(False, False)])
def test_a_majority_with_intact_journals_serves_soon(voters: int, down: int, leads: bool, power: bool) -> None:
    with Cluster(voters=voters, storage=SYNCED) as cluster:
        take_down(cluster, *cluster.voters[:down])
        running = sorted(cluster.voters[down:], key=lambda name: name == cluster.leader.name, reverse=leads)
        restarted = running[: voters // 2 + 1 - down]
        assert cluster.put(running[0], 1) and cluster.put(running[0], 2) and cluster.clear(running[0], 1)
        for name in restarted:
            cluster.crash(name, power=power)
        cluster.run(1)
        for name in restarted:
            cluster.start(name)
        cluster.until_ready(running, 8)
        cluster.serve()
        cluster.until_ready(cluster.voters)
        assert cluster.read("v0") == ({1, 2}, {2})
        assert not any(map(cluster.problems, cluster.voters))


@pytest.mark.slow
def test_a_survivors_memory_repairs_a_shortened_journal() -> None:
    with Cluster(storage=SYNCED) as cluster:
        take_down(cluster, "v2")
        old_disk = cluster.copy_disk("v0")
        assert cluster.put("v0", 1)
        cluster.crash("v0")
        cluster.disks["v0"] = old_disk
        cluster.start("v0")
        cluster.until_ready(["v0", "v1"], 9)
        assert cluster.read("v0") == ({1}, {1})


@pytest.mark.parametrize("voters", [3, slow(5)])
def test_a_lagging_survivor_and_a_shortened_journal_wait_for_the_good_one(voters: int) -> None:
    with Cluster(voters=voters, storage=SYNCED) as cluster:
        shortened, *good = cluster.voters[voters // 2 :]
        old_disk = cluster.copy_disk(shortened)
        cluster.split(cluster.voters[: voters // 2])
        cluster.run(7)
        assert cluster.put(shortened, 1)
        take_down(cluster, shortened, *good)
        cluster.disks[shortened] = old_disk
        cluster.split([])
        cluster.start(shortened)
        assert_waits(cluster, "v0", f"this node has not served without {good[0]}")
        assert f"{shortened} cannot vote after a restart" in cluster.hosts[shortened].node.lifecycle.waits_for()
        cluster.serve()
        assert cluster.read("v0") == ({1}, {1})


def test_a_survivor_waits_if_a_journal_shows_that_the_absent_voter_has_returned() -> None:
    with Cluster(storage=SYNCED) as cluster:
        cluster.split(["v2"])
        cluster.run(8)
        cluster.split(["v0"])
        cluster.until_ready(["v1", "v2"])
        assert all(cluster.put("v1", key) for key in range(3))
        assert cluster.clear("v1", 0)
        cluster.crash("v1", power=True)
        cluster.split(["v2"])
        cluster.start("v1")
        assert_waits(cluster, "v0", "the journal of v1 has changes that this node has missed")
        cluster.split([])
        cluster.until_ready(cluster.voters)
        assert cluster.read("v0") == ({0, 1, 2}, {1, 2})


@pytest.mark.slow
def test_a_journal_shows_the_first_change_after_a_voters_return_at_once() -> None:
    with Cluster(storage=SYNCED) as cluster:
        assert all(cluster.put("v1", key) for key in range(9))
        assert all(cluster.clear("v1", key) for key in range(1, 9))  # these use up the early syncs of rule 256
        cluster.split(["v2"])
        cluster.run(8)
        cluster.split(["v0"])
        cluster.run(8)
        cluster.until_ready(["v1", "v2"])
        assert cluster.clear("v1", 0)
        cluster.run(0.1)
        cluster.crash("v1", power=True)
        cluster.split(["v2"])
        cluster.start("v1")
        cluster.run(20)
        cluster.split([])
        cluster.until_ready(cluster.voters)
        assert cluster.read("v0") == (set(range(9)), set())


@pytest.mark.parametrize("name", [slow("v0"), slow("v1"), "v2"], ids=["survivor", "restarted", "missing"])
def test_the_voters_wait_if_one_does_not_acknowledge_on_disk(name: str) -> None:
    with Cluster(storage=SYNCED) as cluster:
        cluster.unsynced.add(name)
        host = cluster.hosts[name]
        host.process.enter(host.node.reload)
        cluster.run(2)
        assert cluster.put(name, 1)
        take_down(cluster, "v2")
        cluster.restart("v1")
        assert_waits(cluster, "v0", f"because {name} did not report")


def test_a_survivor_keeps_its_vote_beside_a_new_disk() -> None:
    with Cluster(storage=SYNCED) as cluster:
        take_down(cluster, "v2")
        take_down(cluster, "v1")
        cluster.disks["v1"] = Disk()
        cluster.start("v1")
        assert_waits(cluster, "v0", "the disk of a running voter is new")
        assert not cluster.hosts["v0"].node.ledger.recovering


# ---- without disks


@pytest.mark.parametrize(
    ("voters", "stopped", "starts"),
    [(3, "v1", "v1 v2"), slow(3, "v1", "v2 v1"), slow(3, "v2", "v1 v2"), slow(5, "v1 v2", "v3 v1 v2")],
)
def test_a_survivor_keeps_its_copy_after_clean_stops(voters: int, stopped: str, starts: str) -> None:
    with Cluster(voters=voters) as cluster:
        for key, name in enumerate(sorted(starts.split())):
            assert cluster.put("v0", key)
            if name in stopped:
                cluster.shut_down(name)
            else:
                take_down(cluster, name)
        for name in starts.split():
            cluster.run(8)
            cluster.start(name)
        cluster.until_ready(cluster.voters)
        keys = set(range(voters // 2 + 1))
        assert cluster.read("v1") == (keys, keys)
        assert not any(map(cluster.problems, cluster.voters))


@pytest.mark.slow
def test_the_advice_keeps_the_data_after_crashes() -> None:
    with Cluster() as cluster:
        take_down(cluster, "v2")
        assert cluster.put("v0", 1)
        cluster.restart("v1", after_s=10)
        assert_waits(cluster, "v1", "start no stopped voter until then")
        cluster.until_ready(["v0", "v1"], 60)
        cluster.serve()
        assert cluster.read("v2") == ({1}, {1})


def delete_without_v0_and_restart(cluster: Cluster) -> None:
    cluster.split(["v0"])
    cluster.run(7)
    cluster.until_ready(["v1"])
    assert cluster.clear("v1", 1)
    cluster.restart(*cluster.voters[1:])
    cluster.split([])
    cluster.until_ready(cluster.voters)


@pytest.mark.slow
def test_one_clean_stop_among_five_voters_proves_nothing() -> None:
    with Cluster(voters=5) as cluster:
        assert cluster.put("v0", 1)
        cluster.shut_down("v4")
        cluster.run(2)
        delete_without_v0_and_restart(cluster)
        assert cluster.read("v0") == (set(), set())


@pytest.mark.slow
def test_a_clean_stop_proves_nothing_after_the_voters_return() -> None:
    with Cluster() as cluster:
        assert cluster.put("v0", 1)
        cluster.shut_down("v2")
        cluster.start("v2")
        cluster.until_ready(cluster.voters)
        cluster.split(["v2"])
        cluster.run(8)
        delete_without_v0_and_restart(cluster)
        assert cluster.read("v0") == (set(), set())


def test_a_clean_stop_proves_nothing_once_the_survivor_has_seen_another_cluster() -> None:
    with Cluster() as cluster:
        assert cluster.put("v0", 1)
        cluster.shut_down("v2")
        cluster.run(2)
        cluster.split(["v0"])
        cluster.restart("v1", "v2")
        cluster.until_ready(["v1", "v2"])
        cluster.split([])
        ledger = cluster.hosts["v0"].node.ledger
        assert cluster.run(20, lambda: ledger.recovering)
        # Rule 417 counts only the reports that arrive after the survivor has left its cluster.
        assert cluster.run(2, lambda: bool(ledger._bootstrap._reports.linked))
        delete_without_v0_and_restart(cluster)
        assert cluster.read("v0") == (set(), set())


@pytest.mark.slow
def test_a_clean_stop_proves_nothing_once_the_others_could_have_continued_with_the_data() -> None:
    with Cluster() as cluster:
        assert cluster.put("v0", 1)
        cluster.shut_down("v2")
        cluster.run(2)
        cluster.split(["v0"])
        cluster.start("v2")
        cluster.until_ready(["v1", "v2"], 80)
        assert cluster.read("v1") == ({1}, {1})
        delete_without_v0_and_restart(cluster)
        assert cluster.read("v0") == (set(), set())
