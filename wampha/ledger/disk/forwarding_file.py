"""Let a node find its moved data directory after a crash (protocol rule 448). All functions block on the disk.

The *forwarding file* `NAME.wampha-moved` names its format and the new place. It lies beside the configured path, since
anything at that path would obstruct an operator who moves the directory back, or who puts a link there.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from wampha.ledger.disk.journal_file import FILE

_SUFFIX: Final = ".wampha-moved"
_HEAD: Final = b"wampha moved 1\n"
_MARK: Final = ".wampha-forwarded"  # an empty file in the new place, without which no node follows to that place
_LINE_BYTES: Final = 4096  # the longest path on Linux, and a newline


class ForwardingFile(NamedTuple):
    """A file that names the new place of a data directory."""

    path: Path
    place: Path

    def remove(self) -> None:
        remove_mark(self.place)
        with suppress(OSError):
            self.path.unlink()


def place_at_start(data_dir: Path) -> Path:
    """Return the directory that a node with this `node.data_dir` must use."""
    found = read(data_dir)
    if found and os.path.exists(found.place / _MARK) and not os.path.exists(data_dir / FILE):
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


def write(data_dir: Path, place: Path) -> ForwardingFile | None:
    """Write the file so that it survives a power failure. Return None if no directory accepts it."""
    for path in _possible_paths(data_dir):
        with suppress(OSError):
            _create(path, _HEAD + os.fsencode(place) + b"\n")
            _create(place / _MARK, b"")
            return ForwardingFile(path, place)
    return None


def remove_mark(directory: Path) -> bool:
    """Let no forwarding file lead to this directory any longer. Return True if one could."""
    try:
        (directory / _MARK).unlink()
    except OSError:
        return False
    return True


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


def _create(path: Path, content: bytes) -> None:
    """Create or replace the file. After a failure, such as a lack of file descriptors, an existing one stays whole."""
    new = path.with_name(f"{path.name}.new")
    new.unlink(missing_ok=True)
    try:
        with open(new, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        new.replace(path)
    except OSError:  # a full disk would otherwise get an empty file at each possible path
        new.unlink(missing_ok=True)
        raise
    with suppress(OSError):  # some file systems cannot sync a directory
        directory = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
