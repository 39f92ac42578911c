"""Recover the data that release 0.14.0 or 0.15.0 had in a moved directory when it crashed (protocol rule 448).

Those releases wrote the new place into the *forwarding file* `NAME.wampha-moved`, beside the configured path or above
it. All functions block on the disk.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

from wampha.errors import StartError
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.journal_load import opening
from wampha.system.directories import path_exists
from wampha.system.logger import Logger

_SUFFIX: Final = ".wampha-moved"
_HEAD: Final = b"wampha moved 1\n"
_MARK: Final = ".wampha-forwarded"  # an empty file in the new place, without which no node follows to that place
_LINE_BYTES: Final = 4096  # the longest path on Linux, and a newline
_NEW: Final = f"{FILE}.new"  # a starting node removes it
# The directory may also have the user's own files. The time of `lock` is that of the last run.
_OTHER_FILES: Final = (f"{FILE}.*", "voter.json", "lineage.json", "restored", "*.voters", "decoy.key", "lock")
_COPIED: Final = (
    "node.data_dir: copied the stored data from the moved directory {place} to {path}; delete the moved one, because "
    "it gets no later events"
)
_LEFT_BEHIND: Final = (
    "node.data_dir: an earlier run stored its data in the moved directory {place}, but this run uses {path}, which may "
    "lack that data. If you need it, stop the node, and set node.data_dir to the place where that directory is now"
)
_log: Final = Logger(namespace="wampha.ledger")


class ForwardingFile(NamedTuple):
    """A file that names the new place of a data directory."""

    path: Path
    place: Path


def recover_moved_data(data_dir: Path) -> None:
    """Copy the data that a forwarding file names to `data_dir`, and remove that file. Raises StartError or OSError."""
    found = read(data_dir)
    place = place_of_data(data_dir)
    if place != data_dir:
        _copy_directory(DataDirectory(place), DataDirectory(data_dir))
        _log.warn(_COPIED, place=place, path=data_dir)
    elif found and not path_exists(data_dir / _MARK):
        _log.warn(_LEFT_BEHIND, place=found.place, path=data_dir)
    _remove(data_dir / _MARK)  # a forgotten forwarding file must not lead a new node to this node's data
    if found:
        _remove(found.place / _MARK)
        _remove(found.path)


def place_of_data(data_dir: Path) -> Path:
    """Return the directory that has the data of a node with this `node.data_dir`, before that node starts.

    Raises OSError if the disk cannot tell.
    """
    found = read(data_dir)
    if found and not path_exists(data_dir / FILE) and path_exists(found.place / _MARK):
        return found.place
    return data_dir


def read(data_dir: Path) -> ForwardingFile | None:
    for path in _possible_paths(data_dir):
        with suppress(OSError):
            if _is_trusted(path):
                with path.open("rb") as file:
                    head = file.read(len(_HEAD))
                    line = file.read(_LINE_BYTES)
                if head == _HEAD and line.startswith(b"/") and line.endswith(b"\n") and b"\0" not in line:
                    return ForwardingFile(path, Path(os.fsdecode(line[:-1])))
    return None


def _possible_paths(data_dir: Path) -> Iterator[Path]:
    """Yield the file's paths, the best first. The parent may be read-only, or may have moved too."""
    real = Path(os.path.realpath(data_dir))
    for directory in (*real.parents, real):
        name = "%2F".join(real.relative_to(directory).parts)
        yield directory / f"{name}{_SUFFIX}"


def _is_trusted(path: Path) -> bool:
    """Return True unless another user may have put the file into a shared directory, such as /tmp."""
    found = path.lstat()
    return stat.S_ISREG(found.st_mode) and found.st_uid in (os.geteuid(), path.parent.stat().st_uid)


def _copy_directory(source: DataDirectory, target: DataDirectory) -> None:
    """Copy the journal last, so that the next start repeats an unfinished copy."""
    with ExitStack() as locked:
        for directory in (source, target):
            with opening(directory):
                locked.callback(directory.unlock)
        try:
            for pattern in _OTHER_FILES:
                for file in source.path.glob(pattern):
                    _copy_file(file, target, file.name)
            if source.exists(FILE):
                _copy_file(source.path / FILE, target, _NEW)
                target.rename(_NEW, FILE)
            target.sync_names()
        except OSError as error:
            raise StartError(
                f"node.data_dir: cannot copy the stored data from the moved directory {source.path} to {target.path}: "
                f"{error.strerror}; free some space, or set node.data_dir to the moved directory"
            ) from None


def _copy_file(file: Path, target: DataDirectory, name: str) -> None:
    shutil.copy2(file, target.path / name)
    with target.open(name, "ab") as copy:
        target.sync(copy)


def _remove(file: Path) -> None:
    with suppress(OSError):
        file.unlink()
