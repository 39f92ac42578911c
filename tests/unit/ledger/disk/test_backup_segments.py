"""Backups and journals with segments: their samples, and files that lack some."""

from __future__ import annotations

import shutil
from io import BytesIO
from pathlib import Path

import pytest

from tests.unit.ledger.backups import HISTORY, Disk, backup_of, publications_in, read, spilled
from tests.unit.ledger.storing import Process
from wampha.ledger.disk import backup_segments
from wampha.ledger.disk.backup_file import TRAILER_BYTES
from wampha.ledger.disk.backup_segments import UnreadableSegmentError
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.segment_directory import SegmentDirectory, path_of
from wampha.ledger.disk.stored_file import StoredFile, read_stored_file
from wampha.state.segments import Segments, Terms

# Its snapshot has four segments of two events, the deletion of the event 6, and the expiry of the event 1. Later
# commands drop the second segment, add a fifth, and let the first one expire. The event 11 is in memory.
SAMPLE = Path(__file__).parents[1] / "data-segments"


def segments_of(process: Process) -> Segments:
    return process.machine.tables.kept.history_named(HISTORY).segments


def count(stored: StoredFile) -> int:
    return stored.data.tables.kept.history_named(HISTORY).count


def test_a_backup_has_the_events_of_the_segments_except_deleted_ones(tmp_path: Path) -> None:
    content = backup_of(spilled(tmp_path), disk=Disk(tmp_path))
    assert read(content).fault is None and publications_in(content) == [1, 2, 3, 5, 6, 7]


def test_a_segment_that_is_dropped_during_a_backup_leaves_no_hole(tmp_path: Path) -> None:
    process = spilled(tmp_path)
    content = backup_of(process, disk=Disk(tmp_path, [segments_of(process).rows[1].name]))
    assert (read(content).fault, count(read(content)), publications_in(content)) == (None, 3, [5, 6, 7])


def test_a_cut_backup_counts_only_its_readable_segments(tmp_path: Path) -> None:
    content = backup_of(spilled(tmp_path), disk=Disk(tmp_path))[: -TRAILER_BYTES - 1]
    assert read(content).fault and (count(read(content)), publications_in(content)) == (5, [1, 2, 3, 7])


@pytest.mark.limit("_PART_BYTES_MAX")
def test_a_part_that_unpacks_beyond_its_limit_is_unreadable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    content = backup_of(spilled(tmp_path), disk=Disk(tmp_path))
    monkeypatch.setattr(backup_segments, "_PART_BYTES_MAX", 20)
    assert read(content).fault == "it has unreadable records"


def test_a_missing_file_fails_a_backup_and_is_not_counted_in_a_journal(tmp_path: Path) -> None:
    process = spilled(tmp_path)
    (tmp_path / path_of(segments_of(process).rows[1].name)).unlink()
    with pytest.raises(UnreadableSegmentError):
        backup_of(process, disk=Disk(tmp_path))
    journal = (tmp_path / "journal").read_bytes()
    stored = read_stored_file(BytesIO(journal), beside=SegmentDirectory(DataDirectory(tmp_path)))
    assert "1 further file(s)" in stored.fault and count(stored) == 5
    assert publications_in(journal, tmp_path) == [1, 2, 5, 6, 7]
    assert "3 further file(s)" in read(journal).fault and publications_in(journal) == [7]


def test_the_sample_of_a_data_directory_is_read(tmp_path: Path) -> None:
    shutil.copytree(SAMPLE, tmp_path, dirs_exist_ok=True)
    assert publications_in((tmp_path / "journal").read_bytes(), tmp_path) == [5, 7, 8, 9, 10, 11]
    files = SegmentDirectory(DataDirectory(tmp_path))
    cleaned = files.cleaned()
    process = Process(tmp_path)
    segments = segments_of(process)
    assert [[each.event.data for each in files.events(row.name)] for row in segments.rows] == [
        [b"[5]"],
        [b"[7]", b"[8]"],
        [b"[9]", b"[10]"],  # the journal's command must give this file's name again
    ]
    assert cleaned and cleaned == set(segments.hidden.deleted.items())
    assert segments.terms == Terms(disk_bytes_max=1 << 24, age_ms=60_000)
    process.end()
