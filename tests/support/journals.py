"""Generate large journals, which is much faster than publishing their events."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any, Final

from wampha.ledger.disk.backup_file import snapshot_frames
from wampha.ledger.disk.journal_file import COMMAND, FILE, HEADS, Frame, pack
from wampha.state.commands import EventToStore, HistorySpec, Incarnation, KeptEvent, StoreBatch, encode
from wampha.state.event_block import PACKED_BYTES_MAX
from wampha.state.stored_event import StoredEvent, weight
from wampha.state.tables import Tables

TOPICS: Final = 10_000
_HISTORY_EVENTS: Final = 1_000_000  # the highest `limit`
_USED_GROWTH: Final = 1.9  # a node rewrites its journal soon after it has this many times the size of its snapshot


def write_histories(directory: Path, realm: str, megabytes: int, payload_bytes: int) -> list[dict[str, Any]]:
    """Write a journal with full histories `full0.*`, ... of this size, as `bytes_max` counts. Return their settings."""
    data, now_ms = json.dumps(["x" * (payload_bytes - 4)]).encode(), int(time.time() * 1000)

    def event(number: int) -> KeptEvent:
        topic = f"full{number // _HISTORY_EVENTS}.t{number % TOPICS}"
        return KeptEvent(2**51 + number, topic, now_ms, 2**51, False, b"", b"", 0, 1, data)

    size = weight(event(TOPICS - 1))
    tables, count = Tables(), megabytes * 10**6 // size
    archive = tables.kept.in_realm(realm)
    for number in range(count):
        history = archive.history("prefix", f"full{number // _HISTORY_EVENTS}.")
        stored = StoredEvent(number + 1, 0, event(number))
        history.events.append(stored, is_pinned=size > PACKED_BYTES_MAX)  # a snapshot needs no indexes
    directory.mkdir(mode=0o700)
    with (directory / FILE).open("wb") as file:
        file.write(HEADS[1])
        file.writelines(snapshot_frames(tables, count, now_ms))
    counts = {prefix: len(each.events) for (_, prefix), each in archive.histories.items()}
    return [{"uri": f"{prefix}*", "limit": events, "bytes_max": events * size} for prefix, events in counts.items()]


def append_publications(directory: Path, realm: str, history: dict[str, Any], payload_bytes: int) -> None:
    """Append single publications to a history of `write_histories`, until the journal is nearly due for a rewrite."""
    data = json.dumps(["y" * (payload_bytes - 4)]).encode()
    now_ms = int(time.time() * 1000)
    prefix = history["uri"].removesuffix("*")
    specs = (HistorySpec("prefix", prefix, history["limit"], history["bytes_max"]),)
    owner = Incarnation("a", 2**62)
    with (directory / FILE).open("ab") as file:
        missing_bytes = (_USED_GROWTH - 1) * file.tell()
        number = 0
        while missing_bytes > 0:
            number += 1
            event = KeptEvent(2**52 + number, f"{prefix}t{number % TOPICS}", now_ms, 2**51, False, b"", b"", 0, 1, data)
            batch = StoreBatch(owner, number, TOPICS, 2**24, (EventToStore(realm, event, False, specs),))
            missing_bytes -= file.write(pack(Frame(COMMAND, now_ms, encode(batch))))
