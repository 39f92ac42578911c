"""Write and read the snapshot section with inboxes (protocol rule 229).

* The section has no rows until the log uses inboxes. So a release without inboxes can read the other snapshots.
* A snapshot shares the queues with the live tables, and remembers only their lengths. That is safe because a queue
  only grows or is replaced. Copying all queues would block the event loop (rule 227).
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from itertools import chain
from operator import attrgetter
from typing import Annotated, Any, Final

import msgspec

from wampha.state.commands import Incarnation
from wampha.state.inbox_requests import InboxLimits
from wampha.state.inbox_table import Inbox, InboxTable
from wampha.state.sections.base import BYTES_PER_ROW, Rows, Section, SnapshotStart
from wampha.state.stored_event import StoredEvent, weight
from wampha.state.tables import Tables

_Serial = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]


class InboxRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    realm: str
    number: _Serial  # the epoch, a table's last serial, or an event's serial
    limits: InboxLimits | None = None
    event: StoredEvent | None = None
    inbox: Inbox | None = None
    serials: list[_Serial] = []


class InboxesPiece(msgspec.Struct, frozen=True, array_like=True, tag=20):
    rows: list[InboxRow]


class _TableCopy:
    """A realm's inboxes at the start of a snapshot. It shares the queues, and remembers their lengths."""

    def __init__(self, table: InboxTable) -> None:
        self._head: Final = (table.serial, table.limits)
        self._serials: Final = list(table.events)
        self._events: Final = list(table.events.values())
        self._inboxes: Final = list(map(Inbox.__copy__, table.inboxes.values()))  # type: ignore[attr-defined]  # all structs have it
        self._ends: Final = list(map(len, map(attrgetter("queue"), self._inboxes)))

    def __len__(self) -> int:
        return 1 + len(self._events) + len(self._inboxes)

    def __iter__(self) -> Iterator[tuple[int, Any]]:
        events = zip(self._serials, self._events, strict=True)
        inboxes = zip(self._ends, self._inboxes, strict=True)
        return chain((self._head,), events, inboxes)


class InboxSection(Section):
    """The snapshot section with the epoch of the inboxes, and then each realm's limits, events and inboxes."""

    piece = InboxesPiece
    event_field = "event"

    def rows(self, tables: Tables) -> list[tuple[str, Rows]]:
        epoch = [(tables.kept.inbox_epoch, None)] if tables.kept.inbox_epoch else []
        return [("", epoch), *((realm, _TableCopy(table)) for realm, table in tables.kept.inboxes.items())]

    def pack(self, realm: str, row: tuple[int, Any], start: SnapshotStart) -> tuple[object, ...]:
        number, value = row
        if isinstance(value, InboxLimits) and not value.is_extended:  # as in release 0.9, so that the digests agree
            return (realm, number, msgspec.structs.astuple(value)[:3])
        if not isinstance(value, Inbox):
            return (realm, number, None, value) if isinstance(value, StoredEvent) else (realm, number, value)
        serials = value.queue[value.head : number].tolist()
        return (realm, 0, None, None, msgspec.structs.replace(value, queue=None, head=0), serials)

    def weigh(self, row: tuple[int, Any]) -> int:
        number, value = row
        if isinstance(value, Inbox):
            return 1 + (number - value.head) // 32 + value.record_bytes // 1024
        return 1 + weight(value.event) // BYTES_PER_ROW if isinstance(value, StoredEvent) else 1

    def restore(self, rows: Sequence[InboxRow], tables: Tables, members: Sequence[Incarnation]) -> None:
        kept = tables.kept
        for row in rows:
            if row.limits is not None:
                kept.inboxes[row.realm] = InboxTable(row.realm, row.limits, row.number)
            elif row.event is not None:
                kept.inboxes[row.realm].add_event(row.number, row.event)
            elif row.inbox is not None:
                kept.inboxes[row.realm].add(msgspec.structs.replace(row.inbox, queue=array("q", row.serials), head=0))
            else:
                kept.inbox_epoch = row.number
