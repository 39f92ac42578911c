"""Copy the segments that this voter's disk lacks from the other voters (protocol rule 664).

A name stands for the same events on every node, so none of this depends on Raft's state.

* The voter asks for one part of a file at a time, and for each part once. After a lost link or a silence, it continues
  at the same byte, with any voter.
* The parts share the control link with the heartbeats. So their size follows the link's speed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Protocol

import attrs

from wampha.base.clock import Clock
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.segment_files import FilePart, SegmentFiles
from wampha.ledger.frames import AnyFrame, SegmentPart, WantSegment
from wampha.limits import KIB, MIB
from wampha.state.tables import Tables

SILENT_S: Final = 10.0  # a voter that does not answer for so long loses its turn
RETRY_S: Final = 30.0  # between two requests for a file that no voter had
UNWRITTEN_BYTES_MAX: Final = 64 * MIB  # a failing disk's new segments; far above what lets a node add one
_PART_BYTES_MIN: Final = 8 * KIB
_PART_BYTES_MAX: Final = 512 * KIB
_PART_S: Final = 0.1  # the time that a part should take
_ARRIVING_MAX: Final = 4  # whole files that wait for the disk


class CopyHost(Protocol):
    """The ledger of the node that copies."""

    @property
    def journal(self) -> Journal | None: ...

    @property
    def tables(self) -> Tables: ...

    def offered_tables(self) -> Tables:
        """Return the stored data with which this voter would found a cluster."""

    def other_voters(self) -> Sequence[str]: ...

    def is_linked(self, peer: str) -> bool: ...

    def send(self, peer: str, frame: AnyFrame) -> object: ...


@attrs.define(eq=False, repr=False)
class _Copy:
    """The file that is arriving."""

    name: bytes
    data: bytearray = attrs.Factory(bytearray)
    file_bytes: int = 0  # known after the first part
    lacking: set[str] = attrs.Factory(set)  # the voters that cannot read it
    voter: str | None = None  # owes the next part
    asked_at: float = 0.0


class SegmentCopies:
    def __init__(self, host: CopyHost, clock: Clock) -> None:
        self._host: Final = host
        self._clock: Final = clock
        self._copy: _Copy | None = None
        self._part_bytes = _PART_BYTES_MIN
        self._turn = 0  # chooses among the voters
        self._tried: Final[set[bytes]] = set()  # since `_retry_at`, no linked voter had these
        self._retry_at = 0.0
        self._linked: list[str] = []  # the voters with a link at the last tick
        self._changes = 0  # `EventTable.segment_changes` at the last tick

    def ticked(self) -> None:
        journal = self._host.journal
        if self._changes != self._host.tables.kept.segment_changes:
            self._changes = self._host.tables.kept.segment_changes
            self._free_unwritten(journal)
        if journal is None or not journal.segments.missing:
            self._copy = None
            return
        now = self._clock.now()
        linked = list(filter(self._host.is_linked, self._host.other_voters()))
        if now >= self._retry_at or linked != self._linked:
            self._tried.clear()
            self._retry_at = now + RETRY_S
        if not set(linked).issubset(self._linked):  # the further voter may have these files
            journal.segments.unobtainable.clear()
        self._linked = linked
        copy = self._copy
        if copy and copy.voter and (copy.voter not in linked or now > copy.asked_at + SILENT_S):
            copy.voter = None
            self._turn += 1
            self._part_bytes = _PART_BYTES_MIN
        self._continue(journal)

    def _free_unwritten(self, journal: Journal | None) -> None:
        """Forget the events of new segments if this node cannot store them. The voter that proposed them had room."""
        tables = self._host.tables
        if journal is not None and journal.tables is tables and not journal.failure:
            return
        all_segments = tables.kept.all_segments().values()
        size = sum(segments.unwritten_bytes for segments in all_segments)
        if journal is not None and (size <= UNWRITTEN_BYTES_MAX or not self._host.other_voters()):
            return
        for segments in all_segments:
            segments.unwritten.clear()
        if journal is not None:
            journal.segments.compare()

    # ---- asking

    def _continue(self, journal: Journal) -> None:
        files = journal.segments
        while journal.takes_segments and (copy := self._current(files)) and copy.voter is None:
            candidates = [voter for voter in self._linked if voter not in copy.lacking]
            if candidates:
                copy.voter = candidates[self._turn % len(candidates)]
                copy.asked_at = self._clock.now()
                self._host.send(copy.voter, WantSegment(copy.name, len(copy.data), self._part_bytes))
            elif self._linked or not self._host.other_voters():
                files.unobtainable.add(copy.name)
                self._tried.add(copy.name)
                self._copy = None
            else:
                return

    def _current(self, files: SegmentFiles) -> _Copy | None:
        """Return the file that is arriving, or begin the next one."""
        if self._copy is not None and self._copy.name in files.missing:
            return self._copy
        self._copy = None
        if len(files.arriving) >= _ARRIVING_MAX:
            return None
        for name in files.missing:
            if name not in files.arriving and name not in self._tried:
                self._copy = _Copy(name)
                break
        return self._copy

    def on_part(self, peer: str, part: SegmentPart) -> None:
        journal = self._host.journal
        copy = self._copy
        if journal is None or copy is None or (part.name, part.offset) != (copy.name, len(copy.data)):
            return
        copy.voter = None
        if not part.file_bytes:
            copy.lacking.add(peer)
        elif copy.data and part.file_bytes != copy.file_bytes:  # this voter's file has other bytes
            copy.data.clear()
        else:
            self._add(copy, part, journal.segments)
        journal.segments.collect_results()
        self._continue(journal)

    def _add(self, copy: _Copy, part: SegmentPart, files: SegmentFiles) -> None:
        copy.data += part.data
        copy.file_bytes = part.file_bytes
        files.copied_bytes += len(part.data)
        fitting = self._part_bytes * _PART_S / max(self._clock.now() - copy.asked_at, _PART_S / 2)
        if len(part.data) == self._part_bytes or fitting < self._part_bytes:
            self._part_bytes = min(max(int(fitting), _PART_BYTES_MIN), _PART_BYTES_MAX)
        if len(copy.data) >= copy.file_bytes:
            files.add_copy(copy.name, bytes(copy.data))
            self._copy = None

    # ---- answering

    def on_want(self, peer: str, want: WantSegment) -> None:
        journal = self._host.journal
        if journal is None:
            self._answer(peer, want, None)
            return
        done = partial(self._answer_from_thread, peer, want)
        length = min(want.bytes_max, _PART_BYTES_MAX)
        journal.segments.read_part(want.name, self._unwritten(want.name), want.offset, length, done)

    def _unwritten(self, name: bytes) -> bytes | None:
        for tables in (self._host.tables, self._host.offered_tables()):
            for segments in tables.kept.all_segments().values():
                if name in segments.unwritten:
                    return segments.unwritten[name]
        return None

    def _answer_from_thread(self, peer: str, want: WantSegment, part: FilePart | None) -> None:
        answer: Callable[[], None] = partial(self._answer, peer, want, part)
        self._clock.call_from_thread(answer)

    def _answer(self, peer: str, want: WantSegment, part: FilePart | None) -> None:
        data, file_bytes = part or (b"", 0)
        self._host.send(peer, SegmentPart(want.name, want.offset, data, file_bytes))
