"""Write and read backups of small stores."""

from __future__ import annotations

from collections.abc import Callable, Collection
from io import BytesIO
from pathlib import Path

import msgspec

from tests.unit.ledger.storing import NOW_MS, Process, event, retained
from wampha.ledger.disk.backup_file import Origin, backup_parts
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.restored_segments import IntoMemory
from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.ledger.disk.stored_file import StoredFile, read_stored_file
from wampha.state.commands import Erase, EventToStore, HistorySpec, Spill
from wampha.state.segments import HistoryName, Segment, SegmentEvents, SegmentQuery

SAMPLES = Path(__file__).parents[2] / "released" / "backups"
HISTORY = ("realm1", "prefix", "com.h.")


def origin(index: int, cluster: str | None = "test", node: str = "a") -> Origin:
    voters = ("a.example:8071",) if cluster else ()
    return Origin(cluster=cluster, node=node, voters=voters, release="1", time_ms=NOW_MS, generation=7, log_index=index)


def filled(directory: Path, *topics: str) -> Process:
    """Return an ended run that has stored a cookie, and an event for each topic."""
    process = Process(directory)
    process.remember(b"secret cookie")
    for number, topic in enumerate(topics or ("com.h.a", "com.h.b"), 1):
        process.keep(retained(number, topic))
    process.end()
    return process


def spilled(directory: Path) -> Process:
    """Return an ended run with the events 1 to 7. Three segments have two each, and the event 4 is deleted."""
    process = Process(directory)
    spec = HistorySpec(*HISTORY[1:], 100, 10_000)
    for number in range(1, 8):
        topic = "com.h.deleted" if number == 4 else "com.h.a"
        process.keep(EventToStore("realm1", event(number, topic, data=b"[%d]" % number), False, (spec,)))
    for first in (1, 3, 5):
        process.execute(Spill(process.incarnation, *HISTORY, first, 2, 10_000, 1 << 24, 0))
    process.execute(Erase(process.incarnation, "realm1", "exact", "com.h.deleted", NOW_MS))
    process.rewrite()
    process.end()
    return process


class Disk:
    """The `SegmentSource` of an ended run. A limit drops the segments in `dropped` before the backup reads them."""

    def __init__(self, directory: Path, dropped: Collection[bytes] = ()) -> None:
        self._files = SegmentDirectory(DataDirectory(directory))
        self._dropped = dropped

    def read(self, query: SegmentQuery, done: Callable[[SegmentEvents | None], None]) -> None:
        query = msgspec.msgpack.decode(msgspec.msgpack.encode(query), type=SegmentQuery)  # as for another node's disk
        done(None if query.names[0] in self._dropped else self._files.search(query, {}, lambda _: None))

    def still_has(self, history: HistoryName, segment: Segment) -> bool:
        return segment.name not in self._dropped


def backup_of(process: Process, cluster: str | None = "test", node: str = "a", disk: Disk | None = None) -> bytes:
    return b"".join(backup_parts(process.machine.tables, origin(process.index, cluster, node), disk))


def publications_in(content: bytes, directory: Path | None = None) -> list[int]:
    """Return the readable events of `HISTORY` in a backup, or in a journal whose segments are in `directory`."""
    sink = IntoMemory()
    beside = SegmentDirectory(DataDirectory(directory)) if directory else None
    kept = read_stored_file(BytesIO(content), beside=beside, sink=sink).data.tables.kept
    sink.install(kept)
    return [stored.event.publication for stored in kept.history_named(HISTORY).events]


def read(content: bytes) -> StoredFile:
    return read_stored_file(BytesIO(content))
