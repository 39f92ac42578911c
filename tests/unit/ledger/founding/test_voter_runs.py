"""The run numbers that the voter a announces, stores and reports (protocol rules 551, 552)."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from tests.simulation.clock import VirtualClock
from tests.unit.ledger.harness import VOTERS, make_context
from tests.unit.ledger.storing import Voter, soon
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.voter_files import VoterRecord
from wampha.ledger.founding.voter_reports import VoterReports
from wampha.ledger.founding.voter_runs import VoterRuns
from wampha.ledger.frames import State
from wampha.state.tables import Tables

LATE: Final = 1 << 50  # a number that is far ahead of the wall clock
PEER: Final = State(life=2, recovering=False, cluster=7, uptime=9.0, pledge=None, runs={})
MEMBER: Final = SimpleNamespace(tables=None)


class FakeJournal:
    """Stores `voter.json` at once."""

    def __init__(self, runs: dict[str, int]) -> None:
        self.voter = self.stored_voter = VoterRecord("blue", "a", runs=runs)
        self.writes = 0
        self.has_all_of = Mock(return_value=True)

    def change_voter(self, **changes: Any) -> None:
        self.voter = self.stored_voter = replace(self.voter, **changes)
        self.writes += 1


class Life:
    def __init__(self, stored: dict[str, int], *, intact: bool = True, voters: tuple[str, ...] = VOTERS) -> None:
        self.context = make_context(VirtualClock(), "a", voters)
        self.context.live.require_intact_majority = True
        self.journal = FakeJournal(stored)
        self.storage = SimpleNamespace(journal=self.journal, is_known=True, intact=intact)
        self.reports = VoterReports(self.context, Mock())
        self.runs = VoterRuns(self.context, self.storage, self.reports)

    def hear(self, voter: str, **runs: int) -> None:
        self.reports.record(voter, replace(PEER, runs=runs), 0)

    def announces(self) -> int:
        self.runs.announce()
        return self.runs.announced


# ---- announcing


@pytest.mark.parametrize(
    ("intact", "heard", "announces"),
    [(True, 4, False), (True, 5, False), (True, 6, True), (False, 5, True)],
    ids=["ahead", "current", "superseded", "damaged"],
)
def test_only_a_directory_that_is_not_current_needs_witnesses(intact: bool, heard: int, announces: bool) -> None:
    life = Life({"a": 5}, intact=intact)
    life.hear("b", a=heard)
    assert bool(life.announces()) is announces
    assert life.runs.awaited_witnesses() == (["b", "c"] if announces else [])


def test_a_current_directory_needs_no_link_to_a_witness() -> None:
    life = Life({"a": 5})
    assert (life.announces(), life.runs.awaited_witnesses()) == (0, [])


def test_an_announced_number_stays_until_a_voter_reports_a_higher_one() -> None:
    life = Life({}, intact=False)
    first = life.announces()
    assert first == life.context.clock.wall_ms()
    life.hear("b", a=first)
    assert (life.announces(), life.runs.awaited_witnesses()) == (first, ["c"])
    life.hear("c", a=LATE)
    assert (life.announces(), life.runs.awaited_witnesses()) == (LATE + 1, ["b", "c"])
    life.hear("b", a=LATE + 1)
    life.hear("c", a=LATE + 1)
    assert (life.announces(), life.runs.awaited_witnesses()) == (LATE + 1, [])


def test_a_voter_announces_nothing_until_it_has_read_its_journal() -> None:
    life = Life({"a": 5}, intact=False)
    life.storage.is_known = False
    assert life.announces() == 0


def test_a_reload_that_turns_the_setting_off_ends_the_wait_for_witnesses() -> None:
    life = Life({}, intact=False)
    assert life.announces()
    life.context.live.require_intact_majority = False
    assert (life.announces(), life.runs.awaited_witnesses()) == (0, [])
    life.runs.record(MEMBER)
    assert life.journal.writes == 0


def test_a_future_voter_needs_no_witnesses() -> None:
    life = Life({}, intact=False, voters=("b", "c", "d"))
    assert life.announces()
    assert life.runs.awaited_witnesses() == []


# ---- storing


def test_a_voter_numbers_its_run_once_its_journal_has_the_data() -> None:
    life = Life({"a": LATE})
    life.runs.record(None)
    life.journal.has_all_of.return_value = False
    life.runs.record(MEMBER)
    assert life.journal.writes == 0
    life.journal.has_all_of.return_value = True
    life.runs.record(MEMBER)
    life.hear("b", a=LATE + 1)
    life.runs.record(MEMBER)
    assert (life.runs.stored, life.journal.writes) == ({"a": LATE + 1}, 1)
    life.hear("b", a=LATE + 7)
    life.runs.record(MEMBER)
    assert life.runs.stored == {"a": LATE + 8}


def test_a_voters_number_exceeds_its_announcement_even_if_no_witness_is_linked() -> None:
    life = Life({})
    life.hear("b", a=LATE)
    announced = life.announces()
    life.reports.forget("b")
    life.runs.record(MEMBER)
    assert life.runs.stored["a"] > announced


def test_a_voter_keeps_the_highest_number_of_each_voter_in_effect() -> None:
    life = Life({"b": 9, "c": 3, "removed": 4})
    life.hear("b", b=8, c=6)
    life.runs.record(None)
    assert life.runs.stored == {"b": 9, "c": 6}


@pytest.fixture
def voter(tmp_path: Path) -> Iterator[Voter]:
    voter = Voter(tmp_path)
    voter.found()
    yield voter
    voter.journal.close()


def test_a_journal_shows_no_queued_change_as_stored(voter: Voter, monkeypatch: pytest.MonkeyPatch) -> None:
    journal = voter.journal
    journal.change_voter(runs={"a": 1})
    voter.settle()
    writer = Mock(recorded=journal._writer.finished, submitted=journal._writer.finished + 1)
    with monkeypatch.context() as patch:
        patch.setattr(journal, "_writer", writer)
        for number in (2, 3):
            journal.change_voter(runs={"a": number})
            assert journal.stored_voter.runs == {"a": 1}
        writer.recorded = writer.submitted
        assert journal.stored_voter.runs == {"a": 3}


def test_a_failed_write_counts_only_once_its_mark_is_synced(voter: Voter, monkeypatch: pytest.MonkeyPatch) -> None:
    journal = voter.journal

    def stored_after_change(number: int) -> dict[str, int]:
        journal.change_voter(runs={"a": number})
        soon(lambda: journal._writer.is_idle)
        return journal.stored_voter.runs

    assert stored_after_change(1) == {"a": 1}
    broken = Mock(side_effect=OSError(errno.EIO, "Input/output error"))
    monkeypatch.setattr(DataDirectory, "sync", broken)
    with monkeypatch.context() as patch:
        patch.setattr(DataDirectory, "sync_names", broken)
        assert stored_after_change(2) == {"a": 1}
        assert stored_after_change(3) == {"a": 1}, "the mark exists, but a power failure would remove it"
    assert stored_after_change(4) == {"a": 4}


def test_a_journal_has_all_data_only_of_its_own_tables_and_without_a_gap(voter: Voter) -> None:
    journal = voter.journal
    assert journal.has_all_of(journal.tables)
    assert not journal.has_all_of(Tables())
    journal.restart(journal.tables, journal.generation, journal.index)
    assert not journal.has_all_of(journal.tables)
    voter.settle()
    assert journal.has_all_of(journal.tables)
    journal._writer.failure = "No space left on device"
    assert not journal.has_all_of(journal.tables)
