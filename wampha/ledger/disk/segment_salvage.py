"""Make segments again from the journal on the disk, if no voter has their files (protocol rule 663).

A voter's journal is older than its tables while it copies segments. So it may have the last copy of their events.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from wampha.base.metrics import Counters
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE, HEADS, FrameReader
from wampha.ledger.disk.journal_replay import Replay
from wampha.state.commands import UnreadableError
from wampha.state.event_table import EventTable
from wampha.state.history import History
from wampha.state.machine import Machine
from wampha.state.segments import HistoryName, Segment
from wampha.state.stored_event import StoredEvent


class Salvage(NamedTuple):
    bodies: dict[bytes, bytes]  # name -> the events of a whole segment
    has_parts: bool  # the journal may have some events of the other segments


def salvage(directory: DataDirectory, wanted: Iterable[tuple[HistoryName, Segment]]) -> Salvage:
    """Load the journal, which blocks and needs memory for its tables. Raises OSError."""
    kept = _load(directory)
    bodies = {}
    has_parts = False
    for name, row in wanted:
        history = kept.history_named(name)
        if history is None:
            continue
        if history.segments is not None and row.name in history.segments.unwritten:
            bodies[row.name] = history.segments.unwritten[row.name]
        elif events := _events_within(history, row):
            segment, body = Segment.of(events, name)
            if segment == row:
                bodies[row.name] = body
            else:
                has_parts = True
    return Salvage(bodies, has_parts)


def _load(directory: DataDirectory) -> EventTable:
    if not directory.exists(FILE):
        return EventTable()
    with directory.open(FILE, "rb") as file:
        formats = {head: number for number, head in HEADS.items()}
        file_format = formats.get(file.read(len(HEADS[1])))
        if file_format is None:
            return EventTable()
        try:
            return Replay(Machine(Counters()), file_format).load(FrameReader(file)).tables.kept
        except UnreadableError:
            return EventTable()


def _events_within(history: History, row: Segment) -> list[StoredEvent]:
    first_index, first_place = row.first
    last_index, last_place = row.last
    return list(history.events.between((first_index, first_place - 1), (last_index, last_place + 1)))
