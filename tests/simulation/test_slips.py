"""No slip of an operator destroys stored data (protocol rules 73-79), and each broken rule is noticed."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from copy import deepcopy
from itertools import permutations
from typing import Final
from unittest.mock import patch

import pytest

from tests.simulation.disk_mutants import SLIP_MUTANTS
from tests.simulation.disk_scenes import GRACE_S, assert_waits, expect, lose, started, unused, write
from tests.simulation.disks import Disk
from tests.simulation.marks import WITH_TIMER, with_timer
from tests.simulation.power_failures import LONG_WAIT_S, short_waits, writes_on_disk
from tests.simulation.slips import Schedule, SlipWorld
from tests.simulation.voter_changes import FIVE, configure
from wampha.ledger.disk.storage import STALLED_S
from wampha.ledger.founding import data_reports
from wampha.ledger.frames import Go, Piece, Raft, decode
from wampha.state.commands import ForgetCookie, Identity, RememberCookie

JOE: Final = Identity("realm1", "joe", "ticket", b"proof")


@pytest.fixture(autouse=True)
def _short_waits() -> Iterator[None]:
    with short_waits():
        yield


def with_backup() -> tuple[SlipWorld, bytes]:
    """Return stopped voters that have the writes 1 and 2, and a backup that has only the first."""
    world = started()
    backup = world.disks["v0"].synced_content("journal")
    write(world)
    world.cut_power()
    return world, backup


# ---- scenes that notice a mutant


def a_foreign_volume_is_attached() -> None:
    world = started()
    world.cut_power()
    world.attach_foreign_disk("v0")
    world.start_all("v0", "v1")
    assert_waits(world, LONG_WAIT_S + 2, "the journals of v0 and v1 come from different clusters")
    expect(world, [1])
    assert unused(world) == ["v0"]


def a_voter_starts_standalone_while_the_others_go_on() -> None:
    world = started()
    world.cut_power("v2")
    world.run(1.0)
    world.run_standalone("v2", writes=False)
    write(world, clears=True)
    world.cut_power()
    world.start_all("v1", "v2")
    assert_waits(world, GRACE_S + 2, "the journals of v1 and v2")
    expect(world, [1, 2])


def two_voters_have_new_disks() -> None:
    world = started()
    world.cut_power()
    for name in ("v0", "v1"):
        world.attach(name, Disk())
        world.start(name)
    assert_waits(world, LONG_WAIT_S - 2, "s for v2 to start, because no running voter has stored data")
    expect(world, [1])


def two_journals_are_moved_away() -> None:
    world = started()
    world.cut_power()
    for name in ("v0", "v1"):
        world.attach(name, world.copy_of(name, "journal"))
        world.start(name)
    assert_waits(world, LONG_WAIT_S + 3, "because the journal of v0, v1 is gone")
    expect(world, [1])


def the_only_journal_loads_for_long() -> None:
    world = started()
    world.cut_power()
    for name in ("v0", "v1"):
        world.attach(name, Disk())
    world.disks["v2"].load_s = LONG_WAIT_S + 5
    world.start_all()
    assert_waits(world, LONG_WAIT_S + 3, "waiting for v2 to load the stored data")
    expect(world, [1])


def a_disk_hangs_while_its_journal_loads() -> None:
    world = started()
    world.cut_power()
    world.disks["v2"].load_s, world.disks["v2"].hanging = 1.0, True
    world.start_all()
    assert world.run(STALLED_S + 3, world.hosts["v0"].ledger.serving), "waits for a hanging disk"
    assert "the disk hangs" in world.reasons()


def two_old_directories_start_first() -> None:
    """The voter with the newest data misses two foundings."""
    world = started()
    old = {name: world.copy_of(name) for name in ("v0", "v1")}
    write(world)
    world.cut_power()
    for name, disk in old.items():
        world.attach(name, disk)
    for _ in range(2):
        world.start_all("v0", "v1")
        world.until_serving(["v0", "v1"])
        world.cut_power()
    for _ in range(2):
        expect(world, [1])
        assert unused(world) == ["v2"]
        world.cut_power()


def a_voter_misses_two_foundings() -> None:
    world = started()
    world.cut_power("v2")
    expect(world, [1])  # its new journal has a greater position than the others, but the same data
    for _ in range(2):
        world.cut_power()
        world.start_all("v0", "v1")
        world.until_serving(["v0", "v1"])
    expect(world, [1])
    assert not unused(world), "a routine copy is reported"


def a_backup_is_restored_next_to_intact_journals() -> None:
    world, backup = with_backup()
    world.restore("v2", backup)
    expect(world, [1])
    assert unused(world) == ["v0", "v1", "v2"]
    assert "restored" not in world.disks["v2"].synced_files, "the mark stays"


def the_voter_with_the_backup_starts_last() -> None:
    world, backup = with_backup()
    world.restore("v2", backup)
    world.start_all("v0", "v1")
    world.until_serving(["v0", "v1"])
    expect(world, [1])


def the_power_fails_when_only_the_founder_has_written_the_backup() -> None:
    world, backup = with_backup()
    world.restore("v2", backup)
    lose(world, Piece)
    world.start_all()
    world.run(2.0)
    assert world.disks["v2"].synced_content("journal").startswith(b"wampha journal 2")
    world.cut_power()
    lose(world)
    expect(world, [1])


def the_voter_with_the_backup_cannot_write() -> None:
    """It keeps the backup and its mark, while the cluster stores new data."""
    world, backup = with_backup()
    world.restore("v2", backup)
    world.break_disk("v2", full=True)
    world.start_all()
    world.until_serving()
    write(world)
    world.cut_power()
    assert "restored" in world.disks["v2"].synced_files
    world.break_disk("v2")
    expect(world, [1, 3])


def a_journal_from_before_a_logout_is_copied_back() -> None:
    world = started()
    for cookie in (b"stays", b"ends"):
        world.leader.ledger.propose(
            RememberCookie(world.leader.ledger.incarnation, cookie, JOE, 100, 100), lambda _: None
        )
    write(world)
    backup = world.copy_of("v0")
    world.leader.ledger.propose(ForgetCookie(world.leader.ledger.incarnation, b"ends", JOE, 100, 100), lambda _: None)
    write(world)
    world.cut_power()
    expect(world, [1, 2, 3])
    assert world.leader.ledger.tables.cookies.identity(b"stays") == JOE
    world.cut_power()
    for name in world.voters:
        world.attach(name, backup if name == "v0" else world.copy_of(name, "journal"))
    expect(world, [1, 2])
    assert world.leader.ledger.tables.cookies.identity(b"ends") is None, "the logout is undone"


def two_disks_were_full() -> None:
    world = started()
    for name in ("v0", "v1"):
        world.break_disk(name, full=True)
    write(world, clears=True)
    world.cut_power()
    for name in ("v0", "v1"):
        world.break_disk(name)
        world.start(name)
    assert_waits(world, GRACE_S + 3, "s for v2")
    expect(world, [1, 2])
    assert not any("journal.incomplete" in disk.synced_files for disk in world.disks.values())


def the_cluster_fails_while_a_restarted_voter_receives_its_snapshot() -> None:
    world = started()
    write(world, 70)  # more than the log holds
    late, *others = (host.name for host in (*world.followers, world.leader))
    world.cut_power(late)

    def passes(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        return not (isinstance(frame, Raft) and isinstance(frame.body, Piece) and frame.body.ends)

    world.network.filter = passes
    kept = world.start(late).ledger._cluster_identity.storage
    assert kept.has_events
    assert world.run(2.0, lambda: not kept.has_events), "holds two copies"
    world.cut_power(*others)
    lose(world)
    for name in others:
        world.attach(name, Disk())
    expect(world, list(range(1, 72)))


NOTICED: Final[dict[str, tuple[Callable[[], None], str]]] = {  # mutant -> the scene, and a part of its error
    "66-holds-both": (the_cluster_fails_while_a_restarted_voter_receives_its_snapshot, "holds two copies"),
    "66-not-reloaded": (the_cluster_fails_while_a_restarted_voter_receives_its_snapshot, "not ready"),
    "73-no-ancestors": (a_voter_misses_two_foundings, "a routine copy is reported"),
    "73-standalone-inherits": (a_voter_starts_standalone_while_the_others_go_on, "did not wait"),
    "74-by-position": (a_foreign_volume_is_attached, "did not wait"),
    "74-no-majority": (a_foreign_volume_is_attached, "not ready"),
    "75-no-data": (two_voters_have_new_disks, "did not wait"),
    "75-emptied": (two_journals_are_moved_away, "did not wait"),
    "75-silent": (the_only_journal_loads_for_long, "did not wait"),
    "75-stalled": (a_disk_hangs_while_its_journal_loads, "waits for a hanging disk"),
    "76-not-kept": (two_old_directories_start_first, "neither served nor named"),
    "76-by-position": (two_old_directories_start_first, "neither served nor named"),
    "76-any-position": (a_voter_misses_two_foundings, "a routine copy is reported"),
    "77-ignored": (a_backup_is_restored_next_to_intact_journals, "serves [1, 2]"),
    "77-mark-stays": (a_backup_is_restored_next_to_intact_journals, "the mark stays"),
    "77-joins": (the_voter_with_the_backup_starts_last, "not ready"),
    "77-ends-early": (the_power_fails_when_only_the_founder_has_written_the_backup, "serves [1, 2]"),
    "77-wins-twice": (the_voter_with_the_backup_cannot_write, "serves [1]"),
    "78-cookies": (a_journal_from_before_a_logout_is_copied_back, "the logout is undone"),
    "79-forgotten": (two_disks_were_full, "did not wait"),
}
TIMED = (two_voters_have_new_disks, two_journals_are_moved_away, two_disks_were_full)


@pytest.mark.slow
@pytest.mark.logs_errors
@pytest.mark.parametrize("scene", with_timer({scene: None for scene, _ in NOTICED.values()}, TIMED))
def test_the_rule_holds(scene: Callable[[], None]) -> None:
    scene()


@pytest.mark.release
@pytest.mark.logs_errors
@WITH_TIMER  # the wait for the last copy would hide some of these faults
@pytest.mark.parametrize("name", SLIP_MUTANTS)
def test_a_broken_rule_is_noticed(name: str) -> None:
    scene, error = NOTICED[name]
    with SLIP_MUTANTS[name](), pytest.raises(AssertionError, match=re.escape(error)):
        scene()


# ---- further scenes


def test_a_backup_that_is_restored_on_a_future_voter_gets_advice() -> None:
    world = SlipWorld()
    world.until_serving()
    write(world, 3)
    world.attach("v3", Disk())
    world.restore("v3", world.disks["v0"].synced_content("journal"))
    configure(world, "v3", FIVE)
    world.start("v3")
    world.run(3.0)
    assert "is no voter yet" in world.reasons()
    assert "restore the backup on one of v0, v1, v2 instead" in world.reasons()


@pytest.mark.slow
@pytest.mark.logs_errors
@pytest.mark.parametrize("seed", [0, 1, 2])
def test_the_rule_holds_in_a_random_schedule(seed: int) -> None:
    Schedule(seed).run(2)


def test_the_data_of_a_standalone_start_is_used_if_the_others_were_stopped() -> None:
    world = started()
    world.cut_power()
    world.run_standalone("v2", writes=True)
    expect(world, [1, 2])
    assert not unused(world)


def test_two_standalone_starts_at_the_same_moment_have_different_lineages() -> None:
    world = started()
    world.cut_power()
    for name in ("v0", "v1"):
        world.run_standalone(name, writes=True)
    expect(world, [1, 2])
    assert unused(world) == ["v1"]


@pytest.mark.slow
@WITH_TIMER  # by default, two empty voters never start alone
@pytest.mark.parametrize("order", list(permutations(["v0", "v1", "v2"], 2)))
def test_a_restore_wins_over_empty_disks_if_any_two_start_long_before_the_third(order: tuple[str, str]) -> None:
    world, backup = with_backup()
    for name in world.voters:
        world.attach(name, Disk())
    world.restore("v2", backup)
    world.start_all(*order)
    with patch.object(data_reports, "GIVE_WAY_S", 0):
        world.until_serving(order, LONG_WAIT_S + 3)
        expect(world, [1])
    assert not unused(world)


@pytest.mark.slow
def test_a_cluster_that_was_not_stopped_for_a_restore_goes_on_and_says_what_to_do() -> None:
    world = started()
    backup = world.disks["v0"].synced_content("journal")
    write(world)
    world.cut_power("v2")
    world.restore("v2", backup)
    world.start("v2")
    assert not world.run(GRACE_S + 2, world.hosts["v2"].ledger.serving)
    assert [problem.kind for problem in world.problems("v0")] == ["restore_pending"]
    assert "To use the backup, stop all voters" in world.hosts["v2"].ledger.status()["founding"]
    write(world)
    world.cut_power()
    expect(world, [1])


@pytest.mark.parametrize("late", [False, True])
def test_the_later_of_two_restores_wins(late: bool) -> None:
    world, backup = with_backup()
    world.restore("v0", world.disks["v0"].synced_content("journal"))
    world.restore("v2", backup)
    if late:
        world.start_all("v1", "v2")
        world.until_serving(["v1", "v2"])
    expect(world, [1])
    assert writes_on_disk(world.disks["v0"].synced_content("journal.unused-0")) == [1, 2]
    assert not any("restored" in disk.synced_files for disk in world.disks.values())


@pytest.mark.slow
def test_a_restore_survives_the_death_of_its_founder_before_go() -> None:
    world, backup = with_backup()
    world.restore("v2", backup)
    lose(world, Go)
    world.start_all()
    assert world.run(3.0, lambda: world.hosts["v2"].remembers)
    world.cut_power("v2")
    lose(world)
    world.until_serving(["v0", "v1"], 3 * GRACE_S)
    write(world)
    expect(world, [1, 3])


def test_a_voter_stores_only_when_its_journal_is_written_and_reports_the_position_on_its_disk() -> None:
    world = started()
    world.cut_power("v2")
    write(world)
    ledger = world.start("v2").ledger
    loaded = ledger.status()["storage"]["position"]
    assert world.run(3.0, lambda: not ledger.recovering)
    world.break_disk("v2", hanging=True)
    world.run(1.0)
    assert (ledger.storing, ledger.status()["storage"]["position"]) == (False, loaded)
    assert world.run(2.0, lambda: ledger.storing), "a failing disk stops no voter"


def test_voters_without_a_data_dir_are_reported() -> None:
    world = started()
    world.cut_power("v1")
    with patch.object(world, "open_journal", return_value=None):
        world.start("v1")
    world.run(3.0)
    missing, unprotected = world.problems("v0")
    assert missing.message.startswith("there is no data directory on v1")
    assert unprotected.kind == "last_copy_unprotected"
    world.cut_power("v1")
    expect(world, [1])
    assert not world.problems("v0")


@pytest.mark.slow
def test_unrelated_standalone_journals_wait_for_the_operator() -> None:
    world = SlipWorld()
    world.cut_power()
    for name in world.voters:
        world.attach(name, Disk())
    for name in ("v0", "v1", "v1"):
        world.run(1.0)
        world.run_standalone(name, writes=True)
    world.attach("v2", deepcopy(world.disks["v1"]))
    world.start_all()
    assert_waits(world, LONG_WAIT_S + 2, "the journals of v0, v1 and v2 come from")
    for name in ("v1", "v2"):
        world.cut_power(name)
        world.attach(name, Disk())
        world.start(name)
        world.run(1.0)
    expect(world, [1])


@pytest.mark.slow
@pytest.mark.parametrize(("writes", "rewrites"), [([1], False), ([1, 2], False), ([1, 2], True)])
def test_a_standalone_node_grows_with_a_clone_of_its_machine(writes: list[int], rewrites: bool) -> None:
    world = SlipWorld()
    world.cut_power()
    for name in world.voters:
        world.attach(name, Disk())
    world.run(1.0)
    world.run_standalone("v1", writes=True)
    world.attach("v0", deepcopy(world.disks["v1"]))
    world.run(1.0)
    world.run_standalone("v1", writes=len(writes) > 1, rewrites=rewrites)
    world.start_all("v0", "v1")
    assert world.run(GRACE_S + 3, world.hosts["v0"].ledger.serving), world.reasons()
    expect(world, writes)
