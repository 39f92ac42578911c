"""A change of the voters counts only the syncs that belong to the list in effect (protocol rule 555)."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import make_context
from wampha.ledger.consensus.voter_change import VoterChange
from wampha.ledger.frames import Listed, VoterList
from wampha.ledger.roster import Roster

WANTED = dict.fromkeys("abc", "host:1")
FIVE = VoterList(7, 1, 1, tuple(dict.fromkeys("abcde", "host:1").items()))
FOUR = VoterList(7, 1, 2, FIVE.voters[:4])


class Changing:
    """The voter a with the setting. It wants three voters, and its log ends at index 50."""

    def __init__(self) -> None:
        context = make_context(VirtualClock())
        self.live = context.live
        self.live.require_intact_majority = True
        self.roster = Roster(WANTED, Mock(), None)
        self.roster.use(FIVE)
        self.member = Mock(book=None, engine=Mock(log_end=(1, 50), applied=50))
        self.journal = Mock(tables=self.member.tables, failure=None, sync=Mock(return_value=True))
        storage = Mock(journal=self.journal)
        self.identity = Mock(roster=self.roster, member=self.member, storage=storage, is_prepared=True)
        self.change = VoterChange(context, self.identity)

    def reports_sync(self) -> bool | None:
        self.change.tick()
        return self.roster.own_report().synced


def test_each_new_list_needs_a_new_sync_of_all_entries_before_it() -> None:
    voter = Changing()
    assert voter.reports_sync() is True
    voter.member.engine.log_end = (1, 60)
    assert voter.reports_sync() is True, "later entries are acknowledged under this list"
    voter.roster.use(FOUR)
    assert voter.roster.own_report().synced is False
    assert voter.reports_sync() is False
    voter.member.engine.applied = 60
    assert voter.reports_sync() is True
    voter.journal.sync.assert_called_with(60)


@pytest.mark.parametrize(
    ("listed", "synced", "waits"), [(FOUR, True, False), (FIVE, True, True), (FOUR, False, True), (FIVE, None, False)]
)
def test_the_leader_waits_for_reports_on_the_list_in_effect(
    listed: VoterList, synced: bool | None, waits: bool
) -> None:
    voter = Changing()
    voter.roster.use(FOUR)
    voter.reports_sync()
    for name in "bcd":
        voter.roster.on_listed(name, Listed(listed, tuple(WANTED.items()), ready=True, synced=synced))
    voter.member.book = Mock()
    assert ("until the disks of b, c have synced" in voter.change.problem()) is waits


def test_an_absent_voter_of_the_next_list_counts_as_unsynced() -> None:
    voter = Changing()
    before = VoterList(7, 1, 2, tuple(dict.fromkeys("abcde", "host:1").items()))
    wanted = dict.fromkeys("abcfg", "host:1")
    voter.roster.use(before)
    voter.roster.want(wanted)
    voter.reports_sync()
    for name in "bcfg":
        voter.roster.on_listed(name, Listed(before, tuple(wanted.items()), ready=True, synced=name in "fg"))
    voter.member.book = Mock()
    assert "until the disks of b, c, d, e have synced" in voter.change.problem()


@pytest.mark.parametrize("cause", ["no change", "no setting", "no journal", "no cluster"])
def test_a_voter_syncs_only_during_a_change_and_with_the_setting(cause: str) -> None:
    voter = Changing()
    if cause == "no change":
        voter.roster.want(dict(FIVE.voters))
    voter.live.require_intact_majority = cause != "no setting"
    if cause == "no journal":
        voter.identity.storage.journal = None
    if cause == "no cluster":
        voter.identity.member = None
    assert voter.reports_sync() is None
    assert not voter.journal.sync.called


def test_a_journal_with_other_tables_is_not_synced() -> None:
    voter = Changing()
    voter.journal.tables = Mock()
    assert voter.reports_sync() is False


def test_a_voter_does_not_wait_for_entries_that_a_new_leader_has_cut() -> None:
    voter = Changing()
    voter.member.engine.applied = 40
    assert voter.reports_sync() is False
    voter.member.engine.log_end = (2, 40)
    assert voter.reports_sync() is True
