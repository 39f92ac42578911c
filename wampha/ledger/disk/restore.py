"""Put the data of a backup into the data directory of a stopped node (decision 42)."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from wampha.ledger.disk.backup_file import snapshot_frames
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import END, FILE, HEADS, NUMBER_BYTES, FrameReader
from wampha.ledger.disk.kept_journals import keep_unused
from wampha.ledger.disk.stored_data import StoredData
from wampha.ledger.disk.voter_files import RESTORED
from wampha.state.inbox_requests import Save, Trim
from wampha.state.inbox_table import InboxChanges
from wampha.state.tables import Tables

_NEW: Final = f"{FILE}.new"  # a starting node removes it
_NEW_MARK: Final = f"{RESTORED}.new"


def renew_inboxes(tables: Tables, *, keep_queued: bool) -> None:
    """Prepare a backup's inboxes for clients that have gone on since the backup (protocol rule 229)."""
    for realm, table in tables.kept.inboxes.items():
        for name, inbox in table.inboxes.items():  # a group precedes its seats, so it cannot fill them again
            inbox.closed_ms = 0  # the sweep starts the expiry anew
            table.apply(Save(realm, name, inbox.holder, 0, inbox.state, inbox.receipts), InboxChanges())
            if not keep_queued:
                table.apply(Trim(realm, name, 0, 0), InboxChanges())


def restore(
    directory: DataDirectory, data: StoredData, now_ms: int, on_replacing: Callable[[], object] = lambda: None
) -> str | None:
    """Make `data`, without its cookies, the journal of the locked `directory`, and mark it as restored. Raises OSError.

    Return the name under which the previous journal is kept, or None if there was none. Call `on_replacing` just
    before the new journal takes its place. After an earlier failure, no journal needs the files of `data`.

    All that needs disk space comes first. The mark comes last, so that a crash never leaves it beside the previous
    journal, whose data would then replace that of all voters. Without the mark, the new journal has generation 0, so it
    replaces no voter's data.
    """
    try:
        with directory.open(_NEW, "wb") as file:
            file.write(HEADS[1])
            file.writelines(snapshot_frames(data.tables, max(1, data.last_index), data.time_ms))
            directory.sync(file)
        with directory.open(_NEW_MARK, "wb") as file:
            file.write(msgspec.json.encode({"time_ms": now_ms}) + b"\n")
            directory.sync(file)
        kept = keep_unused(directory, _generation(directory)) if directory.exists(FILE) else None
        on_replacing()
        for name, final_name in ((_NEW, FILE), (_NEW_MARK, RESTORED)):
            directory.rename(name, final_name)
            directory.sync_names()
    finally:
        for name in (_NEW, _NEW_MARK):
            with suppress(OSError):
                directory.remove(name)
    return kept


def _generation(directory: DataDirectory) -> int:
    """Return the generation of the present journal's snapshot, or 0 if it has none."""
    with directory.open(FILE, "rb") as file:
        if file.readline(len(HEADS[2])) != HEADS[2]:
            return 0
        ends = (frame.content for frame in FrameReader(file) if frame.kind == END)
        return int.from_bytes(next(ends, b"")[NUMBER_BYTES : 2 * NUMBER_BYTES])
