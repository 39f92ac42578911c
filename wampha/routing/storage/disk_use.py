"""Decide how much of a history belongs on the disks, and which of its segments may go (protocol rule 661).

A history uses the disks for two reasons: it has `disk_bytes_max`, or events that wait for this site's uplink exceed
its `bytes_max`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final, NamedTuple

from wampha.limits import MIB
from wampha.routing.ports import Ledger
from wampha.routing.storage.readers import Readers
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.routing.storage_settings.stores import RealmStores
from wampha.state.commands import SEGMENTS_SINCE, VERSION, HistorySpec
from wampha.state.history import History
from wampha.state.segments import SEGMENT_EVENTS_MAX, Segment, Segments
from wampha.state.stored_event import position_at

# Simulations lower these three.
SEGMENT_EVENTS = SEGMENT_EVENTS_MAX
SEGMENT_BYTES = 4 * MIB  # as `bytes_max` counts
BACKLOG_BYTES = 1024 * MIB  # of the segments of a history without `disk_bytes_max`

_SLACK_SEGMENTS: Final = 4  # beyond `bytes_max`, in the memory of a node that relies on other voters' disks


class DiskUse(NamedTuple):
    """The limits for one history's segments."""

    kept_bytes: int = 0  # the setting; only events that wait for an export exceed it
    capacity_bytes: int = 0  # 0 if the history may add no segment
    held_after: float = math.inf  # the position of the slowest export

    @staticmethod
    def of(stores: RealmStores, pattern: Pattern, readers: Readers | None, reads: int = VERSION) -> DiskUse:
        """`reads` is the newest version of the commands that all nodes can read."""
        kept_bytes = stores.disk_limits.get(pattern, 0)
        held_after = math.inf if readers is None else readers.refuses_after
        if not kept_bytes and held_after == math.inf:
            return _UNUSED
        if reads < SEGMENTS_SINCE:
            return DiskUse(0, 0, held_after)
        backlog_bytes = 0 if pattern in stores.with_topic_limit else BACKLOG_BYTES  # that limit cannot reach a file
        return DiskUse(kept_bytes, kept_bytes or backlog_bytes, held_after)

    def governs(self, history: History) -> bool:
        """Return True if `limit` and `bytes_max` drop none of the history's events."""
        return bool(self.kept_bytes) or history.segments is not None

    def holds(self, segment: Segment) -> bool:
        return position_at(*segment.last) > self.held_after

    def leaving(self, segments: Segments, uncounted_bytes: int = 0) -> Iterator[Segment]:
        """Yield the oldest segments, as long as they exceed the setting and no export needs them."""
        excess = segments.bytes - uncounted_bytes - self.kept_bytes
        for segment in segments.rows:
            if excess <= 0 or self.holds(segment):
                return
            excess -= segment.size
            yield segment

    def lowered_setting(self, segments: Segments) -> str | None:
        """Return the changed setting for which segments would leave, or None if that is their ordinary turnover."""
        if self.kept_bytes < segments.terms.disk_bytes_max:
            return "disk_bytes_max"
        if not self.kept_bytes and self.held_after == math.inf:
            return "uplinks"
        return None

    def awaits_event(self, history: History) -> bool:
        """Return True if the history's next event lets a changed setting drop segments."""
        segments = history.segments
        return segments is not None and bool(self.lowered_setting(segments)) and any(self.leaving(segments))

    def is_full(self, history: History) -> bool:
        """Return True if an export needs the oldest segment, and no further one fits."""
        segments = history.segments
        return segments is not None and segments.bytes >= self.capacity_bytes and self.holds(segments.rows[0])

    def may_take_more(self, history: History, spec: HistorySpec, ledger: Ledger) -> bool:
        """Return True if the history may exceed `bytes_max`, because some disk will take its oldest events."""
        if not self.capacity_bytes or self.is_full(history):
            return False
        if has_room(ledger):
            return True
        relies_on_others = self.governs(history) or ledger.incarnation.name not in ledger.voters
        return relies_on_others and history.bytes < spec.bytes_max + _SLACK_SEGMENTS * SEGMENT_BYTES


_UNUSED: Final = DiskUse()


def disk_limit(stores: RealmStores, pattern: Pattern, history: History) -> int:
    """Return the size that operators see as the limit of a history's segments, or 0 if it uses no disk."""
    return stores.disk_limits.get(pattern, 0 if history.segments is None else BACKLOG_BYTES)


def has_room(ledger: Ledger) -> bool:
    """Return True if this node's disk would store a new segment."""
    journal = ledger.journal
    return journal is not None and journal.tables is ledger.tables and journal.has_room


def excess_segments(history: History, spec: HistorySpec, use: DiskUse) -> int:
    """Return the number of whole segments by which the events in memory exceed their limits."""
    by_bytes = (history.bytes - spec.bytes_max) // SEGMENT_BYTES
    by_count = (len(history.events) - spec.events_max) // SEGMENT_EVENTS if use.kept_bytes else 0
    return max(by_bytes, by_count)
