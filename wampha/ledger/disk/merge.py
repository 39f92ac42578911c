"""Turn the journals of a standalone node's workers into the journal of a node with one process (protocol rule 565).

Any two of the three journals have each acknowledged event, so the first alone may lack some. The newest has all.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final

from wampha.base.metrics import Counters
from wampha.errors import StartError
from wampha.ledger.disk.backup_file import frames_of
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE, HEADS
from wampha.ledger.disk.journal_load import JournalLoad, LoadedJournal, opening
from wampha.ledger.disk.kept_journals import FORMER, free_name, kept_journals
from wampha.ledger.disk.segment_directory import SEGMENTS, SegmentDirectory, path_of
from wampha.ledger.disk.stored_data import NO_DATA, StoredData, persistent_part
from wampha.ledger.disk.voter_files import INCOMPLETE, LINEAGE_FILE, VOTER_FILE, VoterRecord
from wampha.state.machine import Machine
from wampha.state.segments import decode_events
from wampha.system.logger import Logger

_NEW: Final = f"{FILE}.new"  # a starting node removes it
_VOTER_FILES: Final = (FORMER, INCOMPLETE, LINEAGE_FILE, VOTER_FILE)  # the last one marks a worker's directory
_OTHER_FILES: Final = {"lock", ".gitignore", "decoy.key"}  # they are useless without a journal
_log: Final = Logger(namespace="wampha.ledger")


def merge_journals(first: DataDirectory, others: Sequence[DataDirectory]) -> None:
    """Write the newest data to `first` as a standalone node's journal, and delete `others`. Raises StartError.

    After a crash, the next call completes the work: a standalone node's journal in `first` is newer than all others.
    The same holds for a restored backup.
    """
    with ExitStack() as locked:
        for directory in (first, *others):
            with opening(directory):
                locked.callback(directory.unlock)
        try:
            _write_newest(first, others)
            for name in _VOTER_FILES:
                first.remove(name)
            for directory in others:
                _move_kept_journals(directory, first)
                _delete(directory)
        except OSError as error:
            raise StartError(
                f"node.data_dir: cannot merge the journals of the former workers in {first.path}: {error.strerror}; "
                "check the disk and its free space"
            ) from None
    _log.info("merged the journals of the former workers into {path}", path=first.path / FILE)


def _write_newest(first: DataDirectory, others: Sequence[DataDirectory]) -> None:
    newest = _load(first)
    if newest.generation is None and newest.data.position > NO_DATA:
        return
    place = first.path
    for directory in others:
        loaded = _load(directory)
        if _rank(loaded.data) > _rank(newest.data):
            newest = loaded
            place = directory.path
    newest.report(place / FILE)
    data = newest.data
    _gather_segments(data, first, others)
    with first.open(_NEW, "wb") as file:
        file.write(HEADS[1])
        file.writelines(frames_of(persistent_part(data.tables), max(1, data.last_index), data.time_ms))
        first.sync(file)
    first.rename(_NEW, FILE)
    first.sync_names()


def _gather_segments(data: StoredData, first: DataDirectory, others: Sequence[DataDirectory]) -> None:
    """Give `first` a whole file for each segment of `data`, if any worker has its events."""
    target = SegmentDirectory(first)
    for segments in data.tables.kept.all_segments().values():
        for name in (row.name for row in segments.rows):
            if target.is_whole(name):
                continue
            sources = [SegmentDirectory(each) for each in others]
            if name in segments.unwritten:
                target.write(name, segments.hidden.visible(decode_events(segments.unwritten[name])))
            elif source := next((each for each in sources if each.is_whole(name)), None):
                target.write(name, segments.hidden.visible(source.events(name)))


def _load(directory: DataDirectory) -> LoadedJournal:
    """Read a journal as its voter would, which also sets a damaged one aside."""
    load = JournalLoad(directory, Machine(Counters()), VoterRecord("", ""))
    load.run()
    if isinstance(load.result, StartError):
        raise load.result
    assert load.result is not None
    return load.result


def _rank(data: StoredData) -> tuple[int, int, bool]:
    return (*data.position, not data.damaged)


def _move_kept_journals(source: DataDirectory, target: DataDirectory) -> None:
    """Move the journals that only the operator may delete, so that the status still reports them."""
    names = [name for name in kept_journals(source) if name != FORMER]
    if names:
        _move_segments(source, target)
    for name in names:
        (source.path / name).rename(target.path / free_name(target, f"{name}-{source.path.name}"))
    target.sync_names()


def _move_segments(source: DataDirectory, target: DataDirectory) -> None:
    """Move the files that `target` lacks, because a kept journal may list them (protocol rule 663)."""
    lacking = SegmentDirectory(source).names() - SegmentDirectory(target).names()
    if not lacking:
        return
    if not target.exists(SEGMENTS):
        target.make_subdirectory(SEGMENTS)
    for path in map(path_of, lacking):
        (source.path / path).rename(target.path / path)
    target.sync_names_in(SEGMENTS)


def _delete(directory: DataDirectory) -> None:
    """Delete a worker's files, and its directory unless that has other files too."""
    for name in (FILE, _NEW, *_VOTER_FILES):
        directory.remove(name)
    if directory.exists(SEGMENTS):
        shutil.rmtree(directory.path / SEGMENTS)
    if _OTHER_FILES.issuperset(directory.names()):
        shutil.rmtree(directory.path)
