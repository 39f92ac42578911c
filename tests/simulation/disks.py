"""Simulated disks. The real journal code reads and writes them, in virtual time and without a thread."""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import IO, Any, Final, cast

from tests.simulation.clock import VirtualClock
from wampha.ledger.disk.data_directory import DataDirectory, Task, Writer
from wampha.ledger.frames import VoterList

STEP_S: Final = 0.05  # a disk runs some operations at this interval
READ_S: Final = 0.005  # for one search in segments


@dataclass(eq=False)
class Inode:
    """A file's content."""

    data: bytearray = field(default_factory=bytearray)  # remains when the process is killed
    synced: int = 0  # the number of bytes that are sure to remain after a power failure


@dataclass(eq=False)
class Disk:
    """A machine's disk. It outlives the machine's processes."""

    files: dict[str, Inode] = field(default_factory=dict)
    synced_files: dict[str, Inode] = field(default_factory=dict)  # the names as of the directory's last sync
    full: bool = False
    hanging: bool = False
    read_only: bool = False
    load_s: float = 0.0  # how long a process needs to read its journal
    voters: VoterList | None = None  # the content of NAME.voters, in a copy of a disk

    def synced_content(self, name: str) -> bytes:
        inode = self.synced_files.get(name)
        return bytes(inode.data[: inode.synced]) if inode else b""

    def check_writable(self) -> None:
        if self.read_only:
            raise OSError(errno.EROFS, "Read-only file system")

    def cut_power(self, chance: Random | None) -> None:
        """Lose part of what was not synced, or all of it without `chance`. A file can end at any byte."""
        if chance is None or chance.random() < 0.5:
            self.files = dict(self.synced_files)
        self.synced_files = dict(self.files)
        for inode in self.files.values():
            if chance:
                inode.synced = chance.choice([inode.synced, chance.randint(inode.synced, len(inode.data))])
            del inode.data[inode.synced :]


class WrittenFile(BytesIO):
    """A file that is open for writing."""

    def __init__(self, disk: Disk, inode: Inode) -> None:
        self.disk, self.inode = disk, inode
        super().__init__()

    def write(self, data: Any) -> int:
        self.disk.check_writable()
        self.inode.data += data[: len(data) // 2] if self.disk.full else data
        if self.disk.full:
            raise OSError(errno.ENOSPC, "No space left on device")
        return len(data)

    def writelines(self, lines: Any) -> None:
        self.write(b"".join(lines))

    def truncate(self, size: int | None = None) -> int:
        del self.inode.data[size:]
        self.inode.synced = min(self.inode.synced, len(self.inode.data))
        return len(self.inode.data)

    def seek(self, offset: int, whence: int = 0) -> int:
        assert offset == len(self.inode.data)
        return offset

    def tell(self) -> int:
        return len(self.inode.data)


class SimulatedDirectory(DataDirectory):
    """One process's view of a disk."""

    def __init__(self, disk: Disk, clock: VirtualClock, chance: Random) -> None:
        super().__init__(Path("/data"))
        self._disk, self._clock, self._chance = disk, clock, chance
        self._writer: Writer | None = None
        self._queued_reads = deque[Callable[[], None]]()

    def kill(self) -> None:
        """Drop the queued writes, as the end of the process does."""
        self._writer = None

    def lock(self) -> None:
        pass

    def check_writable(self) -> None:
        pass

    def exists(self, name: str) -> bool:
        return name in self._disk.files

    def names(self) -> list[str]:
        return [name for name in self._disk.files if "/" not in name]

    def names_in(self, subdirectory: str) -> list[str]:
        return [name.partition("/")[2] for name in self._disk.files if name.startswith(f"{subdirectory}/")]

    def make_subdirectory(self, name: str) -> None:
        self._disk.check_writable()
        self._disk.files[name] = Inode()
        self.sync_names()

    def remove_subdirectory(self, name: str) -> None:
        if not self.names_in(name):
            self.remove(name)

    def size_and_time(self, name: str) -> tuple[int, float]:
        return len(self._disk.files[name].data), 0.0

    def space(self) -> tuple[int, int]:
        return 0 if self._disk.full else 10**9, 10**9

    def is_copy(self, name: str, other_name: str) -> bool:
        return self._disk.files[name].data == self._disk.files[other_name].data

    def open(self, name: str, mode: str) -> IO[bytes]:
        if mode == "rb":
            if name not in self._disk.files:
                raise FileNotFoundError(errno.ENOENT, "No such file or directory")
            return BytesIO(self._disk.files[name].data)
        self._disk.check_writable()
        if mode == "wb" or name not in self._disk.files:
            self._disk.files[name] = Inode()
        return WrittenFile(self._disk, self._disk.files[name])

    def sync(self, file: IO[bytes]) -> None:
        inode = cast(WrittenFile, file).inode
        inode.synced = len(inode.data)

    def sync_names(self) -> None:
        self.sync_names_in("")

    def sync_names_in(self, subdirectory: str) -> None:
        disk = self._disk
        others = {name: inode for name, inode in disk.synced_files.items() if name.rpartition("/")[0] != subdirectory}
        own = {name: inode for name, inode in disk.files.items() if name.rpartition("/")[0] == subdirectory}
        disk.synced_files = others | own

    def is_unchanged(self, name: str, file: IO[bytes], length: int) -> bool:
        return self._disk.files.get(name) is cast(WrittenFile, file).inode and file.tell() == length

    def rename(self, name: str, new_name: str) -> None:
        self._disk.check_writable()
        self._disk.files[new_name] = self._disk.files.pop(name)

    def remove(self, name: str) -> None:
        self._disk.files.pop(name, None)

    def keep(self, name: str, second_name: str) -> None:
        self._disk.files[second_name] = self._disk.files[name]

    def read_later(self, read: Callable[[], None]) -> None:
        self._queued_reads.append(read)
        if len(self._queued_reads) == 1:
            self._read_after(READ_S)

    def _read(self) -> None:
        if self._writer is None:
            return
        if not self._disk.hanging:
            self._queued_reads[0]()
            self._queued_reads.popleft()
        if self._queued_reads:
            self._read_after(STEP_S if self._disk.hanging else READ_S)

    def _read_after(self, delay_s: float) -> None:
        self._clock.call_later(delay_s, self._read)

    def run(self, task: Task, wait_s: float) -> None:
        if self._disk.load_s:
            self._clock.call_later(STEP_S, self._load, task, 0)
        else:
            task.run()

    def _load(self, task: Any, steps: int) -> None:
        steps += not self._disk.hanging
        task.frames = SimpleNamespace(offset=steps)
        if self._writer and steps * STEP_S >= self._disk.load_s:
            task.run()
        elif self._writer:
            self._clock.call_later(STEP_S, self._load, task, steps)

    def start(self, writer: Writer) -> None:
        self._writer = writer
        self._clock.call_later(STEP_S, self._work)

    def join(self, within_s: float) -> bool:
        while self._writer and not self._disk.hanging:
            self._step(self._writer)
        return self._writer is None

    def _work(self) -> None:
        for _ in range(0 if self._disk.hanging else self._chance.randint(1, 5)):
            if self._writer:
                self._step(self._writer)
        if self._writer:
            self._clock.call_later(STEP_S, self._work)

    def _step(self, writer: Writer) -> None:
        if not writer.step(self._clock.time, wait=False):
            self._writer = None
