"""Look at the kept journals and the free space in `node.data_dir`, and describe them for the operator."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from wampha.base.problems import Problem
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.kept_journals import DAMAGED, UNUSED, kept_journals
from wampha.limits import MIB

_RESERVE_BYTES: Final = 32 * MIB  # for the commands between two rewrites; at most a tenth of the disk
# Segments leave the journal its greatest size, and room for a rewrite; at most half of the disk. A history that they
# then stop grows by 16 MiB, which counts three times, and 16 MiB of segments may be unwritten.
_JOURNAL_SNAPSHOTS: Final = 4
_JOURNAL_BYTES: Final = 96 * MIB
_UNUSED: Final = (
    "{path} may have stored data that the cluster lacks ({size}, last written {time}). `wampha stored --file` shows "
    "it. To use it instead, stop all voters, run `wampha restore` with this file on one of them, and start all "
    "voters. Otherwise delete the file"
)
_DAMAGED: Final = (
    "{path} is a damaged journal ({size}, last written {time}), so stored data may have been lost. Check the disk. "
    "`wampha stored --file` shows what is readable. Delete the file to clear this report"
)
_NEARLY_FULL: Final = (
    "node.data_dir: the disk of {path} is nearly full: {free} are free, but the journal needs {needed} to grow and be "
    "rewritten; free some space or enlarge the disk, or the node will stop storing data"
)
NO_ROOM_FOR_SEGMENTS: Final = (
    "node.data_dir: the disk is nearly full, so it may soon take no further events of histories; free some space, "
    "enlarge the disk, or lower disk_bytes_max"
)


class KeptFile(NamedTuple):
    name: str
    size_bytes: int
    written_s: float  # since 1970


class DiskSurvey(NamedTuple):
    """The state of a data directory at one moment."""

    kept: tuple[KeptFile, ...] = ()
    journal_bytes: int = 0
    free_bytes: int | None = None  # None if the file system does not report its size
    needed_bytes: int = 0
    has_room_for_segments: bool = True

    def is_nearly_full(self) -> bool:
        return self.free_bytes is not None and self.free_bytes < self.needed_bytes

    def problems(self, directory: Path) -> Iterator[Problem]:
        """Yield a problem if the disk is nearly full, and one for each journal that only the operator removes."""
        if self.is_nearly_full():
            free = _size(self.free_bytes or 0)
            needed = _size(self.needed_bytes)
            yield Problem("disk_nearly_full", _NEARLY_FULL.format(path=directory, free=free, needed=needed))
        for name, size_bytes, written_s in self.kept:
            facts = {
                "path": directory / name,
                "size": _size(size_bytes),
                "time": time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(written_s)),
            }
            if name.startswith(UNUSED):
                yield Problem("journal_unused", _UNUSED.format(**facts), name)
            elif name.startswith(DAMAGED):
                yield Problem("journal_damaged", _DAMAGED.format(**facts), name)


def survey(directory: DataDirectory, snapshot_bytes: int = 0) -> DiskSurvey:
    """Look at the directory. This blocks on the disk, and raises OSError."""
    kept = []
    for name in kept_journals(directory):
        with suppress(FileNotFoundError):  # the operator has just removed it
            kept.append(KeptFile(name, *directory.size_and_time(name)))
    journal_bytes = directory.size_and_time(FILE)[0] if directory.exists(FILE) else 0
    free_bytes, total_bytes = directory.space()
    needed_bytes = journal_bytes + min(_RESERVE_BYTES, total_bytes // 10)
    journal_room = min(_JOURNAL_SNAPSHOTS * snapshot_bytes + _JOURNAL_BYTES, total_bytes // 2)
    has_room = not total_bytes or free_bytes >= max(needed_bytes, journal_room - journal_bytes)
    return DiskSurvey(tuple(kept), journal_bytes, free_bytes if total_bytes else None, needed_bytes, has_room)


def _size(size_bytes: int) -> str:
    return f"{size_bytes / MIB:.1f} MiB" if size_bytes >= MIB else f"{size_bytes} bytes"
