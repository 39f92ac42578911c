"""No timer gives up acknowledged events: the voters wait for the last copy (protocol rules 550-555)."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.simulation.durability.cluster import TWIN
from tests.simulation.lost_disks.cluster import FragileCluster
from tests.simulation.marks import WITH_TIMER
from wampha.ledger.disk.rewrite_schedule import RETRY_S
from wampha.ledger.disk.voter_files import INCOMPLETE, VOTER_FILE

A, B, C = VOTERS = ("v0", "v1", "v2")
AWAITED, LOST = "last_copy_awaited", "data_may_be_lost"
LONGER_THAN_W_S = 70
pytestmark = pytest.mark.slow


class Site(FragileCluster):
    def __init__(self, voters: int = 3) -> None:
        self.stated: dict[str, bool] = {}  # machine -> the value of the setting in its file
        super().__init__(1, voters)

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        if name in self.stated:
            given["cluster"]["require_intact_majority"] = self.stated[name]
        return given

    def reload(self, name: str, *, is_on: bool) -> None:
        self.stated[name] = is_on
        host = self.hosts[name]
        host.process.enter(host.node.reload)
        self.run(1)

    def off(self, *names: str) -> None:
        for name in names:
            self.switch_off(name, power=True)

    def on(self, *names: str) -> None:
        for name in names:
            self.switch_on(name)

    def lose_disks(self, *names: str) -> None:
        self.off(*names)
        for name in names:
            self.wipe(name)

    def accept_loss(self, name: str, *voters: str) -> str | None:
        """Return the reason for a refusal, or None."""
        try:
            self.hosts[name].node.ledger.accept_loss(voters)
        except ValueError as error:
            return str(error)
        return None

    def reporting(self, kind: str) -> list[str]:
        return [name for name in self.names if self.is_alive(name) and kind in self.problems(name)]

    def assert_waits_for(self, missing: str, seconds: float = 10) -> None:
        self.run(seconds)
        waiting = self.reporting(AWAITED)
        assert len(waiting) == 2, [self.describe(name) for name in self.voters if self.is_alive(name)]
        for name in waiting:
            assert not self.hosts[name].serves()
            assert f"`wampha accept-loss {missing}`" in self.hosts[name].node.lifecycle.waits_for()

    def assert_keeps(self, *keys: int) -> None:
        self.on(*self.voters)
        self.until_ready(self.voters)
        assert self.read(B)[0] == set(keys)

    def record(self, name: str) -> dict[str, Any]:
        return json.loads(bytes(self.disks[name].files[VOTER_FILE].data))


@pytest.fixture
def site() -> Iterator[Site]:
    with Site() as site:
        assert site.put(A, 1)
        yield site


def store_without_c(site: Site) -> None:
    site.off(C)
    site.run(7)
    assert site.put(A, 2)


# ---- the wait


def test_one_lost_disk_loses_nothing_however_late_the_other_copy_is(site: Site) -> None:
    store_without_c(site)
    site.off(A)
    site.lose_disks(B)
    site.on(B, C)
    site.assert_waits_for(A, LONGER_THAN_W_S)
    site.assert_keeps(1, 2)
    assert not any(map(site.problems, VOTERS))


@WITH_TIMER
def test_without_the_setting_a_timer_ends_the_wait(site: Site) -> None:
    site.run(2)  # the first event was acknowledged by a majority, which need not include C's disk
    store_without_c(site)
    site.off(A)
    site.lose_disks(B)
    site.on(B, C)
    site.until_ready([B, C], LONGER_THAN_W_S)
    assert site.read(B)[0] == {1}
    assert not site.reporting(LOST)
    assert site.record(C).keys() == {"cluster", "node", "generation"}


def test_an_operator_gives_up_a_partitioned_voter_and_clears_the_report(site: Site) -> None:
    assert site.accept_loss(A) == "the cluster reports no loss"
    assert site.accept_loss(A, C) == "this node does not wait for a voter's data"
    site.split([A])
    site.lose_disks(B, C)
    site.on(B, C)
    site.assert_waits_for(A)
    for names in ((), (B,), (A, B), ("typo",)):
        assert f"waits for the data of {A}" in site.accept_loss(C, *names)
    assert site.accept_loss(C, A) is None
    site.until_ready([B, C], 5)
    assert not site.hosts[A].serves()
    site.split([])
    site.assert_keeps()
    assert "journal_unused" in site.problems(A)
    site.off(*VOTERS)
    site.assert_keeps()
    assert site.reporting(LOST) == [A, B, C], "the report outlasts a restart of all nodes"
    site.off(C)
    assert site.accept_loss(B) is None
    site.run(1)
    site.off(A, B)
    site.assert_keeps()
    assert not site.reporting(LOST), "so does its acceptance, although one voter has missed that"
    site.off(A)
    site.lose_disks(B)
    site.on(B)
    site.assert_waits_for(A, LONGER_THAN_W_S)


def test_a_voter_that_shows_itself_is_no_longer_given_up(site: Site) -> None:
    site.off(A)
    site.lose_disks(B, C)
    site.on(B, C)
    site.run(1)
    assert site.accept_loss(B, A) is None
    site.split([C])
    site.on(A)
    site.run(1)
    site.off(A)
    site.split([])
    site.assert_waits_for(A)


# ---- the report


def test_two_lost_disks_are_reported_on_every_node(site: Site) -> None:
    site.off(A)
    site.lose_disks(B, C)
    site.assert_keeps(1)
    assert site.reporting(LOST) == [A, B, C]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_two_full_disks_are_no_loss_but_two_damaged_ones_may_be(site: Site, is_damaged: bool) -> None:
    for name in (B, C):
        site.disks[name].full = not is_damaged
    site.put(A, 1)
    site.off(*VOTERS)
    for name in (B, C):
        if is_damaged:
            site.flip_bit(name)
        else:
            assert INCOMPLETE in site.disks[name].files
    site.assert_keeps(1)
    assert site.reporting(LOST) == ([A, B, C] if is_damaged else [])


def test_three_lost_journals_are_reported(site: Site) -> None:
    site.off(*VOTERS)
    for name in VOTERS:
        del site.disks[name].files["journal"]
    site.assert_keeps()
    assert site.reporting(LOST) == [A, B, C]


@pytest.mark.parametrize("is_partitioned", [False, True])
def test_a_survivor_reports_a_loss_unless_it_saw_the_others_end(site: Site, is_partitioned: bool) -> None:
    site.run(1)
    if is_partitioned:
        site.split([A])
        site.run(7)
        assert site.put(B, 2)
    for name in (B, C):
        site.switch_off(name)
        site.wipe(name)
    site.run(3)
    site.split([])
    site.assert_keeps(1)
    assert site.reporting(LOST) == ([A, B, C] if is_partitioned else [])


def test_the_status_names_the_voters_without_the_setting_until_a_reload(site: Site) -> None:
    site.reload(B, is_on=False)
    assert site.reporting("last_copy_unprotected") == [A, C]
    assert f"not in effect on {B};" in site.problems(A)["last_copy_unprotected"]
    site.reload(B, is_on=True)
    assert not any(map(site.problems, VOTERS))


# ---- superseded directories


@pytest.mark.parametrize("is_witness_cut_short", [False, True])
def test_a_replaced_disk_that_returns_confirms_nothing(site: Site, is_witness_cut_short: bool) -> None:
    site.lose_disks(B)
    site.on(B)
    assert site.run(10, lambda: not site.hosts[B].node.ledger.recovering)
    site.run(0 if is_witness_cut_short else 2)
    store_without_c(site)
    site.off(A, B)
    site.return_to_former_run(B)
    site.on(B, C)
    site.assert_waits_for(A)
    site.assert_keeps(1, 2)


def test_a_snapshot_from_an_earlier_run_confirms_nothing(site: Site) -> None:
    site.off(B)
    site.assert_keeps(1)
    site.run(1)
    store_without_c(site)
    site.off(A, B)
    site.return_to_former_run(B)
    site.on(B, C)
    site.assert_waits_for(A)


def test_a_replaced_machine_that_boots_in_a_partition_starts_no_second_cluster(site: Site) -> None:
    site.lose_disks(B)
    site.assert_keeps(1)
    site.off(A)
    site.split([A, TWIN])
    site.boot_former_machine(B)
    site.on(A)
    site.run(10)
    assert site.put(C, 2)
    assert site.reporting(AWAITED) == [A]


@pytest.mark.parametrize(("fault", "repair_s"), [("hanging", 3), ("read_only", 3 + RETRY_S)])
def test_a_new_disk_gets_no_vote_until_its_witnesses_have_stored_that(site: Site, fault: str, repair_s: float) -> None:
    site.lose_disks(B)
    setattr(site.disks[C], fault, True)
    site.on(B)
    site.run(8)
    assert site.hosts[B].node.ledger.recovering
    assert site.problems(B)["disks_awaited"].endswith(f"disks of {C}")
    site.mend_disk(C)
    site.until_ready([B], repair_s)


def test_a_full_disk_is_a_witness_because_its_journal_confirms_nothing(site: Site) -> None:
    site.lose_disks(B)
    site.disks[C].full = True
    site.on(B)
    site.until_ready([B], 8)
    assert site.put(A, 2)
    site.off(*VOTERS)
    site.return_to_former_run(B)
    site.on(B, C)
    site.assert_waits_for(A)


def test_a_founding_gives_a_new_disk_no_vote_without_witnesses_either(site: Site) -> None:
    site.off(*VOTERS)
    site.wipe(B)
    site.on(C)
    site.run(1)
    site.disks[C].hanging = True
    site.on(A, B)
    site.run(30)
    assert [name for name in VOTERS if site.hosts[name].node.ledger.recovering] == [B]
    assert site.problems(B)["disks_awaited"].endswith(f"disks of {C}")
    site.mend_disk(C)
    site.assert_keeps(1)


def test_two_disks_that_were_replaced_one_by_one_confirm_nothing_together(site: Site) -> None:
    for name in (B, C):
        site.lose_disks(name)
        site.assert_keeps(1)
    site.off(*VOTERS)
    for name in (B, C):
        site.return_to_former_run(name)
    site.on(B, C)
    site.assert_waits_for(A)


def test_a_voter_that_crashes_just_after_it_got_its_vote_stays_intact(site: Site) -> None:
    site.off(B)
    site.on(B)
    site.disks[B].hanging = True
    assert site.run(10, lambda: not site.hosts[B].node.ledger.recovering)
    site.run(1)
    site.off(*VOTERS)
    site.on(B, C)
    site.until_ready([B, C], 9)


def test_a_start_with_a_wrong_directory_supersedes_nothing_while_no_cluster_runs(site: Site) -> None:
    site.off(*VOTERS)
    site.wipe(B)
    site.on(B, C)
    site.assert_waits_for(A)
    site.off(B)
    site.return_to_former_run(B)
    site.on(B)
    site.until_ready([B, C], 9)


# ---- changing the voters


def test_a_change_of_the_voters_waits_for_most_disks_of_the_new_list() -> None:
    with Site(voters=5) as site:
        for name in (B, C):
            site.disks[name].hanging = True
        assert site.put(A, 1)
        site.begin_change(VOTERS)
        site.run(8)
        assert len(site.leader.node.ledger.voters) == 5
        assert f"until the disks of {B}, {C} have synced" in site.problems(site.leader.name)["voters_changing"]
        site.mend_disk(B)
        assert site.run(10, site.has_wanted_voters)
        site.run(1)
        assert site.record(A)["runs"].keys() == set(VOTERS)
        site.off(*site.members)
        site.on(B, C)
        site.until_ready([B, C], 9)
        assert site.read(B)[0] == {1}
