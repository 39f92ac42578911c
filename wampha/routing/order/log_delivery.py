"""Deliver stored events to this node's subscribers in the order of the log (protocol rules 100, 101, 107).

Every node applies each stored event, so none needs it from the publisher's node. Many events with many subscribers take
several event-loop iterations. So anything that must follow them asks `has_delivered`, or uses `when_delivered`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final, NamedTuple, Protocol

from wampha.routing.order.early_events import EarlyEventWaits
from wampha.routing.order.pace import StoreThrottling
from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.watermark import Callback, Watermark
from wampha.state.changes import EventsStored
from wampha.state.commands import Incarnation, KeptEvent
from wampha.state.stored_event import PLACES, StoredEvent, order_at, position_at
from wampha.state.tables import Tables

_PORTION_S: Final = 0.005  # time for stored events per event-loop iteration; one may have very many subscribers
_PORTION_EVENTS_MAX: Final = 500
_LATE_S: Final = 0.2  # if an entry's events wait longer, the publishers must pause
_BACKLOG_ENTRIES_MAX: Final = 500  # of up to 256 KiB each; above this, delivery takes no break
_DELAYED_EVENTS_MAX: Final = 2000  # behind an event that waits for its turn; above this, the publishers must pause

_NO_EVENTS: Final[Iterator[StoredEvent]] = iter(())


class Subscribers(Protocol):
    """The `Router` method that reaches this node's subscribers."""

    def deliver_stored(self, realm: str, stored: StoredEvent, alike: Iterator[StoredEvent]) -> None:
        """Deliver `stored`, and as many of the following events as it takes from `alike`."""


class Blocker(NamedTuple):
    """An early event that delays all later stored events, until a marker arrives from its publisher's node."""

    realm: str
    event: KeptEvent
    source: Incarnation
    applied_at: float


class LogDelivery(Part):
    """The stored events that this node has applied and not delivered yet, and the actions that wait for them."""

    def __init__(self, ports: Ports, *, subscribers: Subscribers, pace: StoreThrottling) -> None:
        self._backlog: Final[deque[tuple[str, StoredEvent]]] = deque()  # (realm, event), in log order
        # More of the backlog, in log order. A snapshot's events are unpacked in portions, and later ones wait behind.
        # While this has any, `_backlog` is never empty.
        self._unread: Final[deque[Iterator[tuple[str, StoredEvent]]]] = deque()
        self._entries: Final[deque[tuple[int, float]]] = deque()  # (log index, when added) of the backlog's entries
        self._passed: Final = Watermark(self.has_passed)
        self._waits: Final = self._passed.waits
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._subscribers: Final = subscribers
        self._pace: Final = pace
        self.turns: Final = EarlyEventWaits(ports)
        self.tables: Tables | None = None  # the tables that `added` refers to; a snapshot replaces the ledger's
        self.added = 0  # the stored events up to this log index are delivered or in the backlog
        self._is_running = False
        self._is_scheduled = False
        self._awaits_turn = False  # the next event must wait

    def __repr__(self) -> str:
        return f"<LogDelivery added={self.added} backlog={len(self._backlog)} waits={len(self._waits)}>"

    def has_delivered(self, index: int) -> bool:
        """Return True if this node has applied the log up to `index`, and delivered the stored events in it."""
        return self.has_passed(position_at(index))

    def reached(self, position: int) -> int:
        """Return `position` if this node has passed it, or else the highest one that it is known to have passed."""
        if self.has_passed(position):
            return position
        return self._next_position() - 1 if self._backlog else position_at(self.added)

    def has_passed(self, position: int) -> bool:
        """Like `has_delivered`, but for a position within an entry (`position_at`)."""
        if self._backlog:
            return position < self._next_position()
        index = order_at(position)[0]
        if index <= self.added:
            return True
        # The ledger runs the callbacks of proposals before it reports the changes of the same entries.
        tables = self._ledger.tables
        is_reported = tables.kept.last_index <= self.added and (self.tables is None or self.tables is tables)
        return is_reported and index <= self._ledger.applied

    def _next_position(self) -> int:
        """Return the position of the backlog's first event. An entry's surplus testaments share its last position."""
        first = self._backlog[0][1]
        return position_at(first.index, first.place if first.place < PLACES else PLACES - 1)

    def when_delivered(self, index: int, callback: Callback) -> None:
        """Call `callback` once `has_delivered(index)` holds, possibly at once.

        If it has to wait, it runs before any event of a later entry is delivered. So a message that it sends to a
        client marks that client's position in the log. It never runs if this node stops or is declared dead first.
        """
        self.when_passed(position_at(index), callback)

    def when_passed(self, position: int, callback: Callback) -> None:
        """Like `when_delivered`, but for a position within an entry."""
        if self.is_settled(position):
            callback()
        else:
            self._passed.add(position, callback)

    def is_settled(self, position: int) -> bool:
        """Return True if `when_passed` would call its callback at once."""
        return self.has_passed(position) and not (self._waits and self._waits[0][0] <= position)

    def blocker(self) -> Blocker | None:
        source = self.turns.awaited_publisher_node()
        if source is None or not self._backlog:
            return None
        realm, stored = self._backlog[0]
        applied_at = next(added_at for index, added_at in self._entries if index >= stored.index)
        return Blocker(realm, stored.event, source, applied_at)

    def add(self, entries: Iterable[EventsStored]) -> None:
        """Queue the events of log entries that this node has just applied. `advance` delivers them."""
        if self.tables is None:
            self.tables = self._ledger.tables
        for entry in entries:
            if entry.index > self.added:
                self.added = entry.index
                if entry.events:
                    if self._unread:
                        self._unread.append(iter(entry.events))
                    else:
                        self._backlog.extend(entry.events)
                    self._entries.append((entry.index, self._clock.now()))
                    if entry.early or entry.report:
                        self.turns.add(entry)

    def adopt_tables(self, recovered: Iterable[tuple[str, StoredEvent]]) -> None:
        """Continue after a snapshot has replaced the tables. `recovered` has skipped events, in log order."""
        self.tables, self.added = self._ledger.tables, self._ledger.applied
        events = iter(recovered)
        if first := next(events, None):
            self._unread.append(chain((first,), events))
            self._entries.append((self.added, self._clock.now()))
            self._read_ahead()

    def _read_ahead(self) -> None:
        """Move events from `_unread` to the backlog, until that has more than one delivery can take."""
        while self._unread and len(self._backlog) <= _PORTION_EVENTS_MAX:
            events = list(islice(self._unread[0], _PORTION_EVENTS_MAX))
            self._backlog.extend(events)
            if len(events) < _PORTION_EVENTS_MAX:
                self._unread.popleft()

    def advance(self) -> None:
        """Deliver a portion of the queued events, and run the callbacks that are due. Call this as the log advances."""
        is_due = not self._is_scheduled or len(self._entries) > _BACKLOG_ENTRIES_MAX
        if (self._backlog or self._waits) and is_due and not self._is_running:
            self._is_running = True
            try:
                self._deliver_portion()
            finally:
                self._is_running = False
                if self._backlog:
                    self._continue_later()
                else:
                    self._entries.clear()
                    if self.turns.waiting or self.turns.own:
                        self.turns.clear()

    def reset(self) -> None:
        """Drop the queued events and callbacks. Called when this node stops or is declared dead."""
        self._backlog.clear()
        self._unread.clear()
        self._entries.clear()
        self._passed.clear()
        self.turns.clear()

    stop = reset

    def _continue_later(self) -> None:
        if self._awaits_turn:  # a marker, the publisher's turn or a tick continues
            if self._unread or len(self._backlog) > _DELAYED_EVENTS_MAX:
                self._pace.slow_down()
            return
        if not self._is_scheduled:
            self._is_scheduled = True
            self._clock.call_later(0, self._continue)
        self._forget_delivered()
        if self._clock.now() > self._entries[0][1] + _LATE_S:
            self._pace.slow_down()

    def _forget_delivered(self) -> int:
        """Return the number of entries that have events in the backlog, which must not be empty."""
        while self._entries[0][0] < self._backlog[0][1].index:
            self._entries.popleft()
        return len(self._entries)

    def _continue(self) -> None:
        self._is_scheduled = False
        self.advance()

    def _deliver_portion(self) -> None:
        backlog = self._backlog
        waits = self._waits
        now = self._clock.now
        deliver = self._subscribers.deliver_stored
        until = now() + _PORTION_S
        left = _PORTION_EVENTS_MAX
        turns = self.turns
        self._awaits_turn = False
        while True:
            if waits:
                self._passed.advance()
            if not backlog or (left <= 0 and self._forget_delivered() <= _BACKLOG_ENTRIES_MAX):
                return
            if turns.waiting and turns.holds(self._next_position()):
                self._awaits_turn = True
                return
            if self._unread:
                self._read_ahead()
            queued = len(backlog)
            realm, stored = backlog.popleft()
            may_repeat = backlog and backlog[0][1].event.topic == stored.event.topic and not turns.waiting
            deliver(realm, stored, self._take_alike(realm, stored, left - 1) if may_repeat else _NO_EVENTS)
            left = left - queued + len(backlog) if now() < until else 0

    def _take_alike(self, realm: str, first: StoredEvent, count_max: int) -> Iterator[StoredEvent]:
        """Remove and yield the next events, as long as they have the same log entry and receivers as `first`."""
        backlog = self._backlog
        model = first.event
        audience = (realm, first.index, model.topic, model.publisher, model.to_publisher, model.lists)
        for _ in range(count_max):
            if not backlog:
                return
            its_realm, stored = backlog[0]
            event = stored.event
            if (its_realm, stored.index, event.topic, event.publisher, event.to_publisher, event.lists) != audience:
                return
            yield backlog.popleft()[1]
