"""Voters keep the files that describe their journals (protocol rules 73-79)."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path
from threading import Event
from typing import Any
from unittest.mock import Mock

import pytest
from twisted.logger import capturedLogs, formatEvent

from tests.unit.ledger.storing import GENERATION, NOW_MS, Process, Voter, copy_sample, publications, retained, soon
from tests.unit.state.commands import ANN, LIMITS, posted, write
from wampha.ledger.disk import journal_load
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.disk_survey import survey
from wampha.ledger.disk.journal import JournalState
from wampha.ledger.disk.journal_load import JournalLoad
from wampha.ledger.disk.lineage import ANCESTORS_MAX, Lineage, Point, Version
from wampha.ledger.disk.stored_data import Position, StoredData, has_events
from wampha.ledger.disk.voter_files import LineageRecord, read_lineages
from wampha.limits import MIB
from wampha.state.inbox_requests import Filter, Listen, Open
from wampha.state.tables import Tables

OURS, THEIRS, UNKNOWN = Lineage(1), Lineage(2), Lineage()


@pytest.mark.limit("ANCESTORS_MAX")  # an older journal is kept as unused
@pytest.mark.limit("_GENERATIONS_MAX")
def test_the_records_of_earlier_foundings_are_limited() -> None:
    version, record = Version(OURS, 1, 1), LineageRecord()
    for generation in range(2, 100):
        version = Version(version.successor(9, alone=False), generation, generation)
        record = record.with_lineage(generation, version.lineage)
    assert (version.lineage.id, len(version.lineage.ancestors)) == (OURS.id, ANCESTORS_MAX)
    assert version.contains(Point(1, 99 - ANCESTORS_MAX, 1)) and not version.contains(Point(1, 1, 1))
    assert list(record.lineages) == list(range(92, 100))


# ---- the files


def test_the_first_format_of_the_lineage_file_is_read(tmp_path: Path) -> None:
    """Every later release must read this file."""
    copy_sample("journal-2", tmp_path)
    shutil.copyfile(Path(__file__).parent.with_name("lineage-1.json"), tmp_path / "lineage.json")
    node = Voter(tmp_path)
    node.end()
    assert node.storage.lineage == Lineage(5, (Point(5, 1600000000, 40), Point(0, 0, 12)), False, 1500000000000)
    assert read_lineages(DataDirectory(tmp_path)).unused_topics == {1600000000: 3}


@pytest.mark.parametrize("name", ["lineage.json", "restored"])
@pytest.mark.parametrize("content", [b"", b"\xff", b'{"format": 2}', b'{"time_ms": -1, "lineages": 3}'])
def test_a_damaged_small_file_does_not_prevent_the_start(tmp_path: Path, name: str, content: bytes) -> None:
    copy_sample("journal-2", tmp_path)
    (tmp_path / name).write_bytes(content)
    with capturedLogs() as logs:
        node = Voter(tmp_path)
    node.end()
    assert "is damaged and will be" in logs[0]["log_format"]
    assert (node.storage.lineage, node.storage.restored_ms, publications(node)) == (UNKNOWN, 0, [2, 3])


@pytest.mark.parametrize(
    ("sample", "time_ms", "applies"),
    [("journal-1", 5, True), ("journal-2", NOW_MS, True), ("journal-2", NOW_MS - 9000, False), (None, NOW_MS, False)],
    ids=["format 1", "format 2", "an earlier release has founded a cluster since", "no journal"],
)
def test_the_mark_of_a_restore_applies_only_to_the_restored_journal(
    tmp_path: Path, sample: str | None, time_ms: int, applies: bool
) -> None:
    if sample:
        copy_sample(sample, tmp_path)
    (tmp_path / "restored").write_text(f'{{"time_ms": {time_ms}}}')
    node = Voter(tmp_path)
    node.end()
    assert node.storage.restored_ms == (time_ms if applies else 0)


def test_a_voter_may_join_any_cluster_once_its_restore_has_ended(tmp_path: Path) -> None:
    copy_sample("journal-1", tmp_path)
    (tmp_path / "restored").write_text('{"time_ms": 5}')
    node = Voter(tmp_path)
    may_join_before = node.storage.may_join(THEIRS)
    node.journal.end_restore()
    node.end()
    assert (may_join_before, node.storage.may_join(THEIRS)) == (False, True)


def test_a_standalone_node_uses_restored_data_and_removes_the_mark(tmp_path: Path) -> None:
    copy_sample("journal-1", tmp_path)
    (tmp_path / "restored").write_text('{"time_ms": 5}')
    node = Process(tmp_path)
    node.end()
    assert publications(node) == [2, 3]
    assert not (tmp_path / "restored").exists()


def test_a_standalone_node_starts_one_new_lineage_on_a_voters_directory(tmp_path: Path) -> None:
    first = Voter(tmp_path)
    first.found()
    first.keep(retained(1))
    first.end()
    with capturedLogs() as logs:
        for _ in range(3):
            Process(tmp_path).end()
    assert ["belongs to a cluster's voter" in line["log_format"] for line in logs].count(True) == 1
    later = Voter(tmp_path)
    later.end()
    assert later.storage.offer.lineage.id != first.journal.lineage.id
    assert later.storage.offer.version.contains(first.journal.version.point)


def test_a_journal_that_is_damaged_twice_is_kept_twice_and_reported_until_it_is_removed(tmp_path: Path) -> None:
    for number in (1, 2):
        with capturedLogs():
            node = Process(tmp_path)
            node.keep(retained(number, data=b"to be damaged"))
            node.keep(retained(number + 10, "com.later"))
            node.end()
            (tmp_path / "journal").write_bytes((tmp_path / "journal").read_bytes().replace(b"to be", b"it is"))
            Process(tmp_path).end()
    node = Process(tmp_path)
    names = ["journal.damaged", "journal.damaged-2"]
    assert [(problem.kind, problem.subject) for problem in node.journal.problems()] == [
        ("journal_damaged", name) for name in names
    ]
    assert node.journal.status()["kept"] == [str(tmp_path / name) for name in names]
    for name in names:
        (tmp_path / name).unlink()
    soon(lambda: not list(node.journal.problems()))
    node.end()


def test_a_journal_is_not_replaced_if_it_cannot_be_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    old, node = copy_sample("journal-2", tmp_path), Voter(tmp_path)
    with capturedLogs():
        with monkeypatch.context() as patched:
            patched.setattr(DataDirectory, "keep", refuse)
            node.storage.adopt(StoredData(position=Position(GENERATION + 1, 3), lineage=THEIRS))
            node.settle()
        assert (tmp_path / "journal").read_bytes() == old
        node.end()
    assert (tmp_path / f"journal.unused-{GENERATION}").read_bytes() == old
    later = Voter(tmp_path)
    later.end()
    [problem] = later.journal.problems()
    assert problem.kind == "journal_unused" and ", last written 20" in problem.message


@pytest.mark.parametrize(
    ("sample", "content"),
    [
        ("journal-2", "2 retained topic(s), 3 history event(s)"),
        ("journal-jobs", "4 job(s)"),
        ("journal-inboxes", "2 durable session(s), 6 queued message(s)"),
    ],
)
def test_an_unused_journal_is_described_with_all_its_data(tmp_path: Path, sample: str, content: str) -> None:
    copy_sample(sample, tmp_path)
    node = Voter(tmp_path)
    with capturedLogs() as logs:
        node.storage.adopt(StoredData(position=Position(2 * GENERATION, 3), lineage=THEIRS))
        node.end()
    later = Voter(tmp_path)
    later.end()
    [problem] = later.journal.problems()
    assert "retained" not in problem.message  # that count alone would mislead
    assert any(f"which has {content} and" in formatEvent(line) and "topics" in line for line in logs)


@pytest.mark.parametrize("snapshot", [True, False], ids=["a leader's snapshot", "a founder's data"])
@pytest.mark.parametrize("sample", ["journal-2", "journal-inboxes"])
def test_the_loaded_events_are_freed_when_other_data_arrives(tmp_path: Path, snapshot: bool, sample: str) -> None:
    copy_sample(sample, tmp_path)
    node = Voter(tmp_path)
    if snapshot:
        node.storage.release()
    else:
        node.storage.adopt(StoredData(position=Position(GENERATION, 9)))
    node.end()
    assert not has_events(node.machine.tables), "the machine that loaded them lives as long as the process"


@pytest.mark.parametrize("is_contained", [True, False])
def test_a_journal_is_kept_if_the_new_data_lacks_the_queued_events_of_its_snapshot(
    tmp_path: Path, is_contained: bool
) -> None:
    first = Voter(tmp_path)
    first.found()
    write(first, Open("realm1", "x", 0, 1, ANN, 9, True, LIMITS), Listen("realm1", "x", 1, (Filter("a"),)))
    write(first, posted(1))
    queued_at = first.index
    first.remember(b"cookie")
    first.rewrite()
    first.end()
    with capturedLogs() as logs:
        node = Voter(tmp_path)
        successor = Version(node.storage.offer.lineage, GENERATION, queued_at - (not is_contained))
        lineage = successor.successor(9, alone=False)
        node.storage.adopt(StoredData(position=Position(GENERATION + 1, 3), lineage=lineage))
        node.end()
    assert "loaded 1 durable session(s), 1 queued message(s) from" in formatEvent(logs[0])
    later = Voter(tmp_path)
    later.end()
    messages = [problem.message for problem in later.journal.problems()]
    assert len(messages) == (not is_contained) and "0 retained" not in "".join(messages)


@pytest.mark.parametrize("has_inodes", [True, False])
def test_a_failed_write_is_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_inodes: bool) -> None:
    def open_file(self: DataDirectory, name: str, mode: str) -> Any:
        if has_inodes and name == "journal.incomplete":
            return (self.path / name).open(mode)
        raise OSError(errno.ENOSPC, "No space left on device")

    node = Voter(tmp_path)
    node.found()
    node.remember(b"cookie")
    with capturedLogs():
        with monkeypatch.context() as patched:
            patched.setattr(DataDirectory, "open", open_file)
            node.rewrite()
            node.end()
        later = Voter(tmp_path)
    assert (later.storage.intact, len(later.machine.tables.cookies)) == (False, 0)
    later.found(GENERATION + 1)
    later.end()
    last = Voter(tmp_path)
    last.end()
    assert last.storage.intact and not list(last.journal.problems())


@pytest.mark.parametrize(
    ("free", "total", "is_reported"), [(3, 8, True), (6, 8, False), (30, 1000, True), (40, 1000, False), (0, 0, False)]
)
def test_a_disk_without_room_for_a_rewrite_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free: int, total: int, is_reported: bool
) -> None:
    (tmp_path / "journal").write_bytes(bytes(5 * MIB))
    monkeypatch.setattr(DataDirectory, "space", lambda _: (free * MIB, total * MIB))
    kinds = [problem.kind for problem in survey(DataDirectory(tmp_path)).problems(tmp_path)]
    assert kinds == ["disk_nearly_full"] * is_reported


@pytest.mark.logs_errors
@pytest.mark.parametrize("is_readable", [True, False])
def test_a_voter_starts_while_its_journal_loads(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_readable: bool
) -> None:
    copy_sample("journal-2", tmp_path)
    may_run, run = Event(), JournalLoad.run
    monkeypatch.setattr(journal_load, "LOAD_WAIT_S", 0.0)
    monkeypatch.setattr(JournalLoad, "run", lambda load: may_run.wait(30) and run(load))
    node = Voter(tmp_path)
    assert node.storage.loading and not node.storage.may_join(None)
    if not is_readable:
        (tmp_path / "journal").write_bytes(b"wampha journal 9\n")
    may_run.set()
    soon(lambda: node.journal.loading_phase.load.result)
    with capturedLogs():
        node.storage.tick(0.0, has_leader=False)
    node.end()
    assert (node.storage.may_join(None), node.storage.stalled) == (is_readable, not is_readable)
    assert is_readable or "a newer release wrote it" in node.storage.loading_reason()


def test_the_loading_phase_ends_when_the_journal_follows_tables(tmp_path: Path) -> None:
    copy_sample("journal-2", tmp_path)
    voter = Voter(tmp_path)
    assert voter.journal.state is JournalState.LOADING
    assert voter.journal.loading_phase.load is None, "the finished reading would keep its tables in memory"
    voter.found()
    voter.end()
    assert voter.journal.loading_phase is None
    standalone = Process(tmp_path)
    standalone.end()
    assert standalone.journal.loading_phase is None


def test_only_the_replacement_of_a_loaded_journal_is_logged(tmp_path: Path) -> None:
    """A voter replaces its journal again after each snapshot, and needs no advice about backups then."""
    copy_sample("journal-2", tmp_path)
    node = Voter(tmp_path)
    with capturedLogs() as logs:
        for generation in (GENERATION + 1, GENERATION + 2):
            node.storage.adopt(StoredData(position=Position(generation, 1), lineage=THEIRS))
            node.settle()
    node.end()
    assert ["to restore a backup instead" in line["log_format"] for line in logs].count(True) == 1


def test_a_voter_that_offers_the_tables_of_its_cluster_ignores_a_running_load(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_sample("journal-2", tmp_path)
    node = Voter(tmp_path)
    loads = []
    monkeypatch.setattr(DataDirectory, "run", lambda _, load, wait_s: loads.append(load))
    node.storage.release()
    node.storage.tick(0.0, has_leader=False)
    member = Mock(tables=Tables(), cluster=0, engine=Mock(applied=3))
    node.storage.offer_tables(member, OURS, NOW_MS)
    loads[0].run()
    node.end()
    assert node.storage.loading_reason() is None
    assert node.journal.take_loaded() is None


def test_a_future_voter_that_leaves_its_cluster_during_the_first_load_can_join_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy_sample("journal-2", tmp_path)
    loads = []
    monkeypatch.setattr(DataDirectory, "run", lambda _, load, wait_s: loads.append(load))
    node = Voter(tmp_path)
    node.storage.offer_tables(Mock(tables=Tables(), cluster=0, engine=Mock(applied=3)), OURS, NOW_MS)
    assert not node.storage.may_join(OURS)
    loads[0].run()
    node.storage.tick(0.0, has_leader=True)
    node.end()
    assert node.storage.may_join(OURS) and node.storage.has_events
