"""Applies the commands that move a history's oldest events to segments, and that drop segments (rules 660, 661).

Each command names the events that it concerns. So several nodes may propose the same one, and it takes effect once.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from wampha.state.apply_context import ApplyContext, Handler
from wampha.state.apply_histories import forget_oldest_losses
from wampha.state.commands import (
    SEGMENTS_SINCE,
    Command,
    DropSegments,
    ExpireSegments,
    Incarnation,
    Outcome,
    SegmentCommand,
    Spill,
)
from wampha.state.history import History
from wampha.state.segments import SEGMENT_EVENTS_MAX, Terms


class SegmentRules:
    def __init__(self, context: ApplyContext) -> None:
        self._apply_context: Final = context
        self.handlers: Final[Mapping[type[Command], Handler]] = dict.fromkeys(
            (Spill, DropSegments, ExpireSegments), self._apply
        )

    def remove_node(self, owner: Incarnation) -> None:
        """Do nothing, because no segment belongs to a node."""

    def _apply(self, index: int, command: SegmentCommand) -> Outcome:
        context = self._apply_context
        tables = context.tables
        if command.owner not in tables.up:
            return context.dead()
        history = tables.kept.history_named((command.realm, command.match, command.topic))
        if history is None or not self._change(history, command):
            return Outcome.REFUSED
        tables.newest = max(tables.newest, SEGMENTS_SINCE)  # a standalone node checks no versions
        tables.kept.segment_changes += 1
        tables.kept.drop_empty(command.realm)
        if history.is_empty:
            forget_oldest_losses(tables.kept)
        return Outcome.OK

    def _change(self, history: History, command: SegmentCommand) -> bool:
        """Return False, and change nothing, if the history no longer has the command's events."""
        if isinstance(command, Spill):
            return self._spill(history, command)
        if isinstance(command, DropSegments):
            return _drop(history, command)
        assert isinstance(command, ExpireSegments)
        return self._expire(history, command)

    def _spill(self, history: History, spill: Spill) -> bool:
        if not history.events or history.events[0].event.publication != spill.first:
            return False
        events_max = min(max(spill.events_max, 1), SEGMENT_EVENTS_MAX)
        segments = history.spill((spill.realm, spill.match, spill.topic), events_max, spill.bytes_max)
        segments.terms = Terms(spill.disk_bytes_max, spill.age_ms)
        self._apply_context.unreported += segments.rows[-1].count  # this limits the work per iteration
        return True

    def _expire(self, history: History, expire: ExpireSegments) -> bool:
        segments = history.segments
        if segments is None or expire.before_ms <= segments.expired_before_ms:
            return False
        segments.terms = replace(segments.terms, age_ms=expire.age_ms)
        self._apply_context.counters.add("history_events_expired", history.expire_segments(expire.before_ms))
        return True


def _drop(history: History, drop: DropSegments) -> bool:
    if history.segments is None:
        return False
    start = history.segments.number_of(drop.first)
    last = history.segments.number_of(drop.last)
    if start is None or last is None or last < start:
        return False
    history.dropped += history.drop_segments(start, last + 1)
    return True
