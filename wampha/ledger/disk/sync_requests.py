"""Sync the journal for the publishers that wait for it (protocol rule 256).

The journal is usually synced once a second, which is too slow for a publisher with `limits.acknowledge_on_disk`.

* Only one requested sync is pending at a time, so that many publishers share it.
* After a request, the next few commands are synced as soon as they are written. Their own requests would arrive only a
  round trip later.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from wampha.ledger.disk.journal_writer import JournalWriter

_EARLY_SYNCS: Final = 8  # after a request, so many further commands are synced without one


class SyncRequests:
    """The event loop's view of the syncs that it has asked the journal's writer for."""

    def __init__(self, writer: JournalWriter) -> None:
        self._writer: Final = writer
        self._restarts = 0  # log indexes are comparable only while this stays the same
        self._requested = writer.synced  # the position of the last requested sync
        self._awaited = 0  # the value of `_writer.finished` once that sync has ended, even by failing
        self._early_syncs = 0  # left of `_EARLY_SYNCS`

    def restart(self) -> None:
        """Disregard all syncs so far, because the journal now follows other tables."""
        self._restarts += 1

    def is_synced(self, index: int, wake: Callable[[], None] | None) -> bool:
        """Return True if the disk has `index`. Otherwise let the writer's thread call `wake` after its next sync."""
        position = (self._restarts, index)
        if wake and self._writer.synced < position:
            self._writer.wake = wake
        return self._writer.synced >= position  # read again, because a sync may have ended before `wake` was set

    def request(self, index: int) -> None:
        """Queue a sync, unless the last one is unfinished. All changes up to `index` must be queued already."""
        writer = self._writer
        # If an early sync has done the last request's work, that request wakes nobody, so don't wait for it.
        if writer.finished >= self._awaited or writer.synced >= self._requested:
            self._requested = (self._restarts, index)
            writer.sync(self._requested)
            self._awaited = writer.submitted

    def expect_more(self) -> None:
        """Sync the next few commands at once, because publishers will probably wait for them too."""
        self._early_syncs = _EARLY_SYNCS

    def on_appended(self, index: int) -> None:
        if self._early_syncs:
            self._early_syncs -= 1
            self._writer.sync((self._restarts, index), is_early=True)
