"""A new file replaces the old one only when it is whole and on the disk (protocol rule 62). The files are real."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from twisted.logger import capturedLogs

from tests.unit.ledger.storing import NOW_MS, Process, Voter, bequeath, publications, retained, soon
from wampha.cli.operate import backup
from wampha.ledger.disk import journal, journal_rewrite, restore, rewrite_schedule
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.stored_data import StoredData
from wampha.ledger.disk.voter_list_file import VoterListFile
from wampha.ledger.frames import VoterList
from wampha.observe.status.history_file import HistoryFile
from wampha.observe.status.timeline import Timeline
from wampha.state.commands import Leave
from wampha.state.snapshot import Encoder

VOTERS = VoterList(1, 1, 1, (("a", "a:1"),))
FULL = OSError(errno.ENOSPC, "No space left on device")


def failing(owner: Any, name: str, error: Exception, *, call: int = 1) -> Any:
    """Patch a function, so that one of its calls does its work and then raises the error."""
    original = getattr(owner, name)
    calls = count(1)

    def replacement(*args: Any) -> Any:
        result = original(*args)
        if next(calls) == call:
            raise error
        return result

    return patch.object(owner, name, replacement)


def stored_in(directory: Path) -> list[int]:
    """Return the publications that a node would find after a crash."""
    copy = directory / "copy"
    copy.mkdir(exist_ok=True)
    (copy / "journal").write_bytes((directory / "journal").read_bytes())
    node = Process(copy)
    node.end()
    return publications(node)


@pytest.mark.parametrize(
    ("owner", "name", "call"),
    [
        (journal_rewrite, "persistent_part", 1),
        (journal, "pack", 1),
        (journal_rewrite, "pack", 2),
        (Encoder, "piece", 2),
    ],
)
@pytest.mark.logs_errors
def test_an_exception_abandons_a_rewrite_and_the_old_file_stays_in_use(
    owner: Any, name: str, call: int, tmp_path: Path
) -> None:
    node = Process(tmp_path)
    node.keep(retained(1, "com.a"))
    inode = node.journal.path.stat().st_ino
    with failing(owner, name, MemoryError(), call=call), capturedLogs() as logs:
        node.rewrite()
    node.keep(retained(2, "com.b"))
    node.settle()
    assert [each["log_failure"].type for each in logs] == [MemoryError]
    assert node.journal.path.stat().st_ino == inode
    assert not (tmp_path / "journal.new").exists()
    assert stored_in(tmp_path) == [1, 2]
    assert ["MemoryError" in each.message for each in node.journal.problems()] == [True]

    for now in (0.0, rewrite_schedule.RETRY_S):
        node.journal.ticked(now)
        node.settle(now)
    assert node.journal.path.stat().st_ino != inode
    assert not list(node.journal.problems())
    assert stored_in(tmp_path) == [1, 2]
    node.end()


@pytest.mark.parametrize("error", [FULL, MemoryError()])
def test_a_failure_in_the_writers_thread_keeps_the_old_file(error: Exception, tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(retained(1, "com.a"))
    inode = node.journal.path.stat().st_ino
    with failing(node.journal._writer, "_fill", error):
        node.journal._begin_rewrite()
        node.journal._continue_rewrite(node.journal._rewrite)
        soon(lambda: node.journal._writer.failure)
    assert node.journal.path.stat().st_ino == inode
    assert stored_in(tmp_path) == [1]
    node.keep(retained(2, "com.b"))
    node.end()
    assert stored_in(tmp_path) == [1, 2]


@pytest.mark.logs_errors
def test_a_command_that_cannot_be_queued_leaves_no_silent_hole(tmp_path: Path) -> None:
    node = Voter(tmp_path)
    node.found()
    node.journal._begin_rewrite()
    with failing(journal, "pack", MemoryError()), capturedLogs():
        node.keep(retained(1, "com.a"))
        node.keep(retained(2, "com.b"))
        node.settle()
        assert (tmp_path / "journal.incomplete").exists()
        assert not node.journal.sync(node.index)
        node.journal.ticked(0.0)
    assert node.journal.failure == "MemoryError"
    node.end()
    assert stored_in(tmp_path) == [1, 2]


def test_a_rewrite_saves_the_testaments_that_cannot_be_encoded(tmp_path: Path) -> None:
    node = Process(tmp_path)
    bequeath(node, "com.a")
    with failing(journal, "encode_with_note", MemoryError()):
        node.execute(Leave(node.incarnation))
    node.settle()
    assert stored_in(tmp_path) == [9]
    node.end()


@pytest.mark.logs_errors
def test_a_failed_retry_does_not_count_as_a_repaired_disk(tmp_path: Path) -> None:
    node = Process(tmp_path)
    with failing(node.journal._writer, "_append", FULL):
        node.keep(retained(1))
    soon(lambda: node.journal._writer.failure)
    with failing(Encoder, "piece", MemoryError()):
        node.journal.ticked(0.0)
        node.settle()
    node.keep(retained(2, "com.b"))
    assert node.journal.failure
    node.end()
    assert stored_in(tmp_path) == [1, 2]


def test_a_failed_restore_keeps_the_journal(tmp_path: Path) -> None:
    node = Process(tmp_path)
    node.keep(retained(1))
    node.end()
    with failing(Encoder, "piece", MemoryError()), pytest.raises(MemoryError):
        restore_nothing(tmp_path)
    assert not list(tmp_path.glob("restored*"))
    assert stored_in(tmp_path) == [1]


def test_a_failed_backup_keeps_the_earlier_one(tmp_path: Path) -> None:
    write_backup(tmp_path)
    with pytest.raises(MemoryError), backup._new_file(str(tmp_path / "backup")):
        raise MemoryError
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"wampha backup 1\n"]


def test_a_failed_write_keeps_the_list_of_voters_and_the_next_one_works(tmp_path: Path) -> None:
    file = save_voters(tmp_path)
    newer = VoterList(1, 2, 2, VOTERS.voters)
    with failing(os, "open", MemoryError()):
        file.save(newer)
        soon(lambda: file._writer is None)
    assert VoterListFile(tmp_path, "a", "blue").loaded == VOTERS
    file.save(newer)
    soon(lambda: VoterListFile(tmp_path, "a", "blue").loaded == newer)


def found_cluster(directory: Path) -> None:
    voter = Voter(directory)
    voter.found()
    voter.end()


def restore_nothing(directory: Path) -> None:
    restore.restore(DataDirectory(directory), StoredData(), NOW_MS)


def write_backup(directory: Path) -> None:
    with backup._new_file(str(directory / "backup")) as output:
        output.write(b"wampha backup 1\n")


def save_voters(directory: Path) -> VoterListFile:
    file = VoterListFile(directory, "a", "blue")
    file.save(VOTERS)
    soon(lambda: file._writer is None)
    return file


def write_status_history(directory: Path) -> None:
    HistoryFile(directory).write(Timeline())
    soon((directory / "status-history").exists)


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (found_cluster, ["lineage.json", ".", "voter.json", ".", "journal", "."]),
        (restore_nothing, ["journal", ".", "restored", "."]),
        (write_backup, ["backup", "."]),
        (save_voters, ["a.voters", "."]),
        (write_status_history, ["status-history"]),
    ],
)
def test_a_file_is_written_flushed_synced_and_renamed_in_this_order(
    write: Callable[[Path], object], expected: list[str], tmp_path: Path
) -> None:
    """`expected` has the renames, and a dot for each sync of the directory."""
    steps = []
    synced = {}  # inode -> the size that the kernel knew at its last sync
    renamed = {}  # file -> its synced size at the rename
    replace = os.replace

    def on_sync(descriptor: int) -> None:
        found = os.fstat(descriptor)
        synced[found.st_ino] = found.st_size
        if stat.S_ISDIR(found.st_mode):
            steps.append(".")

    def on_rename(source: Path, target: Path) -> None:
        renamed[target] = synced.get(os.stat(source).st_ino)
        steps.append(target.name)
        replace(source, target)

    with patch.multiple(os, fsync=on_sync, fdatasync=on_sync, replace=on_rename):
        write(tmp_path)
    assert steps == expected
    assert renamed == {file: file.stat().st_size for file in renamed}
