"""Generate the stores of `disk.py`, which is much faster than publishing their events."""

from __future__ import annotations

import os
import random
import shutil
import time
from contextlib import suppress
from functools import cache
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.journals import TOPICS
from tests.support.nodes import REALM
from wampha.ledger.disk import segment_file
from wampha.ledger.disk.backup_file import snapshot_frames
from wampha.ledger.disk.journal_file import COMMAND, FILE, HEADS, Frame, pack
from wampha.ledger.disk.rewrite_schedule import REWRITE_BYTES
from wampha.ledger.disk.segment_directory import SEGMENTS, path_of
from wampha.routing.storage.disk_use import SEGMENT_BYTES, SEGMENT_EVENTS
from wampha.state import commands
from wampha.state.commands import ExtendedEventToStore, ExtendedHistorySpec, KeptEvent
from wampha.state.segments import Segment, Segments, Terms
from wampha.state.stored_event import StoredEvent, position_at, weight
from wampha.state.tables import Tables

PREFIX: Final = "full."
SMALL_HISTORY: Final = {"uri": f"{PREFIX}*", "ordered": True}
_DISK_BYTES_MAX: Final = 20 * 10**9
LARGE_HISTORY: Final = SMALL_HISTORY | {"disk_bytes_max": _DISK_BYTES_MAX}
_IN_MEMORY: Final = 1000  # the default `limit`
_OWNER: Final = commands.Incarnation("a", 2**62)
_NOISE_BYTES: Final = 1 << 24  # far more than a compressor sees at once
_KEY_BYTES: Final = 16


@cache
def _noise() -> bytes:
    return random.randbytes(_NOISE_BYTES // 2).hex().encode()


class Store(NamedTuple):
    """The size of a history, or of a stream of NATS."""

    events: int
    payload_bytes: int

    def __str__(self) -> str:
        return f"{self.events:,} events of {self.payload_bytes:,} B"

    def samples(self, number: int) -> list[tuple[str, bytes]]:
        """Return random topics and JSON payloads. Half of a payload is random hexadecimal digits, and half is `x`."""
        half = self.payload_bytes // 2 - 2
        noise = _noise()
        padding = b"x" * half
        topics = random.choices(range(TOPICS), k=number)
        offsets = random.choices(range(_NOISE_BYTES - half), k=number)
        return [
            (f"{PREFIX}t{topic}", b'["%b%b"]' % (noise[offset : offset + half], padding))
            for topic, offset in zip(topics, offsets, strict=True)
        ]


def _stored_events(store: Store, indexes: range, began_ms: int) -> list[StoredEvent]:
    """Return numbered events with keys, each from a log entry of its own."""
    events = []
    for index, (topic, data) in zip(indexes, store.samples(len(indexes)), strict=True):
        position = position_at(index, 0)
        details = b"\x81\xac_publication\xcf" + position.to_bytes(8)
        event = KeptEvent(position, topic, began_ms + index, 2**51, False, b"", details, 0, 1, data)
        events.append(StoredEvent(index, 0, event, random.randbytes(_KEY_BYTES)))
    return events


def _segment_events(store: Store) -> int:
    (sample,) = _stored_events(store, range(1), 0)
    return min(SEGMENT_EVENTS, SEGMENT_BYTES // weight(sample.event) + 1)


def _on_disk(store: Store) -> int:
    """Return the number of events in segments. A node writes only full ones."""
    step = _segment_events(store)
    return (store.events - _IN_MEMORY) // step * step


def write_history(directory: Path, store: Store) -> None:
    """Write a data directory with a freshly rewritten journal, and the segments of `LARGE_HISTORY`."""
    (directory / SEGMENTS).mkdir(mode=0o700, parents=True)
    directory.chmod(0o700)
    now_ms = int(time.time() * 1000)
    began_ms = now_ms - store.events
    tables = Tables()
    history = tables.kept.in_realm(REALM).history("prefix", PREFIX)
    history.segments = Segments()
    history.segments.terms = Terms(_DISK_BYTES_MAX)
    step = _segment_events(store)
    for first in range(1, _on_disk(store), step):
        events = _stored_events(store, range(first, first + step), began_ms)
        row, _ = Segment.of(events, (REALM, "prefix", PREFIX))
        history.segments.append(row)
        (directory / path_of(row.name)).write_bytes(segment_file.encode(row.name, events))
    for stored in _stored_events(store, range(_on_disk(store) + 1, store.events + 1), began_ms):
        history.events.append(stored, is_pinned=True)  # a snapshot needs no indexes
    with (directory / FILE).open("wb") as file:
        file.write(HEADS[1])
        file.writelines(snapshot_frames(tables, store.events, now_ms))


def use_journal(directory: Path, store: Store) -> int:
    """Append single publications and their `Spill` commands, until the journal is nearly due for a rewrite.

    Return the number of publications. The next node on this directory writes the files of the new segments.
    """
    now_ms = int(time.time() * 1000)
    specs = (commands.without_limits(ExtendedHistorySpec("prefix", PREFIX, 1, 1, True)),)
    step = _segment_events(store)
    in_memory = list(range(_on_disk(store) + 1, store.events + 1))  # the log indexes of the events
    indexes = count(store.events + 1)
    published = 0
    with (directory / FILE).open("ab") as file:
        full_bytes = REWRITE_BYTES + 1.8 * file.tell()  # leaves room for the commands of a start
        while file.tell() < full_bytes:
            published += 1
            ((topic, data),) = store.samples(1)
            event = KeptEvent(2**51 + published, topic, now_ms, 2**51, False, b"", b"", 0, 1, data)
            request = ExtendedEventToStore(REALM, event, False, specs, random.randbytes(_KEY_BYTES))
            batch = commands.ExtendedStoreBatch(_OWNER, published, TOPICS, 2**24, (request,))
            file.write(pack(Frame(COMMAND, now_ms, commands.encode(batch))))
            in_memory.append(next(indexes))
            if len(in_memory) >= _IN_MEMORY + step:
                first = position_at(in_memory[0], 0)
                spill = commands.Spill(_OWNER, REALM, "prefix", PREFIX, first, step, 2**30, _DISK_BYTES_MAX, 0)
                file.write(pack(Frame(COMMAND, now_ms, commands.encode(spill))))
                next(indexes)
                del in_memory[:step]
    return published


def copy_history(source: Path, target: Path) -> None:
    """Copy a data directory. The copies share the segments by hard links, because no node changes such a file."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns(SEGMENTS))
    shutil.copytree(source / SEGMENTS, target / SEGMENTS, copy_function=os.link)


def copy_stream(source: Path, target: Path) -> None:
    """Replace a stream's directory `msgs`. The copies share the full blocks, to which NATS appends nothing."""
    shutil.rmtree(target)
    shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.blk"))
    *full, last = sorted(source.glob("*.blk"), key=lambda block: int(block.stem))
    for block in full:
        os.link(block, target / block.name)
    shutil.copy(last, target)


def _files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]


def disk_mb(directory: Path) -> float:
    """Return the space that a directory's files occupy."""
    return sum(512 * path.stat().st_blocks for path in _files(directory)) / 10**6


def drop_page_cache(directory: Path) -> None:
    """Remove the files of one directory from the page cache. Other programs keep their cache."""
    for path in _files(directory):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.fdatasync(file)  # the kernel drops no dirty page
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
