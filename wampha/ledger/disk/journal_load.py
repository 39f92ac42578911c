"""Open and read the journal in `node.data_dir`, together with the files that describe it.

A journal has a `LoadingPhase` until it begins to record a node's tables. In that phase, a `JournalLoad` reads the file,
and gives a `LoadedJournal`. The journal takes its data and position from that, and keeps only the `Findings`.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Final, NamedTuple

import attrs

from wampha.base.metrics import Counters
from wampha.errors import StartError
from wampha.ledger.disk import backup_file
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE, HEADS, NAME, FrameReader
from wampha.ledger.disk.journal_replay import Replay
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.ledger.disk.kept_journals import keep_damaged
from wampha.ledger.disk.lineage import Lineage
from wampha.ledger.disk.stored_data import (
    NO_DATA,
    ContentSummary,
    StoredData,
    describe_content,
    drop_cookies,
    durable_sessions,
    format_time,
    has_events,
    history_events,
    retained_topics,
    summarize,
)
from wampha.ledger.disk.voter_files import (
    INCOMPLETE,
    RESTORED,
    VOTER_FILE,
    LineageRecord,
    VoterRecord,
    read_lineages,
    read_restored_ms,
)
from wampha.state.commands import UnreadableError
from wampha.state.machine import Machine
from wampha.system.logger import Logger

LOAD_WAIT_S: Final = 2.0  # after this time, a voter starts while its journal is still loading (protocol rule 75)
_ADVICE: Final = "start the release that wrote it, or move the file away to start without its data"
_log: Final = Logger(namespace="wampha.ledger")


class Findings(NamedTuple):
    """The facts about the data directory that a node still needs after the loading."""

    damage: str | None = None  # the message about a damaged journal
    stopped_ms: int = 0  # the last time at which the previous run is known to have run
    emptied: bool = False  # a voter has used the directory, but its journal is gone
    has_restore_mark: bool = False  # the file `restored` exists
    restored_ms: int = 0  # the time in that file, if it applies to this journal (protocol rule 77)


class LoadedJournal(NamedTuple):
    """The content of a data directory."""

    data: StoredData
    lineages: LineageRecord
    generation: int | None = None  # None in format 1
    changed: int = 0  # the log index of the last change to the events
    whole_bytes: int = 0  # the file is readable up to here
    snapshot_bytes: int = 0
    commands: int = 0  # after the snapshot
    torn_bytes: int = 0  # the size of an incomplete last write
    damaged_as: str | None = None  # the name under which a damaged file was kept
    findings: Findings = Findings()

    def report(self, path: Path) -> None:
        """Log the faults and the content of the journal at `path`."""
        data = self.data
        if self.findings.damage:
            _log.error("node.data_dir: {sentence}", sentence=self.findings.damage)
        elif data.damaged:
            _log.warn("{path} lacks recent changes, because the last run could not write it", path=path)
        elif self.torn_bytes:
            _log.warn("dropped an incomplete write: the last {torn} bytes of {path}", torn=self.torn_bytes, path=path)
        if has_events(data.tables):
            _log.info(
                "loaded {content} from {path}, last written {time}",
                content=describe_content(data.tables),
                # Only the JSON log shows these three.
                topics=retained_topics(data.tables),
                events=history_events(data.tables),
                etc=f" and {count} durable session(s)" if (count := durable_sessions(data.tables)) else "",
                path=path,
                time=format_time(data.time_ms),
            )


class LoadingPhase:
    """A journal's state while it only reads its file.

    For a standalone node, the phase ends with the first reading. For a voter, it ends when the voter has a cluster's
    tables. Until then, the voter may free the loaded tables, and read the file again (protocol rule 66).
    """

    def __init__(self, directory: DataDirectory) -> None:
        self._directory: Final = directory
        self.load: JournalLoad | None = None  # the current reading, until `take` or `cancel`; a failed one stays
        self.content = ContentSummary()  # of the file, as of the last `take`

    def read(self, machine: Machine, voter: VoterRecord | None) -> LoadedJournal | None:
        """Read the file into the empty `machine`. Raise StartError if that fails.

        A voter reads in a thread, and gets None if that takes longer than `LOAD_WAIT_S`.
        """
        load = JournalLoad(self._directory, machine, voter)
        self.load = load
        if voter:
            self._directory.run(load, LOAD_WAIT_S)
        else:
            load.run()
        loaded = load.result
        if isinstance(loaded, StartError):
            raise loaded
        return loaded

    def read_again(self, voter: VoterRecord | None) -> None:
        """Begin to read the unchanged file once more, in a thread. Raise RuntimeError if the thread cannot start."""
        load = JournalLoad(self._directory, Machine(Counters()), voter)
        self._directory.run(load, 0.0)
        self.load = load

    def take(self) -> LoadedJournal | None:
        """Return the result of the current reading, only once. Return None while it runs or if it has failed."""
        loaded = self.load.result if self.load else None
        if not isinstance(loaded, LoadedJournal):
            return None
        self.load = None
        self.content = summarize(loaded.data.tables, loaded.changed)
        if loaded.damaged_as:  # the file is kept already
            self.content = self.content._replace(is_worth_keeping=False)
        return loaded

    def cancel(self) -> None:
        """Ignore the result of the current reading. Its thread still runs to the end."""
        self.load = None


class JournalLoad:
    """A task that loads the journal. It may run in any thread, and other threads may read its public attributes."""

    def __init__(self, directory: DataDirectory, machine: Machine, voter: VoterRecord | None) -> None:
        """`machine` must be empty. It receives the journal's tables. A standalone node has no `voter`."""
        self._directory: Final = directory
        self._machine: Final = machine
        self._voter: Final = voter
        self.frames: FrameReader | None = None  # shows the progress
        self.result: LoadedJournal | StartError | None = None  # None until `run` ends

    def run(self) -> None:
        try:
            self.result = self._describe(self._read())
        except UnreadableError as error:
            self.result = StartError(f"node.data_dir: {self._directory.path / FILE} cannot be read: {error} {_ADVICE}")
        except OSError as error:
            self.result = directory_error(self._directory, error)
        except StartError as error:
            self.result = error
        finally:  # after a bug, or without enough memory
            self.result = self.result or StartError(
                f"node.data_dir: loading {self._directory.path} failed; see the log"
            )

    def _read(self) -> LoadedJournal:
        directory = self._directory
        empty = LoadedJournal(StoredData(tables=self._machine.tables), read_lineages(directory))
        if not directory.exists(FILE):
            return empty
        with directory.open(FILE, "rb") as file:
            file_format = read_format(file, directory.path / FILE)
            if file_format is None:
                return empty
            replay = Replay(self._machine, file_format)
            self.frames = frames = FrameReader(file, lambda mb: _log.info("loading the journal: {mb} MB", mb=mb))
            data = replay.load(frames)
        return empty._replace(
            data=data,
            generation=replay.generation if file_format > 1 else None,
            changed=replay.last_change(),
            whole_bytes=frames.offset,
            snapshot_bytes=replay.snapshot_ends,
            commands=replay.commands,
            torn_bytes=frames.torn_bytes,
            damaged_as=keep_damaged(directory) if data.damaged else None,
        )

    def _describe(self, loaded: LoadedJournal) -> LoadedJournal:
        """Add what the other files say about the journal."""
        directory = self._directory
        data = loaded.data
        generation = loaded.generation
        lineage = self._lineage(generation, loaded.lineages.lineages)
        restored_ms = read_restored_ms(directory)
        if restored_ms > lineage.restored_ms:
            # A later generation comes from an earlier release, which has founded a cluster and left the mark.
            if data.damaged or data.position == NO_DATA or (generation or 0) > restored_ms // 1000 + 1:
                restored_ms = 0
            else:
                lineage = Lineage()
                drop_cookies(data.tables)
        elif self._voter and directory.exists(INCOMPLETE) and data.position > NO_DATA:
            data = attrs.evolve(data, damaged=True)
            drop_cookies(data.tables)
        has_restore_mark = directory.exists(RESTORED)
        findings = Findings(
            damage=self._damage_message(loaded),
            stopped_ms=data.time_ms if has_restore_mark else max(data.time_ms, directory.stopped_ms),
            emptied=data.position == NO_DATA and directory.exists(VOTER_FILE),
            has_restore_mark=has_restore_mark,
            restored_ms=restored_ms,
        )
        return loaded._replace(data=attrs.evolve(data, lineage=lineage), findings=findings)

    def _damage_message(self, loaded: LoadedJournal) -> str | None:
        if not loaded.damaged_as:
            return None
        path = self._directory.path / FILE
        loss = "Some stored events may be missing or outdated, and all login cookies are forgotten"
        if self._voter:
            loss += ", unless another voter has the data"
        return (
            f"{path} was damaged after byte {loaded.whole_bytes}, and only its intact records were read. "
            f"{loss}. Check the disk. The original is saved as {path.with_name(loaded.damaged_as)}"
        )

    def _lineage(self, generation: int | None, known: dict[int, Lineage]) -> Lineage:
        if generation is None:
            return Lineage(alone=True)
        # An earlier release did not record whether its voter was the only one. Assume that if it left the directory so.
        is_untouched = not known and self._voter is not None and self._voter.generation == generation
        return known.get(generation, Lineage(alone=is_untouched))


@contextmanager
def opening(directory: DataDirectory) -> Iterator[ExitStack]:
    """Create and lock the directory, for a block that opens the journal. The lock stays after the block.

    If the block fails, close the files on the yielded stack, and unlock the directory. A fault of the disk or a lack of
    threads then raises StartError.
    """
    with ExitStack() as opened:
        opened.callback(directory.unlock)
        try:
            directory.lock()
            yield opened
        except OSError as error:
            raise directory_error(directory, error) from None
        except RuntimeError as error:  # a thread cannot start, for example at a container's process limit
            raise StartError(f"node.data_dir: {error}; raise this process's limit on threads (tasks)") from None
        opened.pop_all()


def continue_file(
    directory: DataDirectory, loaded: LoadedJournal, counters: Counters, opened: ExitStack
) -> JournalWriter:
    """Start a writer that appends to the loaded file, or to a new one if there was none. `opened` gets the file."""
    file = opened.enter_context(directory.open(FILE, "ab"))
    file.truncate(loaded.whole_bytes)  # after a torn write, new records would be unreadable
    file.seek(loaded.whole_bytes)
    if not loaded.whole_bytes:
        file.write(HEADS[1])
        file.flush()
    directory.sync_names()
    return JournalWriter(directory, file, loaded.snapshot_bytes, loaded.generation, counters)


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


def directory_error(directory: DataDirectory, error: OSError) -> StartError:
    if error.errno == errno.EWOULDBLOCK:
        return StartError(
            f"node.data_dir: another process is using the directory {directory.path}; give each node its own"
        )
    advice = "free some space" if error.errno == errno.ENOSPC else "make it writable for the node's user"
    return StartError(
        f"node.data_dir: cannot use the directory {directory.path}: {error.strerror}; {advice}, or choose another"
    )
