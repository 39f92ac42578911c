"""Take the events of a backup's segments during a restore: into new files, or into memory."""

from __future__ import annotations

import secrets
from collections import defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Final

from wampha.ledger.disk.segment_directory import SegmentDirectory
from wampha.state.event_table import EventTable
from wampha.state.history import History
from wampha.state.segments import HistoryName, Segment, Segments
from wampha.state.stored_event import StoredEvent


class IntoFiles:
    """Writes new files beside those of the present journal, which ignores them.

    They get new names, because another voter may have removed events from its file of the same name since the backup.
    """

    def __init__(self, writing: Callable[[], AbstractContextManager[SegmentDirectory]]) -> None:
        """`writing` gives the node's locked directory for a `with` block."""
        self._rows: Final = defaultdict[HistoryName, list[Segment]](list)
        self._writing: Final = writing
        self._salt: Final = secrets.token_bytes()

    def add(self, history: HistoryName, events: list[StoredEvent]) -> None:
        if events:
            row, _ = Segment.of(events, (self._salt, history))
            with self._writing() as directory:
                self._rows[history].append(row)
                directory.write(row.name, events)

    def discard(self, history: HistoryName) -> None:
        if rows := self._rows.pop(history, None):
            with self._writing() as directory:
                directory.remove(row.name for row in rows)

    def abandon(self) -> None:
        """Remove the new files, because the restore has failed."""
        if not self._rows:
            return
        with self._writing() as directory, suppress(OSError):
            directory.remove(row.name for rows in self._rows.values() for row in rows)
            directory.remove_if_empty()

    def install(self, kept: EventTable) -> None:
        """Let the backup's tables list the new files instead of the backup's segments."""
        for name, former in kept.all_segments().items():
            segments = Segments()
            segments.terms = former.terms
            for row in self._rows.get(name, ()):
                segments.append(row)
            realm, match, topic = name
            kept.in_realm(realm).history(match, topic).segments = segments if segments.rows else None
            kept.drop_empty(realm)


class IntoMemory:
    """Collects the events for a journal without segments, which release 0.16.0 can read too."""

    def __init__(self) -> None:
        self._histories: Final = defaultdict[HistoryName, History](History)

    def add(self, history: HistoryName, events: list[StoredEvent]) -> None:
        self._histories[history].restore_all(events)

    def discard(self, history: HistoryName) -> None:
        self._histories.pop(history, None)

    def abandon(self) -> None:
        """Do nothing, because no file was written."""

    def install(self, kept: EventTable) -> None:
        for name in kept.all_segments():
            realm, match, topic = name
            histories = kept.in_realm(realm).histories
            whole = self._histories[name]
            for portion in histories[match, topic].events.portions():
                whole.restore_all(list(portion))
            whole.set_gaps(histories[match, topic].gaps())
            histories[match, topic] = whole
            kept.drop_empty(realm)
