"""The voters change in a running cluster (protocol rules 90-97). Each rule has a wrong variant that a run notices."""

from __future__ import annotations

import msgspec
import pytest

from tests.simulation import voter_changes
from tests.simulation.disks import Disk
from tests.simulation.power_failures import DiskWorld
from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.voter_changes import CHANGE_S, FIVE, REPLACED, THREE, change, configure, in_effect
from tests.simulation.world import Host, SimulatedVoterStore, World
from tests.unit.ledger.harness import Bench
from wampha.ledger.consensus import voter_change
from wampha.ledger.consensus.engine import Engine
from wampha.ledger.consensus.voter_change import VoterChange
from wampha.ledger.founding import bootstrap
from wampha.ledger.founding.cluster_identity import ClusterIdentity
from wampha.ledger.frames import Append, Listed, Raft, Vote, decode, encode
from wampha.ledger.member import RaftMember
from wampha.ledger.roster import Roster

OTHER_FIVE = (*THREE, "a0", "a1")


def problems(world: World) -> list[str]:
    return [problem.message for host in world.alive for problem in host.counters.problems.current()]


def complete(world: World, voters: tuple[str, ...]) -> None:
    assert world.run(CHANGE_S, lambda: in_effect(world, voters)), problems(world)
    world.run(0.5)
    assert problems(world) == []


@pytest.mark.slow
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
    assert "; no voter has that list, so correct it, or stop v3, v4." in message


def test_a_removed_voter_that_returns_with_its_old_list_is_told_to_correct_it():
    world = a_cluster()
    world.kill("v2")
    change(world, REPLACED)
    complete(world, REPLACED)
    configure(world, "v2", THREE)
    world.start("v2")
    world.until_serving()
    (message,) = problems(world)
    assert "on v2 lists v0, v1, v2; no voter has that list, so correct it, or stop v2." in message


def test_a_removed_voter_that_has_missed_two_changes_is_told_to_correct_its_list():
    world = a_cluster()
    for voters in (REPLACED, ("a0", "a1", "v0")):
        change(world, voters)
        complete(world, voters)
    configure(world, "v2", THREE)
    world.run(0.5)
    (message,) = problems(world)
    assert message.endswith("on v2 lists v0, v1, v2; correct that list, and reload")


def with_disks(**new: Disk) -> DiskWorld:
    """Return a serving cluster of three voters with journals. `new` has the disks of future voters."""
    world = DiskWorld(1)
    world.until_serving()
    world.disks.update(new)
    return world


@pytest.mark.parametrize("fault", ["full", "hanging"])
def test_rule_94_a_new_voter_without_a_working_disk_replaces_nobody(fault):
    world = with_disks(a0=Disk(**{fault: True}))
    change(world, REPLACED)
    world.run(CHANGE_S)
    assert in_effect(world, THREE)
    assert any("the change waits, because the new voter a0 cannot write /data/journal" in x for x in problems(world))
    setattr(world.disks["a0"], fault, False)
    assert world.run(2 * CHANGE_S, lambda: in_effect(world, REPLACED))
    assert world.disks["a0"].synced_content("journal")


def test_rule_94_the_old_voter_stays_if_the_new_disk_fails_halfway():
    world = with_disks(a0=Disk())
    change(world, REPLACED)
    assert world.run(CHANGE_S, lambda: len(world.leader.voter_list.voters) == 4)
    world.disks["a0"].full = True
    world.write(world.leader)
    world.run(CHANGE_S)
    assert in_effect(world, (*THREE, "a0"))
    change(world, THREE)
    assert world.run(CHANGE_S, lambda: in_effect(world, THREE))


def test_rule_94_a_full_disk_of_a_voter_that_stays_delays_no_change():
    world = with_disks(a0=Disk())
    change(world, REPLACED)
    complete(world, REPLACED)
    world.disks["a0"].full = True
    world.write(world.leader)
    assert world.run(2.0, lambda: bool(world.journal("a0").failure))
    world.kill("v1")
    world.disks["a1"] = Disk()
    change(world, ("a0", "a1", "v0"))
    assert world.run(CHANGE_S, lambda: in_effect(world, ("a0", "a1", "v0")))


@pytest.mark.parametrize("has_data", [True, False])
def test_rule_63_only_voters_with_confirmed_data_restart_without_a_refusing_voter(has_data, monkeypatch):
    world = with_disks()
    world.write(world.leader)
    world.run(3.0)
    for name in THREE:
        world.kill(name)
    if not has_data:
        world.disks["v1"] = Disk()
    monkeypatch.setattr(Host, "refusal_by", lambda _, peer: "is refused by v2" if peer == "v2" else None)
    monkeypatch.setattr(bootstrap, "LONG_WAIT_S", 6.0)
    hosts = [world.start(name) for name in ("v0", "v1")]
    assert world.run(10.0, lambda: all(host.ledger.serving() for host in hosts)) is has_data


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
    advice = "to change the voters, reload v0, v2 with that list too; otherwise correct the list on v1"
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


@pytest.mark.slow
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


@pytest.mark.slow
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


def split_at(world: World, size: int, *groups: list[str]) -> None:
    """Run until a leader puts a list of this size into effect. Partition the nodes before the list leaves it."""

    def split(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if isinstance(frame, Listed) and len(frame.voters.voters) == size and world.hosts[sender].leads:
            world.network.filter = None
            world.network.partition(*groups)
        return True

    world.network.filter = split
    assert world.run(CHANGE_S, lambda: world.network.filter is None)


def lead(world: World, name: str) -> None:
    """Pass the leadership on until this voter has it."""
    while world.leader.name != name:
        world.leader.member.leadership_transfer([name]).advance(world.leader.member.book, world.clock.time)
        world.leader.engine.hold_commands(False)
        world.run(0.2)


def test_rule_96_a_leader_with_the_new_voters_cannot_outvote_the_old_majority():
    world = a_cluster()
    lead(world, "v0")
    change(world, FIVE)
    split_at(world, 4, ["v0", "v3", "v4"], ["v1", "v2"])
    world.run(3.0)
    acknowledge(world, world.hosts["v1"], "old.majority")
    assert not world.hosts["v0"].ledger.serving()
    world.network.heal()
    complete(world, FIVE)


def test_rule_96_a_step_waits_until_the_remaining_voters_have_the_log():
    """Otherwise entries that only the leader and the removed voters have would be lost with the leader."""
    world = a_cluster(voters=5)
    lead(world, "v0")
    for name in FIVE:
        configure(world, name, THREE)
    assert world.run(0.5, lambda: world.leader.voter_list.term > 0)

    def keeps_entries_from_the_remaining(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if isinstance(frame, Raft) and isinstance(frame.body, Append) and frame.body.entries and receiver in THREE:
            empty = msgspec.structs.replace(frame.body, entries=(), commit=0)
            world.network.send(world.hosts[sender], receiver, encode(msgspec.structs.replace(frame, body=empty)))
            return False
        return True

    world.network.delays = (0.01, 0.02)
    world.network.filter = keeps_entries_from_the_remaining
    world.leader.add_route("on.three.of.five")
    world.run(4.0)
    assert len(world.hosts["v0"].voter_list.voters) == 4


@pytest.mark.slow
def test_rule_95_a_list_that_a_former_leader_left_behind_cannot_win_later():
    world = a_cluster()
    change(world, FIVE)
    assert world.run(CHANGE_S, lambda: len(world.leader.voter_list.voters) == 4)
    world.run(0.2)
    lead(world, "v3")
    split_at(world, 5, ["v3", "v4"], list(THREE))
    for name in THREE:
        configure(world, name, THREE)
    world.run(2.5, lambda: world.leader.name in THREE)
    loner = next(name for name in THREE if name != world.leader.name)
    split_at(world, 3, [loner], [name for name in THREE if name != loner])
    for name in ("v3", "v4"):
        world.network.reset(loner, name)
        world.network.cuts -= {(loner, name), (name, loner)}
    world.run(10.0)
    assert {host.name for host in world.alive if host.ledger.serving()} == set(THREE) - {loner}


def test_rule_92_a_leader_that_hears_a_newer_list_steps_down():
    world = a_cluster()
    leader, follower = world.leader, world.followers[0]
    newer = msgspec.structs.replace(leader.voter_list, term=leader.engine.term + 1)
    leader.ledger.received(follower.name, encode(Listed(newer, newer.voters, False)))
    assert not leader.leads


def test_rule_92_a_candidate_gives_up_its_votes_when_the_voters_change():
    voters = ["a", "b", "c", "d", "e"]
    bench = Bench(voters=voters)
    bench.engine.campaign(1)
    bench.engine.received("e", Vote(bench.engine.term), False)
    del voters[3:]
    bench.engine.on_voters_changed()
    bench.engine.received("b", Vote(bench.engine.term), False)
    assert not bench.engine.is_leader


def ignore(*_):
    """Do nothing."""


def without_a_new_version(change, voters, member, book, put=VoterChange._put_into_effect):
    if set(voters) != set(member._context.voters):
        put(change, voters, member, book)
    change._step = voter_change._Step(book, change._now(), member.engine.log_end[1])


def without_the_log(change, step, member):
    return change._now() - step.at >= voter_change.STEP_S and step.book.quorum_time(change._now()) > step.at


WRONG_VARIANTS = {
    "90-any-list": (
        voter_change,
        "share_majority",
        lambda *_: True,
        test_rule_90_a_list_without_a_common_majority_changes_nothing,
    ),
    "91-unreported": (Roster, "on_up", ignore, test_rule_97_a_dead_voter_is_replaced),
    "92-not-adopted": (
        Roster,
        "is_newer",
        lambda *_: False,
        test_rule_93_new_voters_and_a_restarted_one_form_no_second_cluster,
    ),
    "92-leader-stays": (RaftMember, "step_down", ignore, test_rule_92_a_leader_that_hears_a_newer_list_steps_down),
    "92-candidate-stays": (
        Engine,
        "step_down",
        ignore,
        test_rule_92_a_candidate_gives_up_its_votes_when_the_voters_change,
    ),
    "93-not-stored": (
        SimulatedVoterStore,
        "save",
        ignore,
        test_rule_93_new_voters_and_a_restarted_one_form_no_second_cluster,
    ),
    "94-not-ready": (ClusterIdentity, "is_prepared", True, test_rule_94_the_status_names_each_missing_step),
    "94-any-disk": (VoterChange, "_disk_fault", ignore, test_rule_94_the_old_voter_stays_if_the_new_disk_fails_halfway),
    "94-silent": (
        VoterChange,
        "_all_follow",
        lambda *_: True,
        test_rule_96_a_leader_with_the_new_voters_cannot_outvote_the_old_majority,
    ),
    "95-same-version": (
        VoterChange,
        "_put_into_effect",
        without_a_new_version,
        test_rule_95_a_list_that_a_former_leader_left_behind_cannot_win_later,
    ),
    "96-unconfirmed": (
        VoterChange,
        "_is_confirmed",
        lambda *_: True,
        test_rule_96_a_leader_with_the_new_voters_cannot_outvote_the_old_majority,
    ),
    "96-without-log": (
        VoterChange,
        "_is_confirmed",
        without_the_log,
        test_rule_96_a_step_waits_until_the_remaining_voters_have_the_log,
    ),
    "97-never-opened": (RaftMember, "_life_to_restore", ignore, test_rule_97_a_dead_voter_is_replaced),
}


@pytest.mark.release
@pytest.mark.parametrize("name", WRONG_VARIANTS)
def test_a_wrong_variant_is_noticed(name, monkeypatch):
    *replacement, run = WRONG_VARIANTS[name]
    monkeypatch.setattr(*replacement)
    with pytest.raises(AssertionError):
        run()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_random_faults_during_changes(seed):
    voter_changes.run(seed)
