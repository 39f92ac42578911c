"""Propose the commands that add, drop and expire the histories' segments (protocol rules 660, 661).

* Only a voter whose own disk has room adds a segment, so at least one disk gets it. The leader does that first.
* Only the leader drops segments, by the settings of all nodes, and never while those are unknown (guarantee G23).
* A changed setting drops segments only with the history's next event, as in memory. The leader logs that.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from wampha.base.metrics import Cut
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Task, in_steps
from wampha.routing.storage import disk_use
from wampha.routing.storage.disk_use import DiskUse, excess_segments, has_room
from wampha.routing.storage.history_limits import segments_cutoff_ms
from wampha.routing.storage.unread_events import UnreadEvents
from wampha.state.commands import DropSegments, ExpireSegments, ExtendedHistorySpec, Outcome, SegmentCommand, Spill
from wampha.state.history import History
from wampha.state.segments import HistoryName, Segments
from wampha.state.stored_event import Order

_LOOK_S: Final = 0.5  # between two looks at an unchanged history that waits for a disk, a receipt or a time
_STEP_IN_SEGMENTS: Final = 2  # with this excess, another voter no longer leaves the work to the leader
_EXPIRY_STEP_MS: Final = 1000  # within a segment, events expire in steps of at least this time,
_EXPIRY_STEPS: Final = 100  # and of this part of their age, so that a quiet history needs few log entries


class Spilling(Part):
    def __init__(self, ports: Ports, unread: UnreadEvents) -> None:
        self._proposed: Final[set[HistoryName]] = set()  # those whose command has no outcome yet
        self._cut_after: Final[dict[HistoryName, Order]] = {}  # history -> its newest event when a limit fell
        self._ports: Final = ports
        self._ledger: Final = ports.ledger
        self._stores: Final = ports.stores
        self._unread: Final = unread

    def ticked(self) -> None:
        kept = self._ledger.tables.kept
        is_on = self._stores.may_use_disks or kept.has_segments
        if not is_on or self in self._ports.work or not self._ledger.serving():
            return
        agenda = kept.index.agenda(Spilling, self._stores.version)
        now = self._ports.clock.now()

        def look(realm: str) -> None:
            agenda.postpone(realm, now + _LOOK_S if self._look(realm) else math.inf)

        if due := agenda.due(now):
            self._ports.work.run(self, Task(in_steps(due, look)))

    def reset(self) -> None:
        self._proposed.clear()
        self._cut_after.clear()

    def _look(self, realm: str) -> bool:
        """Propose the next command for each of a realm's histories. Return True if the realm needs a further look."""
        archive = self._ledger.tables.kept.of(realm)
        histories = archive.event_histories() if archive else {}
        waits = [self._look_at((realm, *pattern), history) for pattern, history in histories.items()]
        return any(waits)

    def _look_at(self, name: HistoryName, history: History) -> bool:
        realm, match, topic = name
        spec = self._stores.of(realm).history_index.get(match, topic)
        use = self._unread.disk_use(realm, (match, topic)) if spec else DiskUse()
        if history.segments is None:
            self._cut_after.pop(name, None)
            if not use.capacity_bytes:
                return False
        if name in self._proposed:
            return True
        limits = None if spec is None else ExtendedHistorySpec.of(spec)
        for command, on_applied in self._due(name, history, limits, use):
            self._proposed.add(name)
            self._ledger.propose(command, partial(self._on_outcome, name, on_applied))
            return True
        return history.segments is not None or (limits is not None and excess_segments(history, limits, use) > 0)

    def _due(
        self, name: HistoryName, history: History, spec: ExtendedHistorySpec | None, use: DiskUse
    ) -> Iterator[tuple[SegmentCommand, Callable[[], None] | None]]:
        """Yield the commands that this node should propose, each with its effect on the log and the metrics."""
        is_leader = self._ledger.tables.leader in ("", self._ledger.incarnation.name)
        if history.segments is not None and is_leader and not self._stores.unknown:
            if spec is not None:
                yield from self._drop(name, history, history.segments, use)
            yield from self._expiry(name, history.segments, spec)
        excess_min = 1 if is_leader else _STEP_IN_SEGMENTS
        if spec is not None and excess_segments(history, spec, use) >= excess_min and self._may_add(name, history, use):
            first = history.events[0].event.publication
            limits = (disk_use.SEGMENT_EVENTS, disk_use.SEGMENT_BYTES, use.kept_bytes, spec.age_ms)
            yield Spill(self._ledger.incarnation, *name, first, *limits), None

    def _may_add(self, name: HistoryName, history: History, use: DiskUse) -> bool:
        if not use.capacity_bytes or use.is_full(history) or not has_room(self._ledger):
            return False
        realm, match, topic = name
        return use.governs(history) or self._unread.is_filled_by_backlog(realm, (match, topic))

    def _drop(
        self, name: HistoryName, history: History, segments: Segments, use: DiskUse
    ) -> Iterator[tuple[DropSegments, Callable[[], None] | None]]:
        leaving = list(use.leaving(segments, segments.unwritten_bytes))  # the disk may yet refuse those
        if not leaving:
            self._cut_after.pop(name, None)
            return
        setting = use.lowered_setting(segments)
        if setting and history.newest_order <= self._cut_after.setdefault(name, history.newest_order):
            return
        count = sum(segment.count for segment in leaving)
        on_applied = partial(self._note_cut, name, setting, count) if setting else None
        yield DropSegments(self._ledger.incarnation, *name, leaving[0].name, leaving[-1].name), on_applied

    def _expiry(
        self, name: HistoryName, segments: Segments, spec: ExtendedHistorySpec | None
    ) -> Iterator[tuple[ExpireSegments, Callable[[], None] | None]]:
        realm, match, topic = name
        before_ms = segments_cutoff_ms(self._stores, realm, (match, topic), self._ledger.time)
        overdue_ms = before_ms - segments.expired_before_ms
        if overdue_ms <= 0:
            return
        ended = segments.ending_before(before_ms)
        step_ms = max(_EXPIRY_STEP_MS, (self._ledger.time.now_ms() - before_ms) // _EXPIRY_STEPS)
        if not ended and overdue_ms < step_ms:
            return
        age_ms = spec.age_ms if spec else segments.terms.age_ms
        on_applied = None
        if spec is None or not 0 < segments.terms.age_ms <= age_ms:
            count = max(1, sum(segment.count for segment in ended))
            on_applied = partial(self._note_cut, name, "age_s" if spec else "uri", count)
        yield ExpireSegments(self._ledger.incarnation, *name, before_ms, age_ms), on_applied

    def _on_outcome(self, name: HistoryName, on_applied: Callable[[], None] | None, outcome: Outcome) -> None:
        self._proposed.discard(name)
        if outcome is not Outcome.OK:
            return
        if on_applied is not None:
            on_applied()
        self._ports.work.run_later(self, Task(in_steps([name[0]], self._look)))  # it may be far above its limits

    def _note_cut(self, name: HistoryName, setting: str, count: int) -> None:
        realm, match, topic = name
        self._ports.counters.add_cut(Cut(realm, f"history {match} {topic}", setting), count)
