"""Write the content of large events to the replicated log in parts (protocol rules 541, 543, 544).

    queue -> the first event's parts, one by one -> `EventStoreWriter` commits its batch -> the next event

Other publishers' small events skip this queue, so their batches travel between the parts.

* One part is in flight at a time, and continues where the tables end. So a lost or repeated part does no harm (rule
  541).
* Parts shrink when commits become slow, because heartbeats and leases wait behind each log entry (rule 543).
* A small event waits behind a large one of the same session, or on the same retained topic, to keep their order (rule
  544).
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol, TypeGuard

from wampha.errors import NodeBehind
from wampha.limits import KIB, MIB, WHOLE_EVENT_BYTES
from wampha.routing.order.pace import StoreThrottling
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.message_steps import weight_of
from wampha.routing.storage.publication import Publication
from wampha.routing.storage.store_conditions import StoreRequest, Write
from wampha.state.commands import EventToStore, KeptEvent, Outcome, StoreBatch, StorePart
from wampha.state.event_parts import CONTENT_BYTES_MAX, content_of, without_content
from wampha.state.stored_event import LARGE_BYTES, weight

QUEUED_LARGE_BYTES_MAX: Final = 2 * MIB  # enough to keep the log busy; above this, their publishers wait
_SMALLEST_BYTES: Final = 8 * KIB  # of a part; smaller ones would cost more commits, and hardly shorten a delay
_FIRST_BYTES: Final = 16 * KIB  # harmless even if all workers begin an event at the same moment
_DELAY_S: Final = 0.1  # that parts may add to a commit: a fifth of the leader's default lease


class PublicationOwner(Protocol):
    def write(self, publication: Publication) -> None:
        """Pass a publication's requests to the `EventStoreWriter`."""

    def on_part_written(self, publication: Publication) -> None:
        """Keep the publisher's later messages waiting, because its large event has come closer to the log."""


class _Queued(NamedTuple):
    """A large publication, or a small one that must follow it."""

    large_event: KeptEvent | None
    size: int
    keys: tuple[Hashable, ...]  # see `_order_keys`
    publication: Publication
    owner: PublicationOwner


class PartSize:
    """The size of the next part. It shrinks if commits become slow, because heartbeats then wait in a link's queue."""

    def __init__(self) -> None:
        self.bytes = _FIRST_BYTES
        self._term = 0
        self._fastest_s = math.inf  # of the commits in that term; it estimates the round trip of idle links

    def begin_event(self) -> None:
        self.bytes = min(self.bytes, _FIRST_BYTES)

    def on_committed(self, elapsed_s: float, term: int) -> None:
        if term != self._term:  # the new leader may be further away
            self._term = term
            self._fastest_s = math.inf
        self._fastest_s = min(self._fastest_s, elapsed_s)
        delay_s = elapsed_s - self._fastest_s
        if delay_s > _DELAY_S:
            self.bytes = max(_SMALLEST_BYTES, self.bytes // 2)
        elif 2 * delay_s < _DELAY_S:
            self.bytes = min(WHOLE_EVENT_BYTES, 2 * self.bytes)


class PartWriter(Part):
    """Queues this node's large events, and passes each one on when the log has its content."""

    def __init__(self, ports: Ports, *, pace: StoreThrottling) -> None:
        self._keys: Final = Counter[Hashable]()  # order key -> the number of queued publications with it
        self._queue: Final = deque[_Queued]()
        self._queued_bytes = 0
        self._content = b""  # of the first queued event, once its parts have begun
        self._proposed: StorePart | None = None  # awaits its outcome
        self._size: Final = PartSize()
        self._has_batch = False  # the pending batch is that of `written`
        self._is_stopped = False
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._pace: Final = pace
        self.is_full = False
        self.written: KeptEvent | None = None  # the log has its content, but not its batch
        self.is_postponed = False  # the next part waits for other nodes (rules 107, 252)

    def __repr__(self) -> str:
        return f"<PartWriter queued={len(self._queue)} bytes={self._queued_bytes}>"

    def check_room(self, publication: Publication) -> None:
        """Raise NodeBehind if the publication may need the queue, which must be full. The message is then retried."""
        if _size_of(publication) > LARGE_BYTES or self._must_follow(publication):  # its details can still grow
            self._counters.add("large_events_paused")
            raise NodeBehind(self._ledger.incarnation)

    def add(self, publication: Publication, owner: PublicationOwner) -> None:
        """Call `owner.write` once the publication may enter a batch. For most small events, that is at once."""
        event = _large_event_of(publication)
        if event is None and not (self._queue and self._must_follow(publication)):
            owner.write(publication)
            return
        queued = _Queued(event, _size_of(publication), _order_keys(publication), publication, owner)
        self._queue.append(queued)
        self._queued_bytes += queued.size
        self.is_full = self._queued_bytes > QUEUED_LARGE_BYTES_MAX
        self._keys.update(queued.keys)
        self.advance()

    def _must_follow(self, publication: Publication) -> bool:
        return any(key in self._keys for key in _order_keys(publication))

    def advance(self) -> None:
        """Pass on the publications that need no further part, and then propose the next part."""
        self.is_postponed = False
        while self._queue and self._proposed is None and not self._is_stopped:
            event = self._queue[0].large_event
            if event is not None:
                if self.written is not None:  # the tables hold only one event's parts for each node
                    return
                if not self._content:
                    self._content = content_of(event)
                    self._size.begin_event()
                if self._ledger.tables.kept.parts_of(self._ledger.incarnation).size < len(self._content):
                    self._propose_part()
                    return
                self._content = b""
                self.written = event
            self._pass_on_first()

    def _propose_part(self) -> None:
        """Continue where the tables end, so that a lost or repeated part does no harm."""
        if self._pace.pause_s() or self._pace.is_too_far_ahead():
            self.is_postponed = True
            return
        own = self._ledger.incarnation
        known = self._ledger.tables.kept.parts_of(own)
        offset = known.size
        part = StorePart(own, known.number, offset, self._content[offset : offset + self._size.bytes])
        self._proposed = part
        self._ledger.propose(part, partial(self._on_outcome, part, self._clock.now()))

    def _on_outcome(self, part: StorePart, proposed_at: float, outcome: Outcome) -> None:
        if part is not self._proposed:  # it belongs to a dead incarnation
            return
        self._proposed = None
        if outcome is not Outcome.OK:  # the next tick tries again
            return
        self._counters.add("event_parts_written")
        self._size.on_committed(self._clock.now() - proposed_at, self._ledger.tables.term)
        self._pace.on_committed(self._ledger.applied, len(part.data))
        for queued in self._queue:
            if queued.large_event is not None:
                queued.owner.on_part_written(queued.publication)
        self.advance()

    def _pass_on_first(self) -> None:
        first = self._queue.popleft()
        self._queued_bytes -= first.size
        for key in first.keys:
            self._keys[key] -= 1
            if not self._keys[key]:
                del self._keys[key]
        first.owner.write(first.publication)
        if self.is_full and self._queued_bytes <= QUEUED_LARGE_BYTES_MAX:
            self.is_full = False
            self._outbox.unblock(self._ledger.incarnation)

    def begin_batch(self, batch: Sequence[Write]) -> None:
        """Note if a cluster's next batch has the `written` event. Call this before a condition can refuse that event.

        Refuse any other large event: a standalone node has admitted it, and no log entry could hold it.
        """
        for place, write in enumerate(batch):
            if not needs_parts(write.request):
                continue
            if write.request.event is self.written:
                self._has_batch = True
                continue
            write.is_refused = True
            write.skip()
            if place and batch[place - 1].joins_next:
                batch[place - 1].skip()

    def without_written(self, batch: StoreBatch) -> StoreBatch:
        """Return the batch without the content that the log has already. A large event shares no batch with another.

        The batch of a refused event changes too, because it must free the parts.
        """
        return without_content(batch) if self._has_batch else batch

    def on_batch_committed(self) -> None:
        """Begin the next event, because the batch of `written` has freed its parts."""
        self.written = None
        self._has_batch = False
        self.advance()

    def ticked(self) -> None:
        if self._queue:
            self.advance()

    def reset(self) -> None:
        self._keys.clear()
        self._queue.clear()
        self._queued_bytes = 0
        self._content = b""
        self._proposed = None
        self.is_full = False
        self.written = None
        self._has_batch = False

    def stop(self) -> None:
        self._is_stopped = True


def needs_parts(request: StoreRequest) -> TypeGuard[EventToStore]:
    return isinstance(request, EventToStore) and weight(request.event) > WHOLE_EVENT_BYTES


def _large_event_of(publication: Publication) -> KeptEvent | None:
    """Return the event to write in parts. The log would refuse the parts of a standalone node's largest events."""
    request = publication.requests[-1]
    if needs_parts(request) and weight(request.event) <= CONTENT_BYTES_MAX:
        return request.event
    return None


def _size_of(publication: Publication) -> int:
    publish = publication.publish
    return weight_of(publish.topic, publish.options, publish.payload)


def _order_keys(publication: Publication) -> tuple[Hashable, ...]:
    """Return the session and the retained topic. Publications that share either one keep their order.

    The topic counts because a client may reconnect, and its older event must not replace its newer one.
    """
    publisher = publication.publisher
    if publication.retained:
        return (publisher.id, (publisher.realm, publication.publish.topic))
    return (publisher.id,)
