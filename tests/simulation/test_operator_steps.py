"""The times and the operator's steps that docs/reference/storage.md gives for stored data."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.simulation.disk_scenes import GRACE_S, assert_waits, expect, restart, started, unused, write
from tests.simulation.disks import Disk
from tests.simulation.marks import WITH_TIMER
from tests.simulation.power_failures import LONG_WAIT_S, short_waits, writes_on_disk
from tests.simulation.slips import SlipWorld
from wampha.ledger.disk import journal
from wampha.ledger.founding import bootstrap, data_reports

WAITS_S = (bootstrap.LONG_WAIT_S, data_reports.GIVE_WAY_S, journal._CLOSE_S)  # before a test shortens them


@pytest.fixture(autouse=True)
def _short_waits() -> Iterator[None]:
    with short_waits():
        yield


def test_the_waits_are_those_of_the_guide() -> None:
    assert WAITS_S == (60, 600, 3)


def test_a_majority_serves_after_about_seven_seconds_and_a_replaced_voter_copies_the_data() -> None:
    world = started()
    assert 5 < restart(world, "v0", "v1", within_s=10) < 8
    world.attach("v2", Disk())
    expect(world, [1])
    assert writes_on_disk(world.disks["v2"].synced_content("journal")) == [1]


@WITH_TIMER
def test_a_majority_with_an_empty_disk_uses_its_own_data_after_the_long_wait() -> None:
    world = started()
    world.cut_power()
    world.attach("v0", Disk())
    assert restart(world, "v0", "v1", within_s=LONG_WAIT_S + GRACE_S) >= LONG_WAIT_S
    assert world.served() == [1]


@WITH_TIMER
def test_without_journals_and_voter_files_a_majority_starts_empty_after_the_long_wait() -> None:
    world = started()
    world.cut_power()
    for name in ("v0", "v1"):
        world.attach(name, world.copy_of(name, "journal", "voter.json"))
    assert restart(world, "v0", "v1", within_s=LONG_WAIT_S + GRACE_S) >= LONG_WAIT_S
    expect(world, [])
    assert unused(world) == ["v2"]


@pytest.mark.slow
def test_moving_the_wrong_journal_away_ends_the_wait() -> None:
    world = started()
    world.cut_power()
    world.attach_foreign_disk("v0")
    world.attach("v2", Disk())
    world.start_all()
    assert_waits(world, LONG_WAIT_S + 2, "move its journal away")
    world.cut_power("v0")
    world.attach("v0", world.copy_of("v0", "journal"))
    expect(world, [1], 2 * GRACE_S)


def test_each_start_of_the_cluster_replaces_the_former_journal() -> None:
    world = started()
    for writes in ([1], [1, 2]):
        restart(world)
        write(world)
        assert writes_on_disk(world.disks["v1"].synced_content("journal.former")) == writes
    assert not unused(world)


def journals(world: SlipWorld, name: str) -> list[str]:
    return [file for file in world.disks[name].files if file.partition(".")[0] == "journal"]


def test_deleting_all_journals_erases_everything() -> None:
    world = started()
    restart(world)
    world.cut_power()
    for name in world.voters:
        world.attach(name, world.copy_of(name, *journals(world, name)))
    expect(world, [])
    for name, disk in world.disks.items():
        assert not any(writes_on_disk(disk.synced_content(file)) for file in journals(world, name))
