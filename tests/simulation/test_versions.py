"""Nodes of two releases in one cluster, and nodes that detect a violated invariant."""

from __future__ import annotations

from typing import Any

import pytest

from tests.simulation import world as world_module
from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.world import REALM, Host, World
from wampha.ledger import member as member_module
from wampha.ledger import older_voters
from wampha.ledger.founding.bootstrap import LONG_WAIT_S
from wampha.state import commands
from wampha.state.commands import AddRegistration, Outcome

EITHER = ("w0", "v2")


@pytest.fixture
def old(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Pretend that registrations need command version 2. Return the set of hosts that read only version 1."""
    names: set[str] = set()
    machine: Any = world_module.WatchedMachine

    class Release(machine):  # type: ignore[misc]
        def __init__(self, host: Host) -> None:
            super().__init__(host)
            self.reads = 1 if host.name in names else 2

    monkeypatch.setattr(world_module, "WatchedMachine", Release)
    monkeypatch.setattr(member_module, "_READS_MIN", 1)
    monkeypatch.setattr(commands, "VERSION", 2)
    monkeypatch.setattr(commands, "SINCE", {AddRegistration: 2})
    return names


def register(world: World, host: Host) -> Outcome:
    """Propose a throwaway registration, and return its outcome."""
    outcomes: list[Outcome] = []
    host.rows._number += 1
    command = AddRegistration(host.ledger.incarnation, host.rows._number, REALM, "exact", "a.procedure", "single", 7)
    host.ledger.propose(command, outcomes.append)
    assert world.run(2.0, lambda: bool(outcomes))
    return outcomes[0]


def well(world: World, hosts: list[Host]) -> None:
    for host in hosts:
        assert acknowledge(world, host, f"of.{host.name}.{world.clock.time}") < 1.0
    assert sum(host.counters["ledger_failures"] for host in world.alive) == 0


@pytest.mark.fault(23)
@pytest.mark.parametrize("name", EITHER)
def test_a_command_is_refused_while_any_member_cannot_read_it(old: set[str], name: str) -> None:
    old.add(name)
    world = a_cluster(observers=1)
    assert register(world, world.leader) is Outcome.REFUSED
    assert {data[0] for data in world.commands()} == {1}
    assert not world.leader.ledger.tables.registrations
    world.kill(name)
    old.clear()
    world.start(name)
    world.run(8.0)
    assert register(world, world.leader) is Outcome.OK
    world.run(0.5)
    world.check_equal_tables()


@pytest.mark.parametrize("end", ["upgraded", "lost", "locked out"])
def test_an_older_voter_counts_while_it_restarts(old: set[str], end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(older_voters, "RETURN_S", 20.0)
    old.update(EITHER)
    world = a_cluster(observers=1)
    for name in EITHER:
        world.kill(name)
    world.run(10.0)
    tables = world.leader.ledger.tables
    assert (tables.readable_by_members(), tables.readable(), tables.older_voters) == (2, 1, {"v2": 1})
    if end == "upgraded":
        old.clear()
        world.start("v2")
    elif end == "lost":
        world.run(20.0)
    else:
        assert register(world, world.leader) is Outcome.OK  # as from a node that never saw the voter
    world.run(3.0)
    assert (tables.readable(), tables.older_voters) == (2, {})
    world.check_equal_tables()


@pytest.mark.slow
def test_rule_217_no_node_serves_beside_an_outdated_member(old: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader of a release in between can admit that member, although this release refuses its links."""
    monkeypatch.setattr(member_module, "_READS_MIN", 2)
    world = a_cluster()
    voters = list(world.alive)
    old.add("w0")
    world.start("w0")
    assert world.run(2.0, lambda: not any(host.ledger.serving() for host in voters))
    assert not world.run(8.0, lambda: any(host.ledger.serving() for host in voters))
    assert all("a release that is too old runs on w0" in host.ledger.status()["founding"] for host in voters)
    world.kill("w0")
    world.until_serving(host.name for host in voters)
    well(world, voters)


@pytest.mark.fault(38)
def test_a_command_proposed_before_an_older_node_joined_is_refused_everywhere(old: set[str]) -> None:
    world = a_cluster()
    old.add("w0")
    late = world.start("w0")
    world.until_serving()
    data = commands.encode(
        AddRegistration(world.leader.ledger.incarnation, 9, REALM, "exact", "a.procedure", "single", 7)
    )
    world.leader.engine.propose(data, lambda result, code: None)
    world.leader.ledger._schedule_processing()  # as `RaftLedger.propose` does
    world.run(1.0)
    assert all(host.counters["apply_failures"] == 1 for host in world.alive)
    assert late.ledger.serving()
    world.check_equal_tables()


@pytest.mark.slow
@pytest.mark.fault(23)
@pytest.mark.logs_errors
@pytest.mark.parametrize("by", ["log", "snapshot"])
@pytest.mark.parametrize("name", EITHER)
def test_a_node_that_is_too_old_for_the_log_serves_nobody_and_disturbs_nobody(
    old: set[str], name: str, by: str
) -> None:
    options = {"log_entries_max": 20} if by == "snapshot" else {}
    world = a_cluster(observers=1, **options)
    world.kill(name)
    world.run(8.0)
    for _ in range(60 if options else 1):
        assert register(world, world.leader) is Outcome.OK
        world.run(0.01)
    old.add(name)
    late = world.start(name)
    world.run(10.0)
    assert late.counters["versions_refused"] == 1
    sentence = late.ledger.status()["refused"]
    assert sentence.startswith("wampha on this node is too old: ")
    assert sentence.endswith("this release reads 1.")
    assert True not in late.told
    assert len(late.fences) == 1
    assert late.counters["snapshots_refused"] == (by == "snapshot")
    assert all(incarnation.name != name for incarnation in world.leader.ledger.tables.up)
    before = len(world.commands())
    world.run(5.0)
    assert len(world.commands()) - before < 3
    well(world, [host for host in world.alive if host is not late])
    old.clear()
    world.kill(name)
    world.start(name)
    world.until_serving()
    world.run(2.0)
    world.check_equal_tables()


@pytest.mark.slow
@pytest.mark.logs_errors
def test_the_voters_await_no_election_with_one_that_has_left_as_too_old() -> None:
    world = a_cluster()
    world.kill("v1")
    world.start("v1")  # a regained vote makes each voter send its state on a new link (rule 48)
    world.run(10.0)
    world.hosts["v2"].ledger._cluster_identity.refuse("a command is unknown")
    world.run(3.0)
    world.kill("v1")
    restarted = world.start("v1")
    world.run(10.0)
    assert world.run(LONG_WAIT_S, restarted.ledger.serving), world.hosts["v0"].ledger.status()["founding"]


@pytest.mark.slow
@pytest.mark.logs_errors
@pytest.mark.parametrize("what", ["applied", "contradiction", "claim"])
@pytest.mark.parametrize("name", EITHER)
def test_a_node_that_detects_a_violated_invariant_resets_and_rejoins(what: str, name: str) -> None:
    world = a_cluster(observers=1)
    host = world.hosts[name]
    # The world rightly counts this as a violation, so filter it out.
    violated = world.invariants.violated
    world.invariants.violated = lambda sentence: None if "found itself" in sentence else violated(sentence)  # type: ignore[method-assign]
    incarnation, life, member = host.ledger.incarnation, host.ledger.life, host.member
    if what == "applied":
        host.ledger._invariants._applied = host.engine.applied + 1
    elif what == "contradiction":
        host.engine._follower._report_conflict("{peer} contradicts itself", peer="v1")
    else:
        member.safe = host.engine.applied + 100
    world.run(0.06)
    assert not host.ledger.serving()
    assert host.member is not member
    assert host.ledger.incarnation != incarnation
    assert host.ledger.life != life
    world.run(8.0)
    assert host.ledger.serving()
    assert host.counters["invariants_violated"] == len(host.fences) == 1
    well(world, world.alive)
    world.run(1.0)
    world.check_equal_tables()
