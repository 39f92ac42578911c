"""Read a backup or a journal without a node, and without changing it."""

from __future__ import annotations

from collections.abc import Callable
from typing import IO, Final, cast

import attrs
import msgspec

from wampha.base.gc_pause import uncollected
from wampha.base.metrics import Counters
from wampha.ledger.disk import backup_file, journal_file
from wampha.ledger.disk.backup_file import TRAILER_BYTES, Origin, TrailerCheck
from wampha.ledger.disk.backup_segments import SegmentSink, read_files, read_parts
from wampha.ledger.disk.journal_file import FrameReader, IntactFrames
from wampha.ledger.disk.journal_replay import Replay
from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.ledger.disk.stored_data import Position, StoredData
from wampha.state.commands import UnreadableError
from wampha.state.machine import Machine
from wampha.state.segments import HistoryName
from wampha.state.stored_event import StoredEvent

BACKUP: Final = "backup"
JOURNAL: Final = "journal"
_FIRST_LINE_BYTES: Final = 32
_JOURNAL_FORMATS: Final = {head: number for number, head in journal_file.HEADS.items()}
_BACKUP_FORMATS: Final = {head: number for number, head in backup_file.HEADS.items()}
_NEWER: Final = "use the release that wrote it, or a later one"


class UnusableFileError(Exception):
    """No data can be read from a file. The message gives the cause and the remedy, and calls the file "it"."""


class IncompleteFileError(Exception):
    """A file is cut or damaged. The message is `StoredFile.fault`."""


@attrs.frozen(eq=False, repr=False, kw_only=True)
class StoredFile:
    """The content of a backup or a journal."""

    kind: str  # BACKUP or JOURNAL
    file_format: int
    size_bytes: int
    origin: Origin | None  # only a backup has it
    data: StoredData  # all that is readable
    fault: str | None  # the reason why the file is not whole


class _Input(TrailerCheck):
    """A file that is checked while it is read. It ends at the first short read, even if it grows later."""

    def __init__(self, file: IO[bytes], lines: bytes) -> None:
        super().__init__()
        self._file = file
        self._has_ended = False
        self.add(lines)

    def read(self, size: int) -> bytes:
        self.add(data := b"" if self._has_ended else self._file.read(size))
        self._has_ended = len(data) < size
        return data

    def skip_rest(self) -> None:
        while self.read(1 << 20):
            pass

    def tell(self) -> int:
        return self.length


class _Unused:
    """The `SegmentSink` of a reader that only checks a file."""

    def add(self, history: HistoryName, events: list[StoredEvent]) -> None:
        pass

    def discard(self, history: HistoryName) -> None:
        pass


def read_stored_file(
    file: IO[bytes],
    *,
    only_whole: bool = False,
    report: Callable[[int], object] = int,
    beside: SegmentDirectory | None = None,
    sink: SegmentSink | None = None,
) -> StoredFile:
    """Read a backup or journal to its end, and load its data. `file` may be a pipe, or a journal that is growing.

    `sink` gets the events of the segments. Those of a journal must be `beside` it.
    Raises UnusableFileError or OSError. With `only_whole`, a cut or damaged file raises IncompleteFileError.
    """
    head = file.readline(_FIRST_LINE_BYTES)
    line = file.readline() if head in _BACKUP_FORMATS else b""
    source = _Input(file, head + line)
    reader = IntactFrames if head == backup_file.HEADS[2] else FrameReader
    frames = reader(cast("IO[bytes]", source), report)
    if head in _BACKUP_FORMATS:
        stored = _read_backup(line, source, frames, _BACKUP_FORMATS[head], sink or _Unused())
    elif head in _JOURNAL_FORMATS:
        stored = _read_journal(source, frames, _JOURNAL_FORMATS[head])
        lacking = read_files(stored.data.tables.kept, beside, sink or _Unused())
        if lacking and not stored.fault:
            fault = f"it needs {lacking} further file(s) from the directory `segments` beside it, which are unreadable"
            stored = attrs.evolve(stored, fault=fault)
    else:
        raise UnusableFileError(_explain_first_line(head))
    if only_whole and stored.fault:
        raise IncompleteFileError(stored.fault)
    return stored


def _explain_first_line(head: bytes) -> str:
    if not head:
        return "it is empty; check the command that wrote it, and use another backup"
    if any(known.startswith(head) for known in (*_BACKUP_FORMATS, *_JOURNAL_FORMATS)):
        return f"it was cut after {len(head)} bytes; use another backup"
    for kind, name in ((BACKUP, backup_file.NAME), (JOURNAL, journal_file.NAME)):
        number = head.removeprefix(name)
        if number != head and number.endswith(b"\r\n"):
            return "a terminal or a transfer in text mode has changed its line ends; use another backup"
        if number != head and number.removesuffix(b"\n").isdigit():
            return f"it is a {kind} of format {int(number)}, which this release cannot read; {_NEWER}"
    return (
        "it is neither a Wampha backup nor a journal; use a file from `wampha backup`, or a copy of `journal` in "
        "node.data_dir, and unpack it if it is compressed"
    )


def _read_backup(line: bytes, check: _Input, frames: FrameReader, file_format: int, sink: SegmentSink) -> StoredFile:
    try:
        origin = msgspec.json.decode(line, type=Origin)
        data = _load(frames, 1)
    except (ValueError, RecursionError, UnusableFileError) as error:
        check.skip_rest()  # the checksum may show the true cause
        if isinstance(error, UnusableFileError) and not check.fault():
            raise
        raise UnusableFileError(f"{check.fault() or 'its second line is unreadable'}; use another backup") from None
    parts = (frame.content for frame in frames) if isinstance(frames, IntactFrames) else ()
    lacking = read_parts(data.tables.kept, parts, sink)
    check.skip_rest()
    has_unreadable = data.damaged or lacking or frames.damaged or check.length - frames.offset != TRAILER_BYTES
    if not (fault := check.fault()) and has_unreadable:
        fault = "it has unreadable records"
    return StoredFile(
        kind=BACKUP,
        file_format=file_format,
        size_bytes=check.length,
        origin=origin,
        data=attrs.evolve(data, position=Position(origin.generation, origin.log_index), time_ms=origin.time_ms),
        fault=fault,
    )


def _read_journal(source: _Input, frames: FrameReader, file_format: int) -> StoredFile:
    data = _load(frames, file_format)
    fault = None
    if frames.damaged:
        fault = f"it is damaged after byte {frames.offset}"
    elif data.damaged:
        fault = f"it was cut inside its snapshot, after {source.length} bytes"
    elif frames.torn_bytes:
        fault = f"its last record is incomplete ({frames.torn_bytes} bytes), so it was cut or copied during a write"
    return StoredFile(
        kind=JOURNAL, file_format=file_format, size_bytes=source.length, origin=None, data=data, fault=fault
    )


def _load(frames: FrameReader, file_format: int) -> StoredData:
    try:
        with uncollected():
            return Replay(Machine(Counters()), file_format).load(frames)
    except UnreadableError as error:
        raise UnusableFileError(f"it has a record that this release cannot read; {_NEWER}. {error}") from None
    except (ArithmeticError, AssertionError, LookupError, StopIteration, TypeError) as error:
        # The state machine trusts a command whose checksum is right.
        raise UnusableFileError(f"it has a record that no node writes ({error!r}); use another backup") from None
