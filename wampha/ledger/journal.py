"""Persist retained events, event histories and login cookies in a file in `node.data_dir`.

The file holds a snapshot of these tables, followed by the commands applied since (`journal_file.py`). When it has grown
much larger than its snapshot, the running node rewrites it. Sessions, subscriptions and registrations are not
persisted; clients recreate them.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import IO, Final

import msgspec

from wampha.errors import StartError
from wampha.ledger import backup_file
from wampha.ledger.data_directory import DataDirectory
from wampha.ledger.journal_file import COMMAND, END, FILE, HEADS, NAME, NUMBER_BYTES, PIECE, Frame, FrameReader, pack
from wampha.ledger.journal_replay import REPLAY_OWNER, Replay
from wampha.ledger.journal_writer import JournalWriter
from wampha.ledger.kept_journals import keep_damaged
from wampha.ledger.stored_data import StoredData, next_generation, persistent_part
from wampha.limits import MIB
from wampha.logger import Logger
from wampha.problems import Problem
from wampha.state.commands import (
    Command,
    EndPeriod,
    ExtendedKeep,
    ForgetCookie,
    Keep,
    RememberCookie,
    UnreadableError,
    encode,
)
from wampha.state.machine import Machine
from wampha.state.snapshot import Encoder
from wampha.state.tables import Tables

REWRITE_BYTES: Final = 16 * MIB  # rewrite the file when its commands exceed its snapshot's size by this much
WAITING_BYTES_MAX: Final = 64 * MIB  # queue limit if the disk hangs; a later rewrite saves the skipped commands
RETRY_S: Final = 10.0  # minimum time between two rewrites, also after a failure
HANGING_S: Final = 2.0  # a disk hangs if it finishes no operation in this time (protocol rule 69)
VOTER_FILE: Final = "voter.json"
_SNAPSHOT_QUEUE_BYTES: Final = 4 * MIB  # pause a rewrite while more than this is queued for the disk
_SPEED_UP_BYTES: Final = 4 * MIB  # per this many bytes of new commands, a rewrite adds one piece per tick
_URGENT_PIECES: Final = 10  # per tick while the old file is outdated; at most 20 ms of work
_CLOSE_S: Final = 3.0  # timeout for the final writes
_POLL_S: Final = 0.001  # polling interval during the final writes
_PERSISTED: Final = frozenset((Keep, ExtendedKeep, RememberCookie, ForgetCookie, EndPeriod))
_PERSISTED_TAGS: Final = frozenset(kind.__struct_config__.tag for kind in _PERSISTED)
_TAG_OFFSET: Final = 2  # in an encoded command, after the version and the MessagePack array's length
_TOO_SLOW: Final = "the disk is too slow"
_HANGS: Final = "the disk does not respond"
_UNWRITABLE: Final = (
    "node.data_dir: cannot write {path}: {failure}; the file lacks new retained events, histories and cookies; "
    "free some space or repair the disk; the node keeps serving and retrying"
)
_ADVICE: Final = "start the release that wrote it, or move the file away to start without its data"
_log: Final = Logger(namespace="wampha.ledger")


class VoterRecord(msgspec.Struct, frozen=True):
    """The content of `voter.json`, which says which node of which cluster the data directory belongs to.

    `generation` is the highest cluster number that this voter has stored data for or promised to join. The number rises
    each time the voters create a new cluster.

    The file has no format number, so these keys must keep their names, types and meaning. A new key needs a default:
    earlier releases ignore it, and drop it when they write the file. Any other change needs a second file.
    """

    cluster: str
    node: str
    generation: int = 0


class Journal:
    """The file that persists a node's retained events, event histories and login cookies.

    It locks its directory until `close`, or until the process ends.
    """

    _log = Logger(namespace="wampha.ledger")

    def __init__(
        self, directory: DataDirectory, machine: Machine, wall_ms: Callable[[], int], voter: VoterRecord | None = None
    ) -> None:
        """Create and lock the directory, and load the journal into the empty `machine`. Raises StartError.

        A standalone node passes no `voter`, and appends to the existing file. With `voter`, the file stays unchanged
        until `restart` is called.
        """
        self.path: Final = directory.path / FILE
        self.voter = voter
        self.generation: int | None = None  # None in format 1
        self.failure: str | None = None  # the reason why the journal cannot be written now
        self.damage: str | None = None  # describes the damage that was found at startup
        self._directory: Final = directory
        self._wall_ms: Final = wall_ms
        self._encoder: Encoder | None = None  # encodes the snapshot during a rewrite
        self._frames_since_snapshot = bytearray()
        self._gap = False  # the file lacks a change, so no later one may be appended until the next rewrite
        self._awaited = 0  # the value of `_writer.finished` once the last rewrite and pledge are on the disk
        self._retry_at = 0.0
        self._moved = (-1, 0.0)  # the writer's progress, and when it was last seen idle or advancing
        with ExitStack() as opened:
            opened.callback(directory.unlock)
            try:
                directory.lock()
                self._loaded: StoredData | None = self._open(machine, opened)
            except OSError as error:
                raise StartError(f"node.data_dir: {_directory_error(directory, error)}") from None
            except RuntimeError as error:  # the writer thread cannot start, for example at a container's process limit
                raise StartError(f"node.data_dir: {error}; raise this process's limit on threads (tasks)") from None
            opened.pop_all()
        self.index = self._loaded.last_index  # the log index of the last change
        self.tables: Tables | None = None if voter else machine.tables  # the tables that the file follows
        if not voter:
            self._resume(self.take_loaded())

    # ---- loading

    def take_loaded(self) -> StoredData:
        """Return the data that was read from disk at startup, and drop the reference to it. Call this only once."""
        loaded, self._loaded = self._loaded, None
        assert loaded is not None
        return loaded

    def _open(self, machine: Machine, opened: ExitStack) -> StoredData:
        directory = self._directory
        if self.voter:
            directory.check_writable()
            self.voter = read_voter(directory, self.voter)
        data, whole, snapshot_ends = StoredData(tables=machine.tables), 0, 0
        if directory.exists(FILE):
            with directory.open(FILE, "rb") as file:
                if file_format := read_format(file, self.path):
                    replay, frames = Replay(machine, file_format), FrameReader(file)
                    data = self._replay(replay, frames)
                    whole, snapshot_ends = frames.offset, replay.snapshot_ends
                    self.generation = replay.generation if file_format > 1 else None
        appended = None if self.voter or data.damaged else opened.enter_context(directory.open(FILE, "ab"))
        if appended:
            appended.truncate(whole)  # after a torn write, new records would be unreadable
            appended.seek(whole)
            if not whole:
                appended.write(HEADS[1])
                appended.flush()
                directory.sync_names()
        self._writer = JournalWriter(directory, appended, snapshot_ends, self.generation)
        return data

    def _replay(self, replay: Replay, frames: FrameReader) -> StoredData:
        try:
            data = replay.load(frames)
        except UnreadableError as error:
            raise StartError(f"node.data_dir: {self.path} cannot be read: {error} {_ADVICE}") from None
        if data.damaged:
            kept = keep_damaged(self._directory)
            loss = "Some stored events may be missing or outdated, and all login cookies are forgotten"
            if self.voter:
                loss += ", unless another voter has the data"
            self.damage = (
                f"{self.path} was damaged after byte {frames.offset}, and only its intact records were read. {loss}. "
                f"Check the disk. The original is saved as {self.path.with_name(kept)}"
            )
            self._log.error("node.data_dir: {sentence}", sentence=self.damage)
        elif frames.torn_bytes:
            self._log.warn(
                "dropped an incomplete write: the last {torn} bytes of {path}", torn=frames.torn_bytes, path=self.path
            )
        return data

    def _resume(self, data: StoredData) -> None:
        """Prepare a standalone node's loaded file for appending: expire cookies, and rewrite the file if it is damaged.

        If a cluster's voter wrote the file, raise its generation number, because the data now diverges from the
        cluster's.
        """
        expired = data.expire_cookies(self._wall_ms())
        if self.generation is not None:
            self.generation = next_generation(self.generation, self._wall_ms())
            self._writer.append(self._end_frame())
        if data.damaged:
            self.restart(data.tables, self.generation, self.index)
        elif expired:
            self.add(self.index, EndPeriod(REPLAY_OWNER, data.tables.cookies.period - 1))

    # ---- writing

    def add(self, index: int, command: Command) -> None:
        """Queue an applied command for writing if it changes stored events or cookies. This never blocks or raises."""
        if type(command) in _PERSISTED:
            self.add_encoded(index, encode(command))

    def add_encoded(self, index: int, command: bytes) -> None:
        """Queue an applied, encoded command for writing if it changes stored events or cookies.

        If the queue is full, skip this and all later commands, until a rewrite of the whole file saves their effect.
        """
        if command[_TAG_OFFSET] not in _PERSISTED_TAGS:
            return
        self.index = index
        content = command if self.generation is None else index.to_bytes(NUMBER_BYTES) + command
        frame = pack(Frame(COMMAND, self._wall_ms(), content))
        if self.generation is None and command[0] > 2:  # format 1 has no indexes, but they number the ordered events
            frame = pack(Frame(END, self._wall_ms(), (index - 1).to_bytes(NUMBER_BYTES))) + frame
        if self._encoder:
            self._frames_since_snapshot += frame
        if self._gap or self._writer.queued_bytes > WAITING_BYTES_MAX:
            self._gap = True
        else:
            self._writer.append(frame)

    def restart(self, tables: Tables, generation: int | None, index: int) -> None:
        """Begin to replace the journal with a snapshot of `tables`, which are at the log index `index`.

        `ticked` continues the work. The old file stays valid until the new one is complete (protocol rule 62).
        """
        self.tables, self.generation, self.index, self._gap = tables, generation, index, True
        self._begin_rewrite()

    def pledge(self, generation: int) -> None:
        """Queue a write to `voter.json` that records this voter's promise to join the new cluster number `generation`.

        Even after a restart, the voter then helps to create only clusters with a higher number (protocol rule 64).
        """
        assert self.voter is not None
        self.voter = msgspec.structs.replace(self.voter, generation=max(generation, self.voter.generation))
        self._writer.store(VOTER_FILE, msgspec.json.encode(self.voter) + b"\n")
        self._awaited = self._writer.submitted

    @property
    def busy(self) -> bool:
        """True while a rewrite of the journal or a write of `voter.json` has neither reached the disk nor failed."""
        return self._encoder is not None or self._writer.finished < self._awaited

    @property
    def progress(self) -> int:
        """A number that rises with each finished disk operation."""
        return self._writer.finished + self._writer.syncs

    def ticked(self, now: float) -> None:
        """Report disk faults, and start or continue to rewrite the journal if it is too long or a write has failed.

        Call this on every tick of the ledger.
        """
        writer = self._writer
        if self._encoder:
            self._continue_rewrite(self._encoder)
        hangs = self._hangs(now)
        if self.busy and not writer.failure:  # an earlier failure ends only when the rewrite has succeeded
            self._report(_HANGS if hangs else None if self.failure == _HANGS else self.failure)
            return
        failure = writer.failure or (_TOO_SLOW if self._gap else None)
        self._report(failure or (_HANGS if hangs else None))
        long = writer.length > REWRITE_BYTES + 2 * writer.snapshot_bytes
        if (failure or long) and self.tables and now >= self._retry_at and writer.queued_bytes < _SNAPSHOT_QUEUE_BYTES:
            self._retry_at = now + RETRY_S
            self._begin_rewrite()

    def close(self) -> None:
        """Write the queued data, waiting at most three seconds, and unlock the directory.

        If the disk hangs for longer, the directory stays locked until the process ends.
        """
        writer, until = self._writer, time.monotonic() + _CLOSE_S
        if self.tables and (writer.failure or self._gap):  # try again: an operator may have freed disk space just now
            self.restart(self.tables, self.generation, self.index)
            while self._encoder and time.monotonic() < until:
                self._continue_rewrite(self._encoder)
                time.sleep(_POLL_S)
        ended = writer.close(max(0.0, until - time.monotonic()))
        self._report(writer.failure or (None if ended and not self._gap else _TOO_SLOW))
        if ended:
            self._directory.unlock()

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for `wampha status` if the journal cannot be written, and one if it was damaged at startup.

        The second one remains until the node restarts.
        """
        if self.damage:
            yield Problem("journal_damaged", f"{self.damage}. Restart this node to clear this report")
        if self.failure:
            yield Problem("journal_unwritable", _UNWRITABLE.format(path=self.path, failure=self.failure))

    def _hangs(self, now: float) -> bool:
        writer = self._writer
        if self.progress != self._moved[0] or not (writer.syncing or writer.finished < writer.submitted):
            self._moved = (self.progress, now)
        return now - self._moved[1] > HANGING_S

    def _end_frame(self) -> bytes:
        generation = b"" if self.generation is None else self.generation.to_bytes(NUMBER_BYTES)
        return pack(Frame(END, self._wall_ms(), self.index.to_bytes(NUMBER_BYTES) + generation))

    def _begin_rewrite(self) -> None:
        """Start a new file with a snapshot of the persistent tables."""
        assert self.tables is not None
        self._encoder = Encoder(persistent_part(self.tables))
        self._frames_since_snapshot = bytearray(self._end_frame())
        self._writer.begin(HEADS[1 if self.generation is None else 2])
        if self.voter:
            self.pledge(self.generation or 0)  # also names the owner of a new directory

    def _continue_rewrite(self, encoder: Encoder) -> None:
        """Queue the next snapshot pieces for the new file. After the last, add newer commands and replace the old file.

        The more commands have arrived since the snapshot, the more pieces one call writes. Otherwise a rewrite might
        never finish under load. Abandon the rewrite after a write error, or if those commands exceed
        `WAITING_BYTES_MAX`.
        """
        writer = self._writer
        if writer.failure or len(self._frames_since_snapshot) > WAITING_BYTES_MAX:
            self._encoder = None
            return
        for _ in range((_URGENT_PIECES if self._gap else 1) + len(self._frames_since_snapshot) // _SPEED_UP_BYTES):
            if writer.queued_bytes > _SNAPSHOT_QUEUE_BYTES:
                return
            if not (piece := encoder.piece()):
                writer.fill(self._frames_since_snapshot)
                writer.replace(self.generation)
                self._awaited = writer.submitted
                self._encoder, self._frames_since_snapshot, self._gap = None, bytearray(), False
                return
            writer.fill(pack(Frame(PIECE, self._wall_ms(), piece)))

    def _report(self, failure: str | None) -> None:
        """Set `failure`. Log once when writing starts to fail, and once when it works again."""
        if failure and not self.failure:
            self._log.error(_UNWRITABLE, path=self.path, failure=failure)
        elif self.failure and not failure:
            self._log.info("node.data_dir: {path} is writable again", path=self.path)
        self.failure = failure


def read_voter(directory: DataDirectory, own: VoterRecord) -> VoterRecord:
    """Read `voter.json`, which names the directory's node. Return `own` if the file is missing or damaged.

    Raise StartError if it names another node or cluster than `own` does.
    """
    if not directory.exists(VOTER_FILE):
        return own
    path = directory.path / VOTER_FILE
    try:
        with directory.open(VOTER_FILE, "rb") as file:
            found = msgspec.json.decode(file.read(MIB), type=VoterRecord)
    except ValueError as error:
        _log.warn("{path} is damaged and will be replaced: {error}", path=path, error=str(error))
        return own
    if (found.cluster, found.node) != (own.cluster, own.node):
        raise StartError(
            f"node.data_dir: {path.parent} belongs to node {found.node!r} of cluster {found.cluster!r}, but this "
            f"is node {own.node!r} of cluster {own.cluster!r}; give this node its own directory, or delete {path} "
            "to use that data here"
        )
    return found


def read_format(file: IO[bytes], path: Path) -> int | None:
    """Read the first line, and return the file's format. Return None for an empty file or a torn first write."""
    head = file.readline(len(HEADS[1]))
    for file_format, known in HEADS.items():
        if head == known:
            return file_format
    if HEADS[1].startswith(head):
        return None
    if head.startswith(backup_file.NAME):
        advice = "move it out of the directory, and run `wampha restore FILE -c CONFIG`"
        raise StartError(f"node.data_dir: {path} is a backup, not a journal; {advice}")
    cause = "a newer release wrote it" if head.startswith(NAME) else "it is not a Wampha journal"
    raise StartError(f"node.data_dir: {path} cannot be read: {cause}; {_ADVICE}")


def _directory_error(directory: DataDirectory, error: OSError) -> str:
    if error.errno == errno.EWOULDBLOCK:
        return f"another process is using the directory {directory.path}; give each node its own"
    advice = "free some space" if error.errno == errno.ENOSPC else "make it writable for the node's user"
    return f"cannot use the directory {directory.path}: {error.strerror}; {advice}, or choose another"
