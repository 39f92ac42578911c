"""Positions stay valid after a crash, unless an acknowledged event may be lost (protocol rules 594, 595)."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import Mock

import msgspec
import pytest

from tests.support.nodes import START_S, eventually
from tests.unit.ledger.disk.sealed import OWNER, SPEC, keep, ordered
from wampha.base.metrics import Counters
from wampha.ledger.disk import run_seal
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.restore import restore
from wampha.ledger.disk.run_seal import RunSeal, read_run_seal
from wampha.ledger.disk.seal import seal_of
from wampha.ledger.disk.stored_data import StoredData
from wampha.ledger.local import LocalLedger
from wampha.state import event_table
from wampha.state.commands import DeclareOrdered, Erase, Expire
from wampha.state.machine import Machine
from wampha.state.ordering import ON_DISK
from wampha.state.stored_event import position_at
from wampha.state.tables import Tables

FIRST: Final = "0-first"
SAMPLE: Final = Path(__file__).parent.with_name("run-seal-1")


class Run:
    """A run of a standalone node with an ordered history, which keeps one event of each topic."""

    def __init__(self, path: Path, epoch: str) -> None:
        machine = Machine(Counters())
        self.journal: Final = Journal(DataDirectory(path), machine, lambda: 1)
        self.ledger: Final = LocalLedger(
            machine=machine,
            incarnation=OWNER,
            clock=Mock(now=lambda: 0.0, wall_ms=lambda: 1),
            events=Mock(),
            journal=self.journal,
        )
        self.kept: Final = machine.tables.kept
        self.ledger.start()
        self.ledger.propose(DeclareOrdered(OWNER, 1, (b"history", ON_DISK), epoch), Mock())
        self.settle()

    def store(self, *topics: str) -> int:
        """Store an event for each topic, and return the position after them."""
        number = self.kept.handled_of(OWNER).number + 1
        self.ledger.propose(msgspec.structs.replace(keep(*topics), number=number), Mock())
        return position_at(self.ledger.applied)

    def expire_oldest(self) -> None:
        number = self.kept.handled_of(OWNER).number + 1
        requests = (Expire("realm", SPEC.match, SPEC.topic, 2, 1),)
        self.ledger.propose(msgspec.structs.replace(keep(), number=number, requests=requests), Mock())

    def rewrite(self) -> None:
        self.journal.restart(self.ledger.tables, None, self.ledger.applied)
        self.settle()

    def settle(self) -> None:
        """Tick until the disk has everything."""

        def is_settled() -> bool:
            was_busy = self.journal.busy
            self.ledger._tick()
            return not was_busy and not self.journal.busy and self.journal._writer.is_idle

        eventually(is_settled, START_S, "the journal is written", poll_s=0.002)

    def has_lost(self, topic: str, after: int) -> bool:
        return self.kept.losses_of("realm", SPEC).any_after(after, "exact", topic)


@contextmanager
def crashing(path: Path, epoch: str = "0-new") -> Iterator[Run]:
    """Yield a run, and then leave its files as a kill would."""
    run = Run(path, epoch)
    try:
        yield run
        eventually(lambda: run.journal._writer.is_idle, START_S, "the journal is written", poll_s=0.002)
        files = {each: each.read_bytes() for each in path.iterdir()}
    finally:
        run.journal.close()
    for file, content in files.items():
        file.write_bytes(content)


def test_positions_and_losses_outlast_crashes(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST) as first:
        start = position_at(first.ledger.applied)
        end = first.store("busy", "quiet", "busy")
        stored = first.ledger.applied
        first.ledger.applied += 100  # subscriptions, which the journal omits
    for _ in range(2):
        with crashing(tmp_path) as run:
            assert FIRST in run.kept.epochs()[1:]
            assert run.kept.crash_index(FIRST) == stored
            assert run.ledger.applied > first.ledger.applied
            assert [run.has_lost(topic, start) for topic in ("busy", "quiet")] == [True, False]
            assert not run.has_lost("busy", end)


def test_an_epoch_is_forgotten_before_its_crash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_table, "_EPOCHS_MAX", 3)
    for _ in range(3):
        with crashing(tmp_path, FIRST) as run:
            pass
    assert FIRST not in run.kept.epochs() or run.kept.crash_index(FIRST) is not None


def test_an_empty_history_outlasts_a_crash(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST):
        pass
    with crashing(tmp_path) as run:
        assert FIRST in run.kept.epochs()


def test_the_ceiling_stays_above_the_log(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST) as first:
        for _ in range(3):
            first.ledger.applied += run_seal._RESERVE // 2
            first.settle()
    with crashing(tmp_path) as run:
        assert run.ledger.applied > first.ledger.applied


@pytest.mark.limit("_INDEX_MAX")
def test_crashes_cannot_use_up_all_positions(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST) as first:
        first.ledger.applied += run_seal._INDEX_MAX
        first.settle()
    with crashing(tmp_path) as run:
        assert FIRST not in run.kept.epochs()


@pytest.mark.limit("_RECORDS_MAX")
def test_too_many_losses_count_for_all_topics(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_seal, "_RECORDS_MAX", 1)
    with crashing(tmp_path, FIRST) as first:
        start = position_at(first.ledger.applied)
        end = first.store("one", "two", "quiet", "one", "two")
        first.rewrite()
    with crashing(tmp_path) as run:
        assert [run.has_lost("quiet", position) for position in (start, end)] == [True, False]


DROPS: Final[dict[str, Callable[[Run], object]]] = {
    "limit": lambda run: run.store("old"),
    "age": Run.expire_oldest,
    "deletion": lambda run: run.ledger.propose(Erase(OWNER, "realm", "exact", "old", 1), Mock()),
    "deleted realm": lambda run: run.ledger.propose(Erase(OWNER, "realm", "", "", 1), Mock()),
}


@pytest.mark.parametrize("drop", DROPS)
@pytest.mark.parametrize("rewrite", ["never", "before", "after"])
def test_no_rewrite_hides_a_loss(tmp_path: Path, drop: str, rewrite: str) -> None:
    with crashing(tmp_path, FIRST) as first:
        start = position_at(first.ledger.applied)
        end = first.store("old", "other")
        if rewrite == "before":
            first.rewrite()
        DROPS[drop](first)
        if rewrite == "after":
            first.rewrite()
    with crashing(tmp_path) as run:
        assert FIRST in run.kept.epochs()
        assert run.has_lost("old", start)
        assert not run.has_lost("old", end)


def test_a_time_without_the_history_outlasts_a_crash(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST) as first:
        first.ledger.propose(DeclareOrdered(OWNER, 2, (), FIRST), Mock())
        first.ledger.propose(DeclareOrdered(OWNER, 3, (b"history", ON_DISK), FIRST), Mock())
        first.settle()
    with crashing(tmp_path) as run:
        assert run.kept.ordering.since[b"history"] == first.ledger.applied


def _damage(path: Path) -> None:
    data = bytearray((path / "journal").read_bytes())
    data[len(data) // 2] ^= 0xFF
    (path / "journal").write_bytes(data)


FAULTS: Final[dict[str, Callable[[Path], object]]] = {
    "restore": lambda path: restore(DataDirectory(path), StoredData(), 1),
    "no journal": lambda path: (path / "journal").unlink(),
    "empty journal": lambda path: (path / "journal").write_bytes(b""),
    "damaged journal": _damage,
    "failed write": lambda path: (path / "journal.incomplete").touch(),
    "torn seal": lambda path: (path / "journal.new").write_bytes((path / "journal.new").read_bytes()[:-1]),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_doubtful_data_ends_all_positions(tmp_path: Path, fault: str) -> None:
    with crashing(tmp_path, FIRST) as first:
        for _ in range(5):
            first.store("topic")
    FAULTS[fault](tmp_path)
    with crashing(tmp_path) as run:
        assert run.kept.epochs() == ["0-new"]


def test_a_node_that_acknowledges_before_its_disk_has_no_run_seal(tmp_path: Path) -> None:
    with crashing(tmp_path, FIRST) as first:
        first.ledger.propose(DeclareOrdered(OWNER, 2, (b"history",), FIRST), Mock())
        first.settle()
    with crashing(tmp_path) as run:
        assert run.kept.epochs() == ["0-new"]


def test_a_majority_must_prove_that_the_founder_has_every_event() -> None:
    voter = RunSeal(1, list("abc"), 500, [FIRST], {b"history": 1}, 0, [])
    kept = Tables().kept
    seal = voter.after_crash(kept, 10)
    others = [
        voter.after_crash(kept, 11),
        msgspec.structs.replace(voter, since={b"history": 5}).after_crash(kept, 10),
        msgspec.structs.replace(voter, voters=list("abd")).after_crash(kept, 10),
        seal_of(ordered(), "abc", stored=10, last=10),
    ]
    assert seal.continue_in(Tables(), [seal.end, None, *(each.end for each in others)], 7) == 0
    behind = msgspec.structs.replace(voter, ceiling=600).after_crash(kept, 8)
    assert seal.continue_in(Tables(), [seal.end, behind.end], 7) == 600


def test_a_run_seal_of_format_1_stays_readable(tmp_path: Path) -> None:
    shutil.copy(SAMPLE, tmp_path / "journal.new")
    tables = Tables()
    seal = read_run_seal(DataDirectory(tmp_path)).after_crash(tables.kept, 3)
    assert seal.continue_in(tables, [seal.end], 7) == 3 + (1 << 20)
    assert tables.kept.crash_index(FIRST) == 3
    assert tables.kept.losses_of("realm", SPEC).any_after(position_at(2), "exact", "busy")
