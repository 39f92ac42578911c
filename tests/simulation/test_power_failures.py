"""Stored data survives a power failure of all voters (protocol rules 60-69), and each broken rule is noticed."""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterator
from typing import Final
from unittest.mock import patch

import pytest
from twisted.logger import capturedLogs

from tests.simulation.disk_mutants import MUTANTS
from tests.simulation.disk_scenes import GRACE_S, lose, restart, write
from tests.simulation.marks import WITH_TIMER, with_timer
from tests.simulation.power_failures import (
    LONG_WAIT_S,
    DiskWorld,
    Schedule,
    short_waits,
    writes_in,
    writes_on_disk,
)
from tests.simulation.world import World
from wampha.ledger.founding.pledges import Proposing
from wampha.ledger.frames import Append, Found, Go, Piece
from wampha.ledger.timing import Timing
from wampha.state import snapshot


@pytest.fixture(autouse=True)
def _short_waits() -> Iterator[None]:
    with short_waits():
        yield


def started(*, wall_clock: bool = True) -> DiskWorld:
    """Return a cluster of three voters with write 1, on topic 0, on all disks."""
    world = DiskWorld(wall_clock=wall_clock)
    world.until_serving()
    write(world)
    return world


def writes_of(world: DiskWorld, name: str) -> list[int]:
    return writes_in(world.hosts[name].ledger.tables)


def ahead_on_one_disk(*, wall_clock: bool) -> DiskWorld:
    """Return stopped voters, of which only v0 has 30 further writes. Nothing was promised about those."""
    world = started(wall_clock=wall_clock)
    for name in ("v1", "v2"):
        world.break_disk(name, hanging=True)
    write(world, 30)
    world.cut_power()
    return world


def others_found_and_write(world: DiskWorld) -> None:
    """Let v1 and v2 found a cluster without v0 and make one write, which must then survive the return of v0."""
    lose(world)
    restart(world, "v1", "v2")
    write(world)
    restart(world)
    assert writes_of(world, "v0") == [1, 32]


# ---- scenes that notice a mutant


def all_voters_restart_twice() -> None:
    world = started()
    for _ in range(2):
        assert restart(world) < GRACE_S
        write(world, 3)
    restart(world)
    assert writes_of(world, "v0") == [1, 2, 3, 4, 5, 6, 7]
    world.check_equal_tables()


def a_voter_with_old_data_returns() -> None:
    world = started()
    world.kill("v0")
    write(world, clears=True)
    restart(world, "v0", "v2")
    assert writes_of(world, "v0") == [1, 2]


def an_older_generation_has_a_longer_log() -> None:
    world = ahead_on_one_disk(wall_clock=True)
    others_found_and_write(world)
    assert len(writes_on_disk(world.disks["v0"].synced_content("journal.former"))) == 31


def only_the_founder_writes_the_initial_data() -> None:
    world = ahead_on_one_disk(wall_clock=False)
    lose(world, Piece)
    world.start_all()
    world.run(2.0)
    others_found_and_write(world)


def no_voter_hears_the_founder() -> None:
    world = ahead_on_one_disk(wall_clock=False)
    lose(world, Found)
    world.start_all()
    world.run(2.0)
    others_found_and_write(world)


def the_only_witness_of_a_generation_loses_its_disk() -> None:
    world = started()
    restart(world, "v0", "v1")
    world.cut_power()
    world.lose_disk("v1")
    assert restart(world, "v1", "v2", within_s=LONG_WAIT_S + 3) > LONG_WAIT_S


def the_power_fails_while_new_files_are_written() -> None:
    world = started()
    world.cut_power()
    world.start_all()
    for name in world.voters:  # each disk stops in the middle of its new file
        disk, journal = world.disks[name], world.journal(name)
        journal._writer._replace = lambda *_, disk=disk: setattr(disk, "hanging", True)  # type: ignore[method-assign]
        journal._writer._fill = lambda _: None  # type: ignore[method-assign]
    assert world.run(2.0, lambda: all(disk.hanging for disk in world.disks.values()))
    restart(world)


def a_restarted_voter_has_not_caught_up() -> None:
    world = started()
    late, behind = (host.name for host in world.followers)
    world.break_disk(behind, hanging=True)
    write(world)
    world.kill(late)
    lose(world, Append, Piece, to=late)
    world.start(late)
    world.run(1.5)
    lose(world)
    restart(world, late, behind)
    assert writes_of(world, behind) == [1, 2]


def a_disk_is_lost_and_the_other_copy_returns_late() -> None:
    world = started()
    world.kill("v2")
    write(world)
    world.cut_power()
    world.lose_disk("v0")
    world.start_all("v0", "v2")
    world.run(GRACE_S + 3)
    world.start("v1")
    world.until_serving()
    assert writes_of(world, "v0") == [1, 2]


def one_voter_is_gone_and_another_restarts() -> None:
    world = started()
    for name in ("v1", "v2"):
        world.break_disk(name, hanging=True)
    write(world)
    world.cut_power("v1", "v2")
    world.start("v1")
    assert world.run(GRACE_S, lambda: not world.hosts["v0"].ledger.serving())
    world.until_serving(["v0", "v1"], LONG_WAIT_S + GRACE_S + 5)
    assert writes_of(world, "v1") == [1, 2], "the survivor offers its tables"


def two_disks_fail_before_a_founding() -> None:
    world = started()
    world.cut_power()
    world.break_disk("v0", hanging=True)
    world.break_disk("v1", full=True)
    world.start_all()
    world.until_serving(seconds=GRACE_S)
    write(world)
    assert [[problem.kind for problem in world.journal(name).problems()] for name in world.voters] == [
        ["journal_unwritable"],
        ["journal_unwritable"],
        [],
    ]
    for name in ("v0", "v1"):
        assert writes_on_disk(world.disks[name].synced_content("journal")) == [1], "the old file remains"
        world.break_disk(name)
    assert world.run(12.0, lambda: not any(world.journal(name).failure for name in world.voters))
    restart(world, "v0", "v1")
    assert writes_of(world, "v0") == [1, 2]


NOTICED: Final[dict[str, tuple[Callable[[], None], str]]] = {  # mutant -> the scene, and a part of its error
    "60-sync": (all_voters_restart_twice, "not on a majority of the disks"),
    "61-index-alone": (an_older_generation_has_a_longer_log, "lacks the writes [32]"),
    "62-in-place": (the_power_fails_while_new_files_are_written, "lacks the writes [1]"),
    "62-without-vote": (a_restarted_voter_has_not_caught_up, "lacks the writes [2]"),
    "63-first-name": (a_voter_with_old_data_returns, "lacks the writes [2]"),
    "63-empty-disk": (a_disk_is_lost_and_the_other_copy_returns_late, "before one was lost"),
    "64-in-memory": (only_the_founder_writes_the_initial_data, "lacks the writes [32]"),
    "64-clock": (the_only_witness_of_a_generation_loses_its_disk, "generation 2 starts after generation 2"),
    "65-before-majority": (no_voter_hears_the_founder, "lacks the writes [32]"),
    "65-merged": (a_voter_with_old_data_returns, "retains {'topic.0': 1} instead of {}"),
    "66-journal-only": (one_voter_is_gone_and_another_restarts, "the survivor offers its tables"),
    "67-waits-forever": (one_voter_is_gone_and_another_restarts, "'serving': False"),
    "68-new-log": (all_voters_restart_twice, "not in log order"),
    "69-waits-for-disk": (two_disks_fail_before_a_founding, "'serving': False"),
}
TIMED = (the_only_witness_of_a_generation_loses_its_disk,)


@pytest.mark.slow
@pytest.mark.logs_errors
@pytest.mark.parametrize("scene", with_timer({scene: None for scene, _ in NOTICED.values()}, TIMED))
def test_the_promise_holds(scene: Callable[[], None]) -> None:
    scene()


@pytest.mark.release
@pytest.mark.logs_errors
@WITH_TIMER  # the wait for the last copy would hide some of these faults
@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_rule_is_noticed(name: str) -> None:
    scene, error = NOTICED[name]
    with MUTANTS[name](), pytest.raises(AssertionError, match=re.escape(error)):
        scene()


# ---- further scenes


@pytest.mark.slow
@pytest.mark.logs_errors
@pytest.mark.parametrize("seed", [0, 3])
def test_the_promise_holds_in_a_random_schedule(seed: int) -> None:
    assert Schedule(seed).run(40.0).promised


@pytest.mark.parametrize("unsent", [Found, Piece, Go])
def test_the_others_found_the_cluster_if_the_founder_dies(unsent: type) -> None:
    world = started()
    world.cut_power()
    lose(world, unsent)
    world.start_all()
    world.run(1.5)
    [founder] = [host.name for host in world.alive if isinstance(host.ledger._bootstrap._pledge, Proposing)]
    world.kill(founder)
    lose(world)
    world.until_serving([name for name in world.voters if name != founder], 3 * GRACE_S)


def test_voters_free_their_data_for_the_founders_and_load_it_again_if_it_dies() -> None:
    world = started()
    write(world, 20)
    before = writes_of(world, world.leader.name)
    world.cut_power()
    world.network.delays = (0.05, 0.05)
    with patch.object(snapshot, "_ROWS_MAX", 1):
        world.start_all()
        storages = {host.name: host.ledger._cluster_identity.storage for host in world.alive}
        assert world.run(3.0, lambda: sum(each.has_events for each in storages.values()) == 1)
        world.kill(next(name for name, each in storages.items() if each.has_events))
    others = [host.name for host in world.alive]
    world.until_serving(others, 3 * GRACE_S)
    assert [writes_of(world, name) for name in others] == [before, before]


def test_a_slow_transfer_outlasts_the_timeout_of_a_pledge() -> None:
    world = started()
    write(world, 60)
    world.network.delays = (0.1, 0.15)
    with patch.object(snapshot, "_ROWS_MAX", 1):
        assert restart(world, within_s=15.0) > Timing.of().pledge_s + 1
    assert not any(host.fences for host in world.alive)


def test_a_voter_that_returns_late_takes_the_data_and_warns_about_its_own() -> None:
    world = ahead_on_one_disk(wall_clock=True)
    restart(world, "v1", "v2")
    with capturedLogs() as logs:
        world.start("v0")
        world.run(3.0)
    assert any("may be newer" in line["log_format"] for line in logs)
    assert writes_on_disk(world.disks["v0"].synced_content("journal")) == [1]
    assert len(writes_on_disk(world.disks["v0"].synced_content("journal.former"))) == 31


@pytest.mark.logs_errors
def test_a_complete_journal_is_preferred_to_a_longer_damaged_one() -> None:
    world = started()
    middle = len(world.disks["v0"].files["journal"].data) + 30
    write(world, topic=1)
    world.kill("v2")
    write(world, topic=2)
    world.cut_power()
    world.disks["v0"].files["journal"].data[middle] ^= 1
    world.start_all("v0", "v2")
    assert not world.run(GRACE_S + 3, world.hosts["v0"].ledger.serving), "a damaged journal counts as a lost disk"
    assert world.hosts["v0"].ledger._bootstrap.voter_states(world.clock.time)["v0"].position < (
        world.hosts["v2"].ledger._bootstrap.voter_states(world.clock.time)["v2"].position
    )
    world.start("v1")
    world.until_serving()
    assert writes_of(world, "v0") == [1, 2, 3]
    assert "journal.damaged" in world.disks["v0"].files


def test_an_old_backup_counts_only_if_it_is_the_only_journal() -> None:
    world = started()
    backup = copy.deepcopy(world.disks["v0"].files["journal"])
    write(world)
    for others_keep_theirs, expected in ((True, [1, 2]), (False, [1])):
        world.cut_power()
        for name in () if others_keep_theirs else world.voters:
            world.lose_disk(name)
        for files in (world.disks["v0"].files, world.disks["v0"].synced_files):
            files["journal"] = backup
        with capturedLogs() as logs:
            restart(world)
        assert writes_of(world, "v1") == expected
        assert any("to restore a backup" in line["log_format"] for line in logs) is others_keep_theirs


def test_a_voter_without_a_data_dir_receives_the_initial_data() -> None:
    world = started()
    world.cut_power()
    with patch.object(world, "open_journal", return_value=None):
        world.start("v0")
    world.start_all()
    world.until_serving()
    assert writes_of(world, "v0") == [1]


def test_rule_67_a_cluster_without_disks_is_founded_again_too() -> None:
    world = World(0)
    world.until_serving()
    world.kill("v2")
    world.kill("v1")
    world.start("v1")
    world.run(GRACE_S)
    assert world.until_serving(["v0", "v1"], LONG_WAIT_S + 5) > LONG_WAIT_S - GRACE_S


def test_rule_67_a_follower_that_has_not_regained_its_vote_is_no_majority() -> None:
    world = World(0)
    world.until_serving()
    leader = world.leader.name
    restarted, gone = (host.name for host in world.followers)
    world.kill(restarted)
    world.run(0.5)
    world.start(restarted)
    world.until_serving([restarted])
    world.kill(gone)
    world.run(5)
    assert not any(host.ledger.serving() for host in world.alive)
    world.until_serving([leader, restarted], 4 * LONG_WAIT_S)


def test_rule_67_a_long_partition_ends_no_cluster() -> None:
    world = World(0)
    world.until_serving()
    cluster = world.leader.cluster
    world.network.partition(["v0"], ["v1"], ["v2"])
    world.run(LONG_WAIT_S + 3)
    world.network.heal()
    world.until_serving()
    assert world.leader.cluster == cluster
