"""Folders whose files a component is made of: it begins anew when one of them has changed."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Final

from wampha.filewatch import FileWatch, Fingerprints
from wampha.routing.ports import Clock, Workers

EVERY_S: Final = 1.0
FILES_MAX: Final = 10_000  # that are looked at below one folder: some 50 ms of a thread's time
# Nobody writes these by hand, and programs do while they run.
_PASSED_OVER: Final = frozenset(("__pycache__", "node_modules"))


def watch(folders: Iterable[str], changed: Callable[[], None], *, clock: Clock, workers: Workers) -> FileWatch:
    """Call `changed` whenever a file in or below one of the folders has come, gone or changed; to be started."""
    places = tuple(map(Path, folders))
    return _DirectoryWatch(files=lambda: places, changed=changed, every_s=EVERY_S, clock=clock, workers=workers)


class _DirectoryWatch(FileWatch):
    def fingerprints(self, files: Iterable[Path]) -> Fingerprints:
        """Return one fingerprint per directory, which covers all files below it."""
        return {directory: _mark(directory) for directory in files}


def _mark(folder: Path) -> tuple[int, int, int]:
    files = list(islice(_files(str(folder)), FILES_MAX))
    return len(files), sum(size for _, size, _ in files), hash(frozenset(files))


def _files(folder: str) -> Iterator[tuple[str, int, int]]:
    """Path, size and time of each file; those that nobody may read are not there."""
    for place, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if not name.startswith(".") and name not in _PASSED_OVER]
        for name in names:
            if name.startswith("."):
                continue
            path = os.path.join(place, name)
            try:
                found = os.stat(path)
            except OSError:
                continue
            yield path, found.st_size, found.st_mtime_ns
