"""Measure how far a rewrite of the journal is behind the new commands, and why (protocol rules 259, 425)."""

from __future__ import annotations

from typing import Final

import attrs

from wampha.limits import MIB

_SLOW_BYTES_PER_S: Final = 32 * MIB  # a faster disk counts as healthy, so the load is the cause of its lag


@attrs.define
class RewriteLag:
    """The lag of one attempt to rewrite the journal."""

    written_before: int = 0  # `JournalWriter.written_bytes` at the start
    size_bytes: int = 0
    excused_bytes: int = 0  # no publisher pauses for a lag up to this size
    disk_wait_s: float = 0.0  # the time in which the disk had a long queue

    def is_disk_slow(self, written_bytes: int) -> bool:
        """Return True if the rewrite has waited longer than a healthy disk needs for the bytes written meanwhile."""
        return self.disk_wait_s > (written_bytes - self.written_before) / _SLOW_BYTES_PER_S
