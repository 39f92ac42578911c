"""Store the list of voters that is in effect, so that a restart with another `cluster.voters` cannot split the cluster.

The file `NAME.voters` has the line "wampha voters 1", and then one line of JSON (protocol rule 93). Its key
`checksum` is optional: releases up to 0.12.0 ignore it, and write none (rule 426).
"""

from __future__ import annotations

import os
import zlib
from contextlib import suppress
from pathlib import Path
from threading import RLock, Thread
from typing import Final

import msgspec

from wampha.ledger.frames import VoterList
from wampha.limits import KIB
from wampha.system.logger import Logger
from wampha.system.supported import sync_data

_HEAD: Final = b"wampha voters 1\n"
_BYTES_MAX: Final = 64 * KIB
_CLOSE_S: Final = 1.0  # the longest wait for the last write


class _Content(msgspec.Struct, frozen=True):
    cluster: str  # the value of `cluster.name`
    version: tuple[int, int, int]  # `cluster`, `term` and `number` of the `VoterList`
    voters: dict[str, str]  # name -> host:port
    checksum: int | None = None

    def expected_checksum(self) -> int:
        return zlib.crc32(msgspec.json.encode((self.cluster, self.version, self.voters)))

    def check(self) -> None:
        """Raise ValueError if the content has a checksum that does not match."""
        if self.checksum not in (None, self.expected_checksum()):
            raise ValueError("the checksum is wrong")


class VoterListFile:
    """The file with a node's list of voters. It is read at startup, and written in a thread. Errors are only logged."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, directory: Path, node: str, cluster: str, *, load: bool = True) -> None:
        self._path: Final = directory / f"{node}.voters"
        self._cluster: Final = cluster
        self._lock: Final = RLock()  # guards the next two attributes, and `_latest`
        self._pending: bytes | None = None
        self._writer: Thread | None = None
        self.lacks_checksum = False
        self.loaded: Final = self._read() if load else None
        self._latest = self.loaded

    def save(self, voters: VoterList) -> None:
        content = _Content(self._cluster, (voters.cluster, voters.term, voters.number), dict(voters.voters))
        content = msgspec.structs.replace(content, checksum=content.expected_checksum())
        with self._lock, suppress(RuntimeError):  # the process may not start another thread
            self._latest = voters
            self._pending = _HEAD + msgspec.json.encode(content) + b"\n"
            if self._writer is None:
                writer = Thread(target=self._write_pending, daemon=True)
                writer.start()
                self._writer = writer

    def rewrite(self) -> None:
        """Write the latest list again, and wait briefly for that. Any thread may call this."""
        with self._lock:
            if self._latest is not None:
                self.save(self._latest)
        self.close()

    def close(self) -> None:
        if writer := self._writer:
            writer.join(_CLOSE_S)

    def _read(self) -> VoterList | None:
        try:
            with self._path.open("rb") as file:
                found = msgspec.json.decode(file.read(_BYTES_MAX).removeprefix(_HEAD), type=_Content)
            found.check()
            voters = msgspec.convert((*found.version, list(found.voters.items())), VoterList)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, RecursionError) as error:
            self._log.warn("cannot read {path}, so cluster.voters counts: {error}", path=self._path, error=str(error))
            return None
        self.lacks_checksum = found.checksum is None
        return voters if found.cluster == self._cluster else None

    def _write_pending(self) -> None:
        while content := self._take_pending():
            try:
                self._replace(content)
            except Exception as error:  # this thread must go on, or no later list would be written
                self._log.warn(
                    "cannot write {path}: {why}; repair that before you change cluster.voters",
                    path=self._path,
                    why=getattr(error, "strerror", None) or type(error).__name__,
                )

    def _take_pending(self) -> bytes | None:
        with self._lock:
            content = self._pending
            self._pending = None
            if content is None:
                self._writer = None
            return content

    def _replace(self, content: bytes) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)  # an observer has no journal that creates it
        temporary = self._path.with_name(f"{self._path.name}.new")
        with open(temporary, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(content)
            file.flush()
            sync_data(file.fileno())
        temporary.replace(self._path)
        directory = os.open(self._path.parent, os.O_RDONLY)
        with suppress(OSError):  # some file systems cannot sync a directory
            os.fsync(directory)
        os.close(directory)
