"""Write retained events and the events of event histories to the replicated log (`state/apply_events.py`).

`EventStoreWriter._route` shows each wait of such an event, from its publisher's queue until it is finished.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from functools import partial
from itertools import count, repeat
from operator import attrgetter
from typing import Any, Final, get_args

import msgspec

from wampha.errors import NodeBehind
from wampha.limits import KIB
from wampha.names.uri import EXACT
from wampha.routing.log_writer import LogWriter
from wampha.routing.order.link_order import LinkOrder
from wampha.routing.order.log_delivery import LogDelivery
from wampha.routing.order.pace import Pace
from wampha.routing.order.turns import HasTurn
from wampha.routing.ports import Ports
from wampha.routing.runtime.rounds import Rounds
from wampha.routing.storage.gathering import Gathering
from wampha.routing.storage.large_events import retained_bytes_max
from wampha.routing.storage.retention import report_no_room
from wampha.routing.storage.store_conditions import (
    Condition,
    Kept,
    OnStored,
    StoreRequest,
    Write,
    fit,
    ignore,
    skip_repeated_deletions,
    skip_unsafe_deletions,
)
from wampha.state.apply_inboxes import cost_of
from wampha.state.batch_notes import EarlyEvents
from wampha.state.changes import EventsStored
from wampha.state.commands import (
    Clear,
    Command,
    EventToStore,
    Expire,
    ExtendedEventToStore,
    ExtendedStoreBatch,
    InboxStoreBatch,
    Posted,
    StoreBatch,
)
from wampha.state.inbox_requests import AnyInboxRequest, InboxRequest, Listen
from wampha.state.stored_event import OVERHEAD_BYTES, PLACES, StoredEvent, position_at

_STORE_BATCH_BYTES_MAX: Final = 128 * KIB  # half of the log's limit per entry; a single large event may exceed it
_PATTERN_BYTES: Final = 40  # size of a deletion, or of each history that an event enters, without the URIs
_SENT_MAX: Final = 20  # per event-loop iteration: callbacks that may send an event, perhaps to very many subscribers
_WAITING_BYTES_MAX: Final = 1024 * KIB  # above this, clients that store events must wait
_NO_LIMIT: Final = 1 << 62
_EXTENDED: Final = frozenset((ExtendedEventToStore, Expire))  # the requests that only `ExtendedStoreBatch` can carry
_OF_INBOXES: Final = frozenset((Posted, *get_args(AnyInboxRequest)))  # and those of `InboxStoreBatch`

_condition_of: Final = attrgetter("condition")
_request_of: Final = attrgetter("request")
_callback_of: Final = attrgetter("callback")
_size_of: Final = attrgetter("size")
_has_turn_of: Final = attrgetter("has_turn")

_Result = tuple[int, OnStored, Kept | None]  # (place in the entry, callback, its argument)
_Route = Generator[Any, Any, None]


class EventStoreWriter(LogWriter[Write]):
    """Writes retained and history events to the replicated log in batches, in order of arrival."""

    def __init__(self, ports: Ports, *, log_delivery: LogDelivery, link_order: LinkOrder, pace: Pace) -> None:
        super().__init__(ports, repeats="keeps_repeated", bytes_max=_STORE_BATCH_BYTES_MAX, facts_max=PLACES - 1)
        self._waiting_bytes = 0
        self._is_postponed = False  # the next batch waits for other nodes (rules 252, 254)
        self._ports: Final = ports
        self._stores: Final = ports.stores
        self._log_delivery: Final = log_delivery
        self._turns: Final = log_delivery.turns
        self._link_order: Final = link_order
        self._pace: Final = pace
        self.gathering: Final = Gathering(ports, self._waiting)
        self._unconfirmed: Final[Rounds[Write]] = Rounds(self._begin)  # the requests that wait for the links
        self._writing: _Route | None = None  # of the batch that is next for the log, until its commit
        self._applied: Final[deque[_Route]] = deque()  # of the committed batches that have not finished, oldest first
        self._entry: EventsStored | None = None  # the result of this node's last applied batch
        self._full = False
        self._scheduled = False  # the next portion of callbacks is scheduled

    def _route(self, new: Sequence[Write]) -> _Route:
        """Take a batch through all its steps in order. Each `yield` waits, or hands out a finished request.

        An event gets here after its session's `Pipeline` and `PublisherQueue` have let it start (rules 81, 82, 102).
        `new` has the requests that have just arrived, if any.
        """
        ledger = self._ledger
        log_delivery = self._log_delivery
        if new is (unconfirmed := self._unconfirmed.current):
            yield self._await_links  # the log could overtake this node's earlier messages (rule 102)
            self._unconfirmed.end(unconfirmed, self._waiting.append)
        yield self._await_free_log  # one batch at a time; the next one takes all that has waited
        if self.gathering.is_on:
            yield self._await_other_publishers  # only on a standalone node (rule 119)
        elif new and type(new[-1].request) in _OF_INBOXES:
            yield self._await_more_requests  # a standalone node would otherwise never form a batch
        while self._pace.pause_s():
            yield self._await_pace  # some node delivers too slowly (rule 107)
        entry, batch = yield self._await_commit  # every node now queues the events in its `LogDelivery` (rule 100)
        safe, results = self._results_of(entry, batch)
        yield partial(self._await_earlier_batches, entry.index, batch)
        while ledger.safe < safe:
            yield None  # some serving node could not find the events yet (rule 105)
        while results and not log_delivery.has_delivered(entry.index):  # in portions, and in turn (rules 101, 109)
            yield results.popleft() if log_delivery.has_passed(position_at(entry.index, results[0][0])) else None
        yield from results  # PUBLISHED, and the session's later messages; other nodes keep those in order (rule 103)

    # ---- requests

    def store(
        self,
        request: StoreRequest,
        callback: OnStored,
        has_turn: HasTurn | None = None,
        deletions: Sequence[StoreRequest] = (),
        condition: Condition | None = None,
    ) -> None:
        """Store an event or clear retained events. Call `callback` when that is in effect (protocol rule 105).

        `callback` gets None if the realm has no room for this retained event. It may run before this returns, and never
        runs if this node stops or is declared dead first. With `has_turn`, no node delivers the event before that
        function returns True (rule 109). Call `turn_came` then. `deletions` come first, and the last of them is in the
        same log entry as `request`. With the condition `ROOM`, an event without room is published but not retained.
        """
        size = _weight(request)
        if type(request) in _OF_INBOXES:  # a reference counts as a byte, to limit the work (rule 227)
            size += cost_of(self._ledger.tables.kept, request)  # type: ignore[arg-type]  # faster than `isinstance`
        writes = [Write(request, callback, size, has_turn, condition)]
        if deletions:
            writes[:0] = (Write(each, ignore, _weight(each)) for each in deletions)
            writes[-2].joins_next = True
            writes[-2].condition = Condition.NEW_KEY
            size = sum(map(_size_of, writes))
        self._waiting_bytes += size
        self._queue(writes)

    def turn_came(self) -> None:
        self._log_delivery.advance()

    def _queue(self, writes: list[Write]) -> None:
        if self._unconfirmed.current is None and self._link_order.is_confirmed():
            self._waiting.extend(writes)
            if self._writing is None:
                self._begin(writes)
        else:
            self._unconfirmed.join(*writes)

    def store_all(self, requests: Sequence[StoreRequest], done: Callable[[], None]) -> None:
        """Like `store`, but for requests that share log entries and one callback. With none, call `done` at once."""
        self._queue_all([Write(request, ignore, _weight(request)) for request in requests], done)

    def delete_expired(self, expired: Sequence[tuple[str, StoredEvent]], done: Callable[[], None]) -> None:
        """Like `store_all`, but delete each (realm, event) with its topic, if no newer event can be there by then."""
        clears = ((Clear(realm, EXACT, stored.event.topic), stored) for realm, stored in expired)
        self._queue_all([Write(clear, ignore, _weight(clear), condition=stored) for clear, stored in clears], done)

    def _queue_all(self, writes: list[Write], done: Callable[[], None]) -> None:
        if not writes:
            done()
            return
        writes[-1].callback = lambda _: done()
        self._waiting_bytes += sum(map(_size_of, writes))
        self._queue(writes)

    def check_room(self) -> None:
        """Raise NodeBehind if over 1 MiB waits to be written. The client's message is then retried, not refused."""
        if self._waiting_bytes > _WAITING_BYTES_MAX:
            self._full = True
            raise NodeBehind(self._ledger.incarnation)

    def takes_more(self, unfinished_bytes: int) -> bool:
        """Return True if a publisher with so many unfinished bytes may exceed its window (rule 266).

        Otherwise, the paused publishers try again after the next commit.
        """
        if self._waiting_bytes < _STORE_BATCH_BYTES_MAX and unfinished_bytes < self._pace.window_bytes():
            return True
        self._full = True
        return False

    # ---- the waits of `_route`

    def _begin(self, new: Sequence[Write] = ()) -> None:
        self._continue(self._route(new))

    @staticmethod
    def _continue(route: _Route) -> None:
        """Run a batch's steps up to its next wait. That wait begins outside the generator, since it may end at once."""
        if (wait := next(route, None)) is not None:
            wait(route)

    def _await_links(self, route: _Route) -> None:
        self._link_order.confirm_reachable(partial(self._continue, route))

    def _await_free_log(self, route: _Route) -> None:
        """Continue, or drop this route. `applied` or `notify_confirmed` then begins one for the queue."""
        if self._writing is None and self._waiting:
            if (self._pace.ahead and self._pace.is_too_far_ahead()) or (self._turns.own and self._would_add_delay()):
                self._is_postponed = True
                return
            self._is_postponed = False
            self._writing = route
            self._continue(route)

    def _would_add_delay(self) -> bool:
        """Return True if the next batch should grow until this node's early events are next in the log (rule 254)."""
        is_full = self._waiting_bytes > _STORE_BATCH_BYTES_MAX
        if is_full or self._log_delivery.has_passed(self._turns.own_follow):
            return False
        return any(map(_has_turn_of, self._waiting))

    def _await_other_publishers(self, route: _Route) -> None:
        self.gathering.wait(partial(self._continue, route))

    def _await_more_requests(self, route: _Route) -> None:
        self._clock.call_soon(partial(self._continue, route))

    def _await_pace(self, route: _Route) -> None:
        self._clock.call_later(self._pace.pause_s(), self._continue, route)

    def _await_commit(self, route: _Route) -> None:
        """Propose a batch from the queue. `ticked` repeats that if needed, and `_took_effect` continues."""
        try:
            self._write()
        finally:
            if self._writing is route and not self._batch:  # this node stops, or a bug has prevented the batch
                self._writing = None
        if StoredEvent in map(type, map(_condition_of, self._batch)):
            self._ledger.append_queued()  # it must keep the place in the log for which it was checked (rule 157)

    def applied(self, entries: Sequence[EventsStored]) -> None:
        """Continue the pending batch if it is among these entries, which this node has just applied."""
        own = self._ledger.incarnation
        for entry in entries:
            if entry.owner == own and entry.number == self._number and self._batch:
                self._entry = entry
                if self._ledger.safe < entry.index:
                    self._pace.on_committed(entry.index, sum(map(_size_of, self._batch)))
                self.settle()
                if self._waiting:
                    self._begin()

    def _took_effect(self, batch: Sequence[Write]) -> None:
        route = self._writing
        self._writing = None
        assert route is not None, "`_await_commit` has proposed the batch"
        route.send((self._entry, batch))(route)

    def _await_earlier_batches(self, index: int, batch: Sequence[Write], route: _Route) -> None:
        """Queue a committed batch. From now on, `notify_confirmed` continues it whenever it is the oldest."""
        self._applied.append(route)
        if self._full and self._waiting_bytes <= _WAITING_BYTES_MAX // 2:
            self._full = False
            self._outbox.unblock(self._ledger.incarnation)
        if any(map(_has_turn_of, batch)):
            self._await_turns(index, batch)
        self._log_delivery.when_delivered(index, self.notify_confirmed)

    def _await_turns(self, index: int, batch: Sequence[Write]) -> None:
        """Let the events before each early one finish, since its turn depends on that. Announce each turn."""
        log_delivery = self._log_delivery
        early = {position_at(index, place): write.has_turn for place, write in enumerate(batch) if write.has_turn}
        self._turns.own.update(early)
        link_order = self._link_order
        last = max(early)
        for position in early:
            log_delivery.when_passed(position - 1, self.notify_confirmed)
            log_delivery.when_passed(
                position, link_order.send_markers if position == last else link_order.send_markers_soon
            )

    def notify_confirmed(self) -> None:
        """Run the callbacks of the requests that are in effect. Call this when `safe` advances or the lease returns."""
        if self._applied and not self._scheduled:
            self._notify_some()
        if self._is_postponed:
            self._begin()

    def _notify_some(self) -> None:
        self._scheduled = False
        applied = self._applied
        left = _SENT_MAX
        while applied and self._ledger.serving():
            for step in (route := applied[0]):
                if step is None:
                    return
                _, callback, result = step
                callback(result)  # outside the generator, since it may store another event, or fail
                if (result is None or not result.delivered) and not (left := left - 1):
                    self._scheduled = True
                    self._clock.call_later(0, self._notify_some)
                    return
            if applied and applied[0] is route:
                applied.popleft()

    # ---- the command and its results

    def _size(self, fact: Write) -> int:
        return fact.size

    def _next(self) -> list[Write]:
        if self._waiting_bytes <= _STORE_BATCH_BYTES_MAX and len(self._waiting) < PLACES:  # all of them fit
            batch = list(self._waiting)
            self._waiting.clear()
        else:
            batch = super()._next()
        if batch[-1].joins_next and len(batch) > 1:
            self._waiting.appendleft(batch.pop())
        elif batch[-1].joins_next:
            batch.append(self._waiting.popleft())
        return self._with_conditions(batch) if any(map(_condition_of, batch)) else batch

    def _with_conditions(self, batch: list[Write]) -> list[Write]:
        """Return the batch with the requests that its conditions call for now."""
        tables = self._ledger.tables
        limits = self._store_limits
        conditions = list(map(_condition_of, batch))
        if Condition.NEW_KEY in conditions:
            skip_repeated_deletions(batch, tables.kept)
        if StoredEvent in map(type, conditions):
            skip_unsafe_deletions(batch, tables, self._ledger.append_queued())
        if Condition.ROOM in conditions:
            bytes_max = retained_bytes_max(self._stores, tables.kept, map(_request_of, batch))
            batch, unretained = fit(batch, tables.kept, topics_max=limits.retained_topics_max, bytes_max=bytes_max)
            for request in unretained:
                report_no_room(self._ports, request.realm, request.event.topic, request.event.publisher)
        return batch

    def _repeated(self, command: Command) -> Command:
        """Check the batch's deletions again, since other entries may have come first."""
        assert isinstance(command, StoreBatch), "`_command_of` has built it"
        batch = self._batch
        if not any(map(_condition_of, batch)):
            return command
        skip_repeated_deletions(batch, self._ledger.tables.kept)
        skip_unsafe_deletions(batch, self._ledger.tables, None)
        requests: Any = (*map(_request_of, batch), *command.requests[len(batch) :])
        return msgspec.structs.replace(command, requests=requests)

    def _command_of(self, batch: Sequence[Write]) -> Command:
        self._waiting_bytes -= sum(map(_size_of, batch))
        limits = self._store_limits
        requests = tuple(map(_request_of, batch))
        if _is_fitted(batch):  # the log must refuse nothing, even if another node has just taken the room
            topics_max = bytes_max = _NO_LIMIT
        else:
            topics_max = limits.retained_topics_max
            bytes_max = retained_bytes_max(self._stores, self._ledger.tables.kept, requests)
        if any(map(_has_turn_of, batch)):
            places = [place for place, write in enumerate(batch) if write.has_turn]
            requests += (EarlyEvents(places).as_request(requests[-1].realm),)
        kind: Any = StoreBatch if _EXTENDED.isdisjoint(map(type, requests)) else ExtendedStoreBatch
        if not _OF_INBOXES.isdisjoint(map(type, requests)):
            kind = InboxStoreBatch
        command: StoreBatch = kind(self._ledger.incarnation, self._number, topics_max, bytes_max, requests)
        return command

    def restore_turns(self) -> list[tuple[str, StoredEvent]]:
        """Make the pending batch's early events wait for their turn if a snapshot has skipped its entry (rule 106).

        Return a stand-in for each, since the tables may lack the event. It has no realm, so no subscriber gets it.
        """
        own = self._ledger.incarnation
        turns = self._log_delivery.turns
        stand_ins = []
        handled = self._ledger.tables.kept.handled_of(own)
        batch = self._batch if handled.number == self._number else ()
        for place, write in enumerate(batch):
            if write.has_turn and isinstance(write.request, EventToStore):
                turns.waiting.append((position := position_at(handled.index, place), own))
                turns.own[position] = write.has_turn
                stand_ins.append(("", StoredEvent(handled.index, place, write.request.event)))
        return stand_ins

    def installed(self) -> None:
        """Continue the pending batch if a snapshot has skipped its entry."""
        own = self._ledger.incarnation
        handled = self._ledger.tables.kept.handled_of(own)
        ids = {
            place: position_at(handled.index, place)
            for place, request in enumerate(map(_request_of, self._batch))
            if isinstance(request, ExtendedEventToStore) and any(spec.ordered for spec in request.specs)
        }
        known = tuple((ids | dict(handled.repeated)).items())
        self.applied((EventsStored(handled.index, own, handled.number, (), handled.refused, known),))

    def _applied_number(self) -> int:
        return 0 if self._entry is None else self._entry.number

    def _results_of(self, entry: EventsStored, batch: Sequence[Write]) -> tuple[int, deque[_Result]]:
        """Count a committed batch. Return the index that must be `safe` before it finishes, and its results."""
        index = entry.index
        refused = frozenset(entry.refused)
        if _is_fitted(batch):
            refused |= {place for place, write in enumerate(batch) if write.is_refused}
        repeated = self._ledger.tables.kept.handled_of(entry.owner).repeated
        self._counters.add("events_kept", len(batch) - len(refused) - len(repeated))
        for place, first in repeated:
            self._counters.add("events_repeated")
            if (watcher := self._ports.failures.watcher) and isinstance(request := batch[place].request, EventToStore):
                watcher.repeated(request, first)
        stored = Kept(index, 0, True)
        if not refused and {*map(type, map(_request_of, batch))} == {EventToStore}:  # the usual case, without a loop
            return index, deque(zip(count(), map(_callback_of, batch), repeat(stored)))
        ids = {stored.place: stored.event.publication for _, stored in entry.events} | dict(entry.repeated)
        deleted = Kept(index, 0, False)
        results: deque[_Result] = deque()
        safe = 0
        for place, write in enumerate(batch):
            request = write.request
            callback = write.callback
            if type(request) in _OF_INBOXES and not _needs_all_nodes(request):
                result = stored
            elif not isinstance(request, EventToStore):
                safe = index
                result = deleted
            elif (stored_id := ids.get(place, request.event.publication)) == request.event.publication:
                safe = index
                result = stored
            else:  # a numbered event: a client that continues from its id can tell if a node lags
                safe = index if request.retain else safe
                result = Kept(index, stored_id, True)
            if callback is not ignore:
                results.append((place, callback, None if place in refused else result))
        return safe, results

    def _answered(self) -> None:
        """Do nothing: `applied` continues after a success, and `ticked` after an unknown outcome."""

    def ticked(self) -> None:
        """Repeat a batch whose outcome is unknown, and run the callbacks that are due."""
        if self._batch:
            self._write()
        elif self._waiting:
            self._begin()
        self.notify_confirmed()

    def reset(self) -> None:
        """Drop all pending writes without their callbacks. Called when the cluster has declared this node dead."""
        super().reset()
        for route in filter(None, (self._writing, *self._applied)):
            route.close()
        self.gathering.reset()
        self._unconfirmed.clear()
        self._applied.clear()
        self._writing = None
        self._entry = None
        self._waiting_bytes = 0
        self._full = False


def _is_fitted(batch: Sequence[Write]) -> bool:
    """Return True if this node applies the limits to the batch itself."""
    return Condition.ROOM in map(_condition_of, batch)


def _needs_all_nodes(request: StoreRequest) -> bool:
    """Return True if a request for inboxes is in effect only once all serving nodes have applied it (rule 222)."""
    return bool(request.retain or request.specs) if type(request) is Posted else type(request) is Listen


def _weight(request: StoreRequest) -> int:
    """Return an upper bound for the size of a request in the log, in bytes."""
    if not isinstance(request, EventToStore):
        if isinstance(request, InboxRequest):
            return len(msgspec.msgpack.encode(request))
        return _PATTERN_BYTES + len((request.realm + request.topic).encode())
    event = request.event
    size = OVERHEAD_BYTES + len(event.lists) + len(event.details) + len(event.data)
    names = request.realm + event.topic
    for spec in request.specs:
        size += _PATTERN_BYTES
        names += spec.topic
    return size + len(names.encode())
