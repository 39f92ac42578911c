"""Decide when the journal is rewritten (protocol rules 204, 259).

A journal only grows, and keeps events that the tables have dropped. A rewrite replaces it with a snapshot:

* when the file is much larger than its snapshot, so that it does not fill the disk;
* after `REFRESH_S`, so that expired events leave the disk;
* after `node.rewrite_after_changes` commands in a large store, so that the next start is faster;
* after a deletion that must leave the disk, and after a failure. `journal.py` notices these two.

A rewrite writes all stored data. To spare the disk, it follows the previous one only after a pause, except for the
first kind.
"""

from __future__ import annotations

from typing import Final

from wampha.ledger.disk.journal_rewrite import has_short_queue
from wampha.ledger.disk.journal_writer import JournalWriter
from wampha.limits import MIB

REWRITE_BYTES: Final = 16 * MIB  # rewrite the file when it exceeds `_GROWTH` times its snapshot by this much
_GROWTH: Final = 1.9  # leaves room for the commands that arrive during the rewrite
REFRESH_S: Final = 12 * 3600  # also rewrite a changed file after this time, to remove expired events
_FIRST_REFRESH_S: Final = 3600  # for a file from an earlier run
RETRY_S: Final = 10.0  # minimum time between two rewrites after a failure
_ERASED_BYTES_PER_S: Final = 4 * MIB  # limits the rate of the rewrites that remove deleted data
_SMALL_SNAPSHOT_BYTES: Final = 32 * MIB  # such a store starts within seconds anyway, so spare its disk early rewrites
_EARLY_BYTES_PER_S: Final = MIB // 2  # limits the average rate of early rewrites, and so the wear of a busy disk


class RewriteSchedule:
    """The sizes and times at which a journal's next rewrite is due."""

    def __init__(self, writer: JournalWriter, changes_max: int | None) -> None:
        """`changes_max` is the setting `node.rewrite_after_changes`."""
        self.changes = 0  # the commands after the newest snapshot, which a start would replay
        self._writer: Final = writer
        self._changes_max: Final = changes_max
        self._allowed_at = 0.0  # before this time, only a file that is too long is rewritten
        self._refresh_at = 0.0  # 0 until the first tick
        self._resting_since = 0.0  # the end of the last rewrite, or the first tick

    def ticked(self, now: float, *, is_rewriting: bool) -> None:
        if is_rewriting:
            self._refresh_at = now + REFRESH_S
            self._resting_since = now
        elif not self._refresh_at:
            self._refresh_at = now + _FIRST_REFRESH_S
            self._resting_since = now

    def is_too_long(self) -> bool:
        return self._writer.length > REWRITE_BYTES + _GROWTH * self._writer.snapshot_bytes

    def is_stale(self, now: float) -> bool:
        """Return True if a rewrite would be useful, and the disk has room for it."""
        writer = self._writer
        is_old = now >= self._refresh_at and writer.length > writer.snapshot_bytes
        return (is_old or self._is_early_rewrite_due(now)) and not writer.survey.is_nearly_full()

    def _is_early_rewrite_due(self, now: float) -> bool:
        """Return True if a rewrite would shorten the next start, because a command loads slower than a stored event."""
        if self._changes_max is None or self.changes < self._changes_max:
            return False
        snapshot_bytes = self._writer.snapshot_bytes
        has_rested = now - self._resting_since >= snapshot_bytes / _EARLY_BYTES_PER_S
        return snapshot_bytes > _SMALL_SNAPSHOT_BYTES and has_rested

    def allows_rewrite(self, now: float) -> bool:
        return now >= self._allowed_at and has_short_queue(self._writer)

    def delay_next(self, now: float) -> None:
        """Let the disk rest after the rewrite that begins now."""
        self._allowed_at = now + (1 + self._writer.snapshot_bytes / _ERASED_BYTES_PER_S)

    def delay_retry(self, now: float) -> None:
        self._allowed_at = now + RETRY_S
