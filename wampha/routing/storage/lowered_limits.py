"""Let a history shrink in steps after its limits were lowered a lot, since every node drops the excess at once."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from wampha.base.reserves import with_reserve, without_reserve
from wampha.routing.storage.large_events import limited_bytes
from wampha.routing.storage_settings.stores import Stores
from wampha.state.commands import NO_LIMIT, ExtendedHistorySpec, HistorySpec
from wampha.state.event_table import Archive
from wampha.state.stored_event import OVERHEAD_BYTES

_EXCESS_MAX: Final = 20_000  # events that one new event displaces, in about 40 ms


def next_step(archive: Archive | None, spec: HistorySpec) -> HistorySpec:
    """Return the limits for a history's next event. They equal `spec` unless the history is far above that."""
    history = archive.histories.get((spec.match, spec.topic)) if archive else None
    if history is None:
        return spec
    events_max = len(history.events) - _EXCESS_MAX
    bytes_max = spec.bytes_max
    if len(history.events) > _EXCESS_MAX:
        bytes_max = max(bytes_max, history.bytes - history.large_bytes - _EXCESS_MAX * OVERHEAD_BYTES)
    if events_max > spec.events_max:
        spec = _raised(spec, events_max)
    return replace(spec, bytes_max=bytes_max)


def without_exceeded(stores: Stores, archive: Archive | None, spec: HistorySpec, topic: str) -> HistorySpec:
    """Return a history's limits for an event on this topic, without those that the history already exceeds."""
    history = archive.histories.get((spec.match, spec.topic)) if archive else None
    if history is None:
        return spec
    if len(history.events) > spec.events_max:
        spec = _raised(spec, NO_LIMIT)
    if limited_bytes(stores, spec, history) > spec.bytes_max:
        spec = replace(spec, bytes_max=NO_LIMIT)
    if isinstance(spec, ExtendedHistorySpec) and history.count_of(topic) > spec.topic_events_max:
        spec = replace(spec, topic_events_max=0)
    return spec


def _raised(spec: HistorySpec, events_max: int) -> HistorySpec:
    """Allow more events. A reserve keeps its share, because the tables record gaps only with that ratio of limits."""
    if isinstance(spec, ExtendedHistorySpec) and spec.has_reserve:
        limit = without_reserve(events_max)
        return replace(spec, events_max=with_reserve(limit), topic_events_max=limit)
    return replace(spec, events_max=events_max)
