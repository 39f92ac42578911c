"""Give large stored events their own budgets, so that they never use up the room of small ones.

Only a standalone node stores events above `kept_event_bytes_max`. A realm's `retained_bytes_max` and a history's
`bytes_max` then apply twice: to the events above `LARGE_BYTES`, and to the others. The tables apply one limit to both,
which each command carries. So the node checks the large events itself, and adds their size to that limit.

A cluster cannot check events in parts that way, because others are stored while they wait. So while only some nodes'
files permit them, all events share both budgets (protocol rule 545).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from wampha.limits import WHOLE_EVENT_BYTES
from wampha.routing.storage_settings.stores import Stores
from wampha.state.apply_histories import first_with_key
from wampha.state.batch_notes import DropOldestLarge
from wampha.state.commands import Clear, EventToStore, ExtendedEventToStore, HistorySpec, KeptEvent
from wampha.state.event_table import Archive, EventTable, large_weights
from wampha.state.history import History
from wampha.state.stored_event import LARGE_BYTES, NUMBER_BYTES, weight

_SIZE_KEY: Final = "limits.kept_event_bytes_max"  # in the nodes' declarations


def can_retain(stores: Stores, archive: Archive | None, event: KeptEvent) -> bool:
    """Return True if a standalone node's realm has room to retain this event, which exceeds `kept_event_bytes_max`."""
    limits = stores.limits
    archive = archive or Archive()
    former = archive.retained.get(event.topic, ())
    replaced = () if event.lists else former
    if _own_weight(stores, event):
        used = archive.large_bytes - large_weights(replaced)
    else:
        used = archive.retained_bytes - sum(weight(each.event) for each in replaced)
    has_topic = bool(former) or len(archive.retained) < limits.retained_topics_max
    return has_topic and used + weight(event) <= limits.retained_bytes_max


def retained_bytes_max(stores: Stores, kept: EventTable, requests: Iterable[object]) -> int:
    """Return the limit on a realm's retained bytes for the command that carries these requests."""
    if not _has_own_budgets(stores):
        return stores.limits.retained_bytes_max
    extras = (
        (archive.large_bytes if (archive := kept.of(each.realm)) else 0) + _own_weight(stores, each.event)
        for each in requests
        if isinstance(each, EventToStore) and each.retain
    )
    return _with_large(stores, stores.limits.retained_bytes_max, min(extras, default=0))


def with_room(stores: Stores, archive: Archive | None, request: EventToStore) -> tuple[EventToStore | Clear, ...]:
    """Return the requests that store an event, in order. In a history, a large event displaces older large ones."""
    if not request.specs or not _has_own_budgets(stores):
        return (request,)
    added = _own_weight(stores, request.event)
    if not added and not (archive and archive.has_large_events(request.specs)):
        return (request,)
    if isinstance(request, ExtendedEventToStore) and added:
        if archive is not None and first_with_key(archive, request):
            return (request,)  # it will not be stored, so it must displace nothing
        added += NUMBER_BYTES
    deletions: list[Clear] = []
    specs: list[HistorySpec] = []
    for spec in request.specs:
        history = (archive.histories.get((spec.match, spec.topic)) if archive else None) or History()
        large_bytes = history.large_bytes + added
        if added and not _permits_parts(stores):
            for oldest in history.large:
                if large_bytes <= spec.bytes_max:
                    break
                large_bytes -= weight(oldest.event)
                deletions.append(DropOldestLarge(spec.match, spec.topic).as_request(request.realm))
        specs.append(replace(spec, bytes_max=_with_large(stores, spec.bytes_max, large_bytes)))
    return (*deletions, replace(request, specs=tuple(specs)))


def limited_bytes(stores: Stores, history: History) -> int:
    """Return the bytes of a history that its `bytes_max` limits when it gets a small event."""
    return history.bytes - history.large_bytes if _has_own_budgets(stores) else history.bytes


def limited_retained_bytes(stores: Stores, archive: Archive) -> int:
    """Return the retained bytes of a realm that `retained_bytes_max` limits when it gets a small event."""
    return archive.retained_bytes - archive.large_bytes if _has_own_budgets(stores) else archive.retained_bytes


def _with_large(stores: Stores, bytes_max: int, large_bytes: int) -> int:
    """Return a store's limit for all its events, if the large ones among them have `large_bytes`."""
    if _permits_parts(stores):
        return bytes_max + min(large_bytes, bytes_max)
    return bytes_max + large_bytes


def _permits_parts(stores: Stores) -> bool:
    return stores.limits.kept_event_bytes_max > WHOLE_EVENT_BYTES


def _has_own_budgets(stores: Stores) -> bool:
    """Return False if all nodes have raised `kept_event_bytes_max`, and so made large events ordinary ones.

    Two budgets keep more than one, so they stay while any node's file has them.
    """
    if stores.limits.kept_event_bytes_max <= LARGE_BYTES:
        return True
    return any(file.limits.get(_SIZE_KEY, 0) <= LARGE_BYTES for file in stores.files)


def _own_weight(stores: Stores, event: KeptEvent) -> int:
    """Return the event's weight if it counts against the budgets for large events, or else 0."""
    size = weight(event)
    return size if size > LARGE_BYTES and _has_own_budgets(stores) else 0
