"""What a node alone keeps over a restart, in a file of `node.data_dir`: retained events, histories, browsers' cookies.

The file begins with a snapshot of these tables and goes on with the commands that have changed them since
(`journal_file.py`). It is written anew while the node works, once it is much longer than what it began with. Sessions
and what they want end with the process: clients bring that back.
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

REWRITE_BYTES: Final = 16 * MIB  # of commands, and as much as the snapshot has, before the file is written anew
WAITING_BYTES_MAX: Final = 64 * MIB  # for a disk that hangs; what comes then is written when it works again
RETRY_S: Final = 10.0  # from a failure to another try
_SNAPSHOT_QUEUE_BYTES: Final = 4 * MIB  # of a snapshot that wait for the disk: a few pieces
_SPEED_UP_BYTES: Final = 4 * MIB  # that came while a snapshot is written; each time as much, one more piece in a turn
_CLOSE_S: Final = 3.0  # for the disk to take the rest
_POLL_S: Final = 0.001  # meanwhile
_TORN_BYTES: Final = 1 * MIB  # that a power failure may have torn; more behind the last whole frame is damage
_PERSISTED: Final = frozenset((Keep, RememberCookie, ForgetCookie, EndPeriod))
_TOO_SLOW: Final = "the disk takes too long"
_ADVICE: Final = "start the release that wrote it, or move the file away, and what it keeps is forgotten"


class Journal:
    """Of one node. No other process can have its folder until `close`, or until this one ends."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(self, directory: Path, machine: Machine, wall_ms: Callable[[], int]) -> None:
        """Make the folder if it is missing, and bring `machine`, which is new, to where the last one was.

        Raises StartError.
        """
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
            except RuntimeError as error:  # as a container with too few processes says it
                raise StartError(f"node.data_dir: {error}; allow this process more tasks") from None
            opened.pop_all()
        self.index: Final = replay.index  # up to which the log has gone
        self._encoder: Encoder | None = None  # of the snapshot with which another file begins
        self._frames_since_snapshot = bytearray()  # frames that came since it was begun
        self._gap = False  # something is in no file, and so nothing that follows may be
        self._replaced = 0  # what `_writer.replaced` is when nothing of the kind is under way
        self._retry_at = 0.0
        self._failing = False
        if expiry:
            self.add(expiry)

    # ---- what a former process has left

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
        elif not HEAD.startswith(head):  # else it is new, or was torn as it began
            cause = "a newer release wrote it" if head.startswith(NAME) else "it is no journal of wampha"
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
        """Take out what is behind the last whole frame: what is written behind it could not be read."""
        if damaged:
            copy = self._path.with_name("journal.damaged")
            self._file.seek(0)
            with open_private(copy, "wb") as other:
                shutil.copyfileobj(self._file, other)
            self._log.error(
                "{path} is damaged behind byte {whole}, and what stood there is forgotten; {copy} is as it was",
                path=self._path,
                whole=whole,
                copy=copy,
            )
        elif torn:
            self._log.warn("the last {torn} bytes of {path} were not written whole", torn=torn, path=self._path)
        self._file.truncate(whole)
        self._file.seek(whole)

    # ---- what is written

    def add(self, command: Command) -> None:
        """The machine has applied it. Nothing is written here, and nothing fails."""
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
        """Go on writing the file anew, or begin with it when that is due; `index`: of the last command applied."""
        writer = self._writer
        if self._encoder:
            self._continue_rewrite(self._encoder)
            return
        if writer.failure is None and writer.replaced < self._replaced:
            return  # the disk is about to have it
        failure = writer.failure or (_TOO_SLOW if self._gap else None)
        self._log_failure_change(failure)
        long = writer.length > REWRITE_BYTES + 2 * writer.snapshot_bytes
        if (failure or long) and now >= self._retry_at and writer.queued_bytes < _SNAPSHOT_QUEUE_BYTES:
            self._retry_at = now + RETRY_S
            self._begin_rewrite(index)

    def close(self, index: int) -> None:
        """Write the rest, and give the folder back; while the disk hangs it is ours until the process has ended."""
        writer, until = self._writer, time.monotonic() + _CLOSE_S
        if writer.failure or self._gap:  # who has made room on a full disk may well restart the node next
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
        """Begin another file, with a snapshot that has no sessions and nodes: those are new in each process."""
        present, kept = self._machine.tables, Tables()
        kept.newest, kept.cookies = present.newest, present.cookies
        kept.kept.archives.update(present.kept.archives)
        self._encoder = Encoder(kept)
        self._frames_since_snapshot = bytearray(pack(Frame(END, self._wall_ms(), index.to_bytes(INDEX_BYTES, "big"))))
        self._writer.begin()

    def _continue_rewrite(self, encoder: Encoder) -> None:
        """One piece in a turn, and more the more has come meanwhile: else there would be no end under load.

        Behind the last one follows what came meanwhile, and the file takes the former one's place.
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
        """Say that nothing is written, and when it is again."""
        if failure and not self._failing:
            self._log.error(
                "node.data_dir: {path} cannot be written: {failure}; what is kept from now on would be lost in a "
                "restart; it is tried again until it works",
                path=self._path,
                failure=failure,
            )
        elif self._failing and not failure:
            self._log.info("node.data_dir: {path} is written again, and has everything", path=self._path)
        self._failing = bool(failure)


def _directory_error(directory: Path, error: OSError) -> str:
    if error.errno == errno.EWOULDBLOCK:
        return f"another process has the folder {directory}; give each node its own"
    return (
        f"the folder {directory} cannot be used: {error.strerror}; make it, for the node's user, or choose another one"
    )
