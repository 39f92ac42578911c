"""Give large stored events room of their own, so that they don't use up that of small ones (protocol rule 545).

The tables apply one limit to all events of a store, which each command carries. So the proposer raises a history's
limit by its events above `LARGE_BYTES`, and checks the retained ones itself (`store_conditions.fit`).

* A standalone node knows which events its batch will meet. So it deletes a history's oldest large events beyond
  `bytes_max`, and keeps older small ones.
* In a cluster, such a deletion could hit an event that another node has just stored. So large events get a fixed room
  there. Beyond it, the history drops its oldest events, of any size.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from wampha.routing.storage.store_conditions import Write, ignore, is_stored
from wampha.routing.storage_settings.stores import Stores
from wampha.state.apply_jobs import full_queue
from wampha.state.batch_notes import DropOldestLarge
from wampha.state.commands import JOBS, EventToStore, ExtendedHistorySpec, HistorySpec
from wampha.state.event_table import Archive, EventTable
from wampha.state.history import History
from wampha.state.stored_event import LARGE_BYTES, NUMBER_BYTES, weight

_FEW_EVENTS: Final = 4  # in a cluster, so many of a history's largest events displace no small one
_DELETIONS_MAX: Final = 1000  # per batch, which has a limited number of places; the next large event continues

_Place = tuple[str, str, str]  # of a history: its realm, match policy and pattern


def meets_large_events(batch: Iterable[Write], kept: EventTable) -> bool:
    """Return True if the batch may have a large event, or adds to a store that has one."""
    archives = kept.archives
    for write in batch:
        request = write.request
        if not isinstance(request, EventToStore):
            continue
        if write.size > LARGE_BYTES:
            return True
        archive = archives.get(request.realm)
        if archive is None:
            continue
        if archive.has_large_events(request.specs) or (request.retain and archive.large_bytes):
            return True
    return False


def with_room(batch: Sequence[Write], kept: EventTable, stores: Stores) -> list[Write]:
    """Return the batch with the limits and deletions that its histories need for their large events."""
    deletions: list[Write] = []
    changes = Counter[_Place]()  # of each history's large bytes, by the requests so far
    large = _large_request(batch, kept)
    if large is not None and stores.is_standalone:
        deletions = _deletions(large, kept, changes)
    for write in batch:
        request = write.request
        if not isinstance(request, EventToStore):
            continue
        specs = []
        for spec in request.specs:
            place = (request.realm, spec.match, spec.topic)
            if request is large:
                changes[place] += _stored_weight(request)
            large_bytes = _history(kept, place).large_bytes + changes[place]
            if request is large and not stores.is_standalone:
                large_bytes = _cluster_room(stores, spec)  # other nodes may be storing large events too
            specs.append(replace(spec, bytes_max=spec.bytes_max + extra_bytes(stores, spec, large_bytes)))
        write.request = replace(request, specs=tuple(specs))
    return [*deletions, *batch]


def extra_bytes(stores: Stores, spec: HistorySpec, large_bytes: int) -> int:
    """Return the part of a history's `large_bytes` that does not count against the room of its small events."""
    if spec.match == JOBS:
        return 0
    if stores.is_standalone:
        return large_bytes
    return min(large_bytes, _cluster_room(stores, spec))


def limited_bytes(stores: Stores, spec: HistorySpec, history: History) -> int:
    """Return the bytes of a history that its `bytes_max` limits when it gets a small event."""
    return history.bytes - extra_bytes(stores, spec, history.large_bytes)


def _cluster_room(stores: Stores, spec: HistorySpec) -> int:
    largest = min(spec.bytes_max, stores.event_bytes_max)
    return max(spec.bytes_max, _FEW_EVENTS * largest)


def _large_request(batch: Iterable[Write], kept: EventTable) -> EventToStore | None:
    """Return the request whose large event the tables will store. A batch is too small for two of them."""
    for write in batch:
        request = write.request
        if isinstance(request, EventToStore) and _stored_weight(request) > LARGE_BYTES:
            has_room = full_queue(kept.of(request.realm) or Archive(), request.specs, request.event) is None
            if has_room and not is_stored(request, kept):
                return request
    return None


def _deletions(request: EventToStore, kept: EventTable, changes: Counter[_Place]) -> list[Write]:
    """Return the deletions that make room for a large event, and subtract their sizes in `changes`."""
    deletions: list[Write] = []
    for spec in request.specs:
        if spec.match == JOBS:
            continue
        place = (request.realm, spec.match, spec.topic)
        history = _history(kept, place)
        excess = history.large_bytes + _stored_weight(request) - spec.bytes_max
        for oldest in history.large:
            if excess + changes[place] <= 0 or len(deletions) == _DELETIONS_MAX:
                break
            changes[place] -= weight(oldest.event)
            deletions.append(Write(DropOldestLarge(spec.match, spec.topic).as_request(request.realm), ignore, 0))
    return deletions


def _stored_weight(request: EventToStore) -> int:
    is_numbered = any(type(spec) is ExtendedHistorySpec and spec.ordered for spec in request.specs)
    return weight(request.event) + (NUMBER_BYTES if is_numbered else 0)


def _history(kept: EventTable, place: _Place) -> History:
    realm, match, topic = place
    archive = kept.of(realm)
    history = None if archive is None else archive.histories.get((match, topic))
    return History() if history is None else history
