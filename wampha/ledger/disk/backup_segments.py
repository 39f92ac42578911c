"""Write and read the part of a backup that has the events of segments (`backup_file.py`).

It has events, not files. So any node can send it with the reads that serve its clients, and it has no deleted event.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Iterator
from compression import zstd
from typing import Final, NamedTuple, Protocol

import msgspec

from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.ledger.disk.segment_file import UNREADABLE
from wampha.limits import MIB
from wampha.names.uri import PREFIX
from wampha.state.event_table import EventTable
from wampha.state.segments import (
    SEGMENT_EVENTS_MAX,
    Hidden,
    HistoryName,
    Segment,
    SegmentEvents,
    SegmentQuery,
    decode_events,
)
from wampha.state.stored_event import FIRST, LAST, StoredEvent

_PART_BYTES_MAX: Final = 32 * MIB  # before compression; twice the largest event


class _Progress(enum.IntEnum):
    CONTINUES = 0
    ENDS = 1
    DROPPED = 2  # a limit or a deletion took the segment before the backup reached it


class _Part(msgspec.Struct, array_like=True):
    """The next events of a segment."""

    name: bytes
    progress: _Progress
    events: list[StoredEvent]


_decode_part: Final = msgspec.msgpack.Decoder(_Part).decode


class UnreadableSegmentError(Exception):
    """No disk can read a segment. The message is its file's name."""


class SegmentSource(Protocol):
    """A running node's access to its histories' segments."""

    def read(self, query: SegmentQuery, done: Callable[[SegmentEvents | None], None]) -> None: ...

    def still_has(self, history: HistoryName, segment: Segment) -> bool: ...


class SegmentSink(Protocol):
    """Takes the events of a file's segments, in each history's order."""

    def add(self, history: HistoryName, events: list[StoredEvent]) -> None:
        """Take the events of one segment. There may be none."""

    def discard(self, history: HistoryName) -> None:
        """Forget the history's segments so far, because the next ones don't continue them."""


class _Listed(NamedTuple):
    history: HistoryName
    row: Segment
    hidden: Hidden


def _listed(kept: EventTable) -> list[_Listed]:
    return [_Listed(name, row, each.hidden) for name, each in kept.all_segments().items() for row in each.rows]


# ---- writing


def segment_parts(kept: EventTable, source: SegmentSource) -> Iterator[bytes]:
    """Return the parts for the segments that `kept` lists now. An empty part means that a disk is still reading.

    The iterator raises UnreadableSegmentError.
    """
    return (part for listed in _listed(kept) for part in _parts_of(listed, source))


def _parts_of(listed: _Listed, source: SegmentSource) -> Iterator[bytes]:
    history, row, hidden = listed
    after = FIRST
    progress = _Progress.CONTINUES
    while progress is _Progress.CONTINUES:
        answers: list[SegmentEvents | None] = []
        query = SegmentQuery(history, (row.name,), after, LAST, False, PREFIX, "", SEGMENT_EVENTS_MAX)
        source.read(query, answers.append)
        while not answers:
            yield b""
        found = answers[0]
        if found is None and source.still_has(history, row):
            raise UnreadableSegmentError(row.name.hex())
        events = [] if found is None else found.events
        if found is None:
            progress = _Progress.DROPPED
        elif found.finished or events[-1].order == row.last:
            progress = _Progress.ENDS
        else:
            after = events[-1].order
        yield zstd.compress(msgspec.msgpack.encode(_Part(row.name, progress, hidden.visible(events))), 1)


# ---- reading


def read_parts(kept: EventTable, parts: Iterable[bytes], sink: SegmentSink) -> int:
    """Pass the segments of a backup to `sink`, up to the first unreadable part. Return how many are lacking.

    Afterwards, `kept` lists only the segments that `sink` has.
    """
    expected = _listed(kept)[::-1]
    events: list[StoredEvent] = []
    for data in parts:
        try:
            part = _decode_part(zstd.ZstdDecompressor().decompress(data, _PART_BYTES_MAX))
        except (*UNREADABLE, RecursionError):
            break
        if not expected or part.name != expected[-1].row.name or len(events) + len(part.events) > SEGMENT_EVENTS_MAX:
            break
        events += part.events
        if part.progress is _Progress.ENDS:
            sink.add(expected.pop().history, events)
            events = []
        elif part.progress is _Progress.DROPPED:
            dropped = expected.pop()
            sink.discard(dropped.history)
            _forget(kept, dropped, with_earlier=True)
            events = []
    for lacking in expected:
        _forget(kept, lacking)
    return len(expected)


def read_files(kept: EventTable, directory: SegmentDirectory | None, sink: SegmentSink) -> int:
    """Pass the segments of a journal to `sink`, from the directory beside it. Return how many are lacking.

    Afterwards, `kept` lists only the segments that `sink` has.
    """
    unwritten = {name: body for each in kept.all_segments().values() for name, body in each.unwritten.items()}
    lacking = 0
    for listed in _listed(kept):
        events = _events_of(listed.row.name, unwritten.get(listed.row.name), directory)
        if events is None:
            lacking += 1
            _forget(kept, listed)
        else:
            sink.add(listed.history, listed.hidden.visible(events))
    return lacking


def _forget(kept: EventTable, listed: _Listed, *, with_earlier: bool = False) -> None:
    history = kept.history_named(listed.history)
    assert history is not None and history.segments is not None
    number = history.segments.rows.index(listed.row)
    history.drop_segments(0 if with_earlier else number, number + 1)
    kept.drop_empty(listed.history[0])


def _events_of(name: bytes, unwritten: bytes | None, directory: SegmentDirectory | None) -> list[StoredEvent] | None:
    if unwritten is not None:
        return decode_events(unwritten)
    try:
        return None if directory is None else directory.events(name)
    except UNREADABLE:
        return None
