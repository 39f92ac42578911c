"""Disks for nodes on a manual clock. With a real thread, the machine's load would decide when a write ends."""

from pathlib import Path
from typing import IO, Any, Final

from wampha.ledger.disk.data_directory import DataDirectory


class _Directory(DataDirectory):
    """A real directory without a writer thread, and without real syncs of files."""

    writer: Any = None

    def start(self, writer: Any) -> None:
        self._slow_start.cancel()
        self.writer = writer

    def sync(self, file: IO[bytes]) -> None:
        file.flush()


class SteppedDisks:
    """The data directories of the nodes in this process. They work only in `finish_queued`."""

    def __init__(self) -> None:
        self._directories: Final[list[_Directory]] = []

    def open_directory(self, path: Path) -> DataDirectory:
        self._directories.append(_Directory(path))
        return self._directories[-1]

    def finish_queued(self, now: float) -> None:
        for directory in self._directories:
            writer = directory.writer
            while writer and writer.finished < writer.submitted:
                writer.step(now, wait=False)
