"""Positions stay valid after a clean stop, and only then (protocol rules 261, 262)."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.unit.ledger.disk.sealed import OWNER, SPEC, keep, ordered
from wampha.base.metrics import Counters
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.seal import seal_of, take_seal
from wampha.ledger.disk.storage import Storage
from wampha.ledger.disk.stored_data import Position, StoredData
from wampha.ledger.local import LocalLedger
from wampha.state import event_table
from wampha.state.commands import (
    DeclareOrdered,
    Erase,
    ExtendedStoreBatch,
    Leave,
    encode,
)
from wampha.state.machine import Machine
from wampha.state.stored_event import position_at
from wampha.state.tables import Tables


@contextmanager
def running(path: Path, epoch: str = "0-new", *, crashes: bool = False) -> Iterator[LocalLedger]:
    machine = Machine(Counters())
    journal = Journal(DataDirectory(path), machine, lambda: 1)
    ledger = LocalLedger(
        machine=machine,
        incarnation=OWNER,
        clock=Mock(now=lambda: 0.0, wall_ms=lambda: 1),
        events=Mock(),
        journal=journal,
    )
    ledger.start()
    ledger.propose(DeclareOrdered(OWNER, 1, (b"history",), epoch), Mock())
    yield ledger
    (journal.close if crashes else ledger.stop)()


@pytest.mark.limit("_EPOCHS_MAX")
def test_positions_and_losses_outlast_a_limited_number_of_clean_stops(tmp_path: Path, monkeypatch: Mock) -> None:
    monkeypatch.setattr(event_table, "_EPOCHS_MAX", 2)
    with running(tmp_path, "0-first") as first:
        first.propose(keep("busy", "quiet", "busy"), Mock())
        first.applied += 100  # subscriptions, which the journal omits
    for is_valid in (True, True, False):
        with running(tmp_path) as ledger:
            kept = ledger.tables.kept
        assert ("0-first" in kept.epochs()[1:]) is is_valid and ledger.applied > first.applied
        losses = kept.losses_of("realm", SPEC)
        assert [losses.any_after(position_at(2), "exact", each) for each in ("busy", "quiet")] == [True, False]


@pytest.mark.parametrize("fault", ["crash", "journal", "journal.new"])
def test_a_crash_or_a_changed_file_ends_all_positions(tmp_path: Path, fault: str) -> None:
    for crashes in (False, fault == "crash"):
        with running(tmp_path, "0-first", crashes=crashes) as ledger:
            ledger.propose(keep("topic"), Mock())
    if fault != "crash":
        (tmp_path / fault).write_bytes((tmp_path / fault).read_bytes()[:-1])
    with running(tmp_path) as ledger:
        assert ledger.tables.kept.epochs() == ["0-new"]


@pytest.mark.parametrize(("match", "name"), [("exact", b"secret"), ("", b"realm")])
def test_a_seal_has_the_loss_but_not_the_name_of_erased_data(tmp_path: Path, match: str, name: bytes) -> None:
    with running(tmp_path) as ledger:
        ledger.propose(keep("secret", "other"), Mock())
        ledger.propose(Erase(OWNER, "realm", match, "secret", 1), Mock())
    assert name not in (tmp_path / "journal.new").read_bytes()
    with running(tmp_path) as ledger:
        assert ledger.tables.kept.losses_of("realm", SPEC).any_after(position_at(2), "exact", "secret")


def test_a_seal_of_format_1_stays_readable(tmp_path: Path) -> None:
    (tmp_path / "journal").touch()
    os.utime(tmp_path / "journal", (1, 1))
    (tmp_path / "journal.new").write_bytes(Path(__file__).parent.with_name("seal-1").read_bytes())
    seal, tables = take_seal(DataDirectory(tmp_path)), Tables()
    assert seal.continue_in(tables, [seal.end], 7) == 3
    assert list(tables.kept.losses_of("realm", SPEC).by_topic) == ["busy"]


def stopped(tables: Tables, *unapplied: ExtendedStoreBatch | Leave) -> Storage:
    """Return the storage of one of three voters, which has stopped after it stored and applied entry 10."""
    journal = Mock(tables=tables, index=10, take_loaded=lambda: StoredData(position=Position(1, 10), last_index=10))
    entries = [(b"\0" + encode(each), at, 1) for at, each in enumerate(unapplied, 11)]
    storage = Storage(None)
    storage.journal, storage.offer = journal, journal.take_loaded()
    engine = Mock(applied=10, entries=lambda: entries, log_end=(1, 10 + len(entries)))
    storage.seal_log(Mock(tables=tables, engine=engine), "abc")
    return storage


def test_a_majority_must_prove_that_the_founder_has_every_event() -> None:
    seal = stopped(ordered()).seal
    others = [
        stopped(ordered(), keep("perhaps committed")).seal,
        stopped(ordered(since=5)).seal,
        seal_of(ordered(), "abc", stored=11, last=11),
        seal_of(ordered(), "abd", stored=10, last=10),
    ]
    assert seal.continue_in(Tables(), [seal.end, None, *(each.end for each in others)], 7) == 0
    assert seal.continue_in(Tables(), [seal.end, stopped(ordered(), Leave(OWNER)).seal.end], 7) == 11


def test_a_second_founding_does_not_repeat_the_epoch_of_the_first() -> None:
    storage = stopped(ordered())
    ends = [storage.seal.end] * 2
    assert "0-first" in storage.founding_offer(0, 7, ends).tables.kept.epochs()
    assert storage.founding_offer(0, 8, ends).tables.kept.epochs() == [""]


def test_no_founding_continues_the_epoch_after_testaments_have_reused_its_positions() -> None:
    storage = stopped(ordered())
    ends = [storage.seal.end] * 2
    storage.founding_offer(0, 7, ends[:1])
    storage.publish_testaments(Mock())
    assert storage.founding_offer(0, 8, ends).tables.kept.epochs() == [""]
