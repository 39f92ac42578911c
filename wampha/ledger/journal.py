"""Persist a standalone node's retained events, event histories and cookies in a file in `node.data_dir`.

The file holds a snapshot of these tables, followed by the commands applied since (`journal_file.py`). When it has grown
much larger than its snapshot, the running node rewrites it. Sessions, subscriptions and registrations are not
persisted; clients recreate them.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from wampha.errors import StartError
from wampha.ledger.journal_file import (
    COMMAND,
    END,
    HEAD,
    INDEX_BYTES,
    NAME,
    PIECE,
    Frame,
    JournalWriter,
    frames,
    open_private,
    pack,
    sync_directory,
)
from wampha.ledger.journal_replay import Replay
from wampha.limits import MIB
from wampha.logger import Logger
from wampha.state.commands import Command, EndPeriod, ForgetCookie, Keep, RememberCookie, UnreadableError, encode
from wampha.state.machine import Machine
from wampha.state.snapshot import Encoder
from wampha.state.tables import Tables

REWRITE_BYTES: Final = 16 * MIB  # rewrite the file when its commands exceed its snapshot's size by this much
WAITING_BYTES_MAX: Final = 64 * MIB  # queue limit if the disk hangs; a later rewrite saves the skipped commands
RETRY_S: Final = 10.0  # minimum time between two rewrites, also after a failure
_SNAPSHOT_QUEUE_BYTES: Final = 4 * MIB  # pause a rewrite while more than this is queued for the disk
_SPEED_UP_BYTES: Final = 4 * MIB  # per this many bytes of new commands, a rewrite adds one piece per tick
_CLOSE_S: Final = 3.0  # timeout for the final writes
_POLL_S: Final = 0.001  # polling interval during the final writes
_TORN_BYTES: Final = 1 * MIB  # a power failure can tear this much at the end of the file; more means damage
_PERSISTED: Final = frozenset((Keep, RememberCookie, ForgetCookie, EndPeriod))
_TOO_SLOW: Final = "the disk is too slow"
_ADVICE: Final = "start the release that wrote it, or move the file away to start without its data"


class Journal:
    """A node's journal. It locks its directory until `close`, or until the process ends."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, directory: Path, machine: Machine, wall_ms: Callable[[], int]) -> None:
        """Create the directory if necessary, and load the journal into the empty `machine`. Raises StartError."""
        self._path: Final = directory / "journal"
        self._machine: Final = machine
        self._wall_ms: Final = wall_ms
        with ExitStack() as opened:
            try:
                directory.mkdir(mode=0o700, exist_ok=True)
                self._lock: Final = opened.enter_context(open_private(directory / "lock", "ab"))
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._file: Final = opened.enter_context(open_private(self._path, "a+b"))
                replay = self._restore()
                expiry = replay.end(wall_ms())
                self._writer: Final = JournalWriter(self._path, self._file, replay.snapshot_ends)
            except OSError as error:
                raise StartError(f"node.data_dir: {_directory_error(directory, error)}") from None
            except RuntimeError as error:  # the writer thread cannot start, for example at a container's process limit
                raise StartError(f"node.data_dir: {error}; raise this process's limit on threads (tasks)") from None
            opened.pop_all()
        self.index: Final = replay.index  # the last log index after loading
        self._encoder: Encoder | None = None  # encodes the snapshot during a rewrite
        self._frames_since_snapshot = bytearray()
        self._gap = False  # a command was skipped, so no later one may be appended until the next rewrite
        self._replaced = 0  # the value of `_writer.replaced` once all rewrites have finished
        self._retry_at = 0.0
        self._failing = False
        if expiry:
            self.add(expiry)

    # ---- loading

    def _restore(self) -> Replay:
        file = self._file
        file.seek(0)
        head = file.readline(len(HEAD))
        replay = Replay(self._machine)
        if head == HEAD:
            try:
                for frame in frames(file):
                    replay.add(frame, file.tell())
            except UnreadableError as error:
                raise StartError(f"node.data_dir: {self._path} cannot be read: {error} {_ADVICE}") from None
        elif not HEAD.startswith(head):  # a prefix of HEAD means a new file, or a torn first write
            cause = "a newer release wrote it" if head.startswith(NAME) else "it is not a Wampha journal"
            raise StartError(f"node.data_dir: {self._path} cannot be read: {cause}; {_ADVICE}")
        whole = file.tell() if head == HEAD and not replay.in_snapshot else 0
        torn = file.seek(0, os.SEEK_END) - whole
        self._truncate(whole, torn, damaged=replay.in_snapshot or torn > _TORN_BYTES)
        if not whole:
            file.write(HEAD)
            file.flush()
            sync_directory(self._path.parent)
        return replay

    def _truncate(self, whole: int, torn: int, *, damaged: bool) -> None:
        """Cut the file after its last complete record, so that new ones are readable. Back up a damaged file first."""
        if damaged:
            copy = self._path.with_name("journal.damaged")
            self._file.seek(0)
            with open_private(copy, "wb") as other:
                shutil.copyfileobj(self._file, other)
            self._log.error(
                "{path} is damaged after byte {whole}; the rest is dropped; the original is saved as {copy}",
                path=self._path,
                whole=whole,
                copy=copy,
            )
        elif torn:
            self._log.warn("dropped an incomplete write: the last {torn} bytes of {path}", torn=torn, path=self._path)
        self._file.truncate(whole)
        self._file.seek(whole)

    # ---- writing

    def add(self, command: Command) -> None:
        """Queue an applied command that changes persistent tables. If the queue is full, a later rewrite saves it.

        This never blocks or raises.
        """
        if type(command) not in _PERSISTED:
            return
        frame = pack(Frame(COMMAND, self._wall_ms(), encode(command)))
        if self._encoder:
            self._frames_since_snapshot += frame
        if self._gap or self._writer.queued_bytes > WAITING_BYTES_MAX:
            self._gap = True
        else:
            self._writer.append(frame)

    def ticked(self, now: float, index: int) -> None:
        """Start or continue to rewrite an overlong or failed journal from a snapshot. `index` is the applied index."""
        writer = self._writer
        if self._encoder:
            self._continue_rewrite(self._encoder)
            return
        if writer.failure is None and writer.replaced < self._replaced:
            return  # the writer is still finishing the last rewrite
        failure = writer.failure or (_TOO_SLOW if self._gap else None)
        self._log_failure_change(failure)
        long = writer.length > REWRITE_BYTES + 2 * writer.snapshot_bytes
        if (failure or long) and now >= self._retry_at and writer.queued_bytes < _SNAPSHOT_QUEUE_BYTES:
            self._retry_at = now + RETRY_S
            self._begin_rewrite(index)

    def close(self, index: int) -> None:
        """Write the queued data, waiting at most three seconds, and unlock the directory.

        If the disk hangs for longer, the directory stays locked until the process ends.
        """
        writer, until = self._writer, time.monotonic() + _CLOSE_S
        if writer.failure or self._gap:  # try again: an operator may have freed disk space just before this restart
            self._gap = True
            self._begin_rewrite(index)
            while self._encoder and time.monotonic() < until:
                self._continue_rewrite(self._encoder)
                time.sleep(_POLL_S)
        ended = writer.close(max(0.0, until - time.monotonic()))
        self._log_failure_change(writer.failure or (None if ended and not self._gap else _TOO_SLOW))
        if ended:
            self._lock.close()

    def _begin_rewrite(self, index: int) -> None:
        """Start a new file with a snapshot of the persistent tables, which exclude sessions and nodes."""
        present, kept = self._machine.tables, Tables()
        kept.newest, kept.cookies = present.newest, present.cookies
        kept.kept.archives.update(present.kept.archives)
        self._encoder = Encoder(kept)
        self._frames_since_snapshot = bytearray(pack(Frame(END, self._wall_ms(), index.to_bytes(INDEX_BYTES, "big"))))
        self._writer.begin()

    def _continue_rewrite(self, encoder: Encoder) -> None:
        """Queue the next snapshot pieces for the new file. After the last, add newer commands and replace the old file.

        The more commands have arrived since the snapshot, the more pieces one call writes. Otherwise a rewrite might
        never finish under load.
        """
        writer = self._writer
        if writer.failure or len(self._frames_since_snapshot) > WAITING_BYTES_MAX:
            self._encoder = None
            return
        for _ in range(1 + len(self._frames_since_snapshot) // _SPEED_UP_BYTES):
            if writer.queued_bytes > _SNAPSHOT_QUEUE_BYTES:
                return
            if not (piece := encoder.piece()):
                writer.fill(self._frames_since_snapshot)
                self._replaced = writer.replaced + 1
                writer.replace()
                self._encoder, self._frames_since_snapshot, self._gap = None, bytearray(), False
                return
            writer.fill(pack(Frame(PIECE, self._wall_ms(), piece)))

    def _log_failure_change(self, failure: str | None) -> None:
        """Log once when writing starts to fail, and once when it works again."""
        if failure and not self._failing:
            self._log.error(
                "node.data_dir: cannot write {path}: {failure}; a restart would lose new retained events, histories "
                "and cookies; the node keeps retrying",
                path=self._path,
                failure=failure,
            )
        elif self._failing and not failure:
            self._log.info("node.data_dir: {path} is writable again and up to date", path=self._path)
        self._failing = bool(failure)


def _directory_error(directory: Path, error: OSError) -> str:
    if error.errno == errno.EWOULDBLOCK:
        return f"another process is using the directory {directory}; give each node its own"
    return f"cannot use the directory {directory}: {error.strerror}; create it for the node's user, or choose another"
