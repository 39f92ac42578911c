"""Send a new WAMP subscription's retained events, in steps and only while the connection has room (rule 616)."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from wampha.messages.headers import Header, Unwanted
from wampha.messages.model import Event
from wampha.messages.payload import Payload
from wampha.messages.values import Family, Untranscodable
from wampha.routing.ports import Ports
from wampha.routing.runtime.work import Steps, Work, in_steps
from wampha.routing.sessions.relay_details import details_for
from wampha.routing.sessions.session import Session
from wampha.routing.storage.retained_batch import StoredBatch
from wampha.routing.storage.retention import details_of, lists_of, payload_of
from wampha.state.stored_event import Order, StoredEvent

STEP_BYTES: Final = 16_384  # about 10 ms for the slowest payloads
_EVENT_BYTES: Final = 100  # each event counts this much toward a step, besides its payload
_CONVERTED_BYTES_MAX: Final = 16 * 2**20
_LANE: Final = "retained events that are being sent"


def _cost(stored: StoredEvent) -> int:
    return _EVENT_BYTES + len(stored.event.data)


class _Conversions:
    """The latest converted payloads of retained events, shared by the subscribers that get them at the same time."""

    def __init__(self) -> None:
        self._payloads: Final = OrderedDict[tuple[Family, str, Order], Payload]()  # format, topic and place -> payload
        self._used_bytes = 0

    def payload(self, stored: StoredEvent, family: Family) -> Payload:
        key = (family, stored.event.topic, stored.order)
        payload = self._payloads.get(key) or payload_of(stored.event)
        if payload.family != family:
            with suppress(Untranscodable):  # the connection reports that
                payload = Payload(family, payload.count, payload.data_in(family))
                self._keep(key, payload)
        return payload

    def _keep(self, key: tuple[Family, str, Order], payload: Payload) -> None:
        self._payloads[key] = payload
        self._used_bytes += _EVENT_BYTES + len(payload.data)
        while self._used_bytes > _CONVERTED_BYTES_MAX:
            _, oldest = self._payloads.popitem(last=False)
            self._used_bytes -= _EVENT_BYTES + len(oldest.data)


class Target(NamedTuple):
    """The subscription that gets retained events."""

    subscription: int
    is_pattern: bool
    takes_binary: bool
    relays: bool = False

    def event(self, stored: StoredEvent, payload: Payload) -> Event:
        details = details_for(self, details_of(stored.event), lists_of(stored.event))
        details["retained"] = True
        if self.is_pattern:
            details["topic"] = stored.event.topic
        readable = payload.readable(takes_binary=self.takes_binary)
        return Event(self.subscription, stored.event.publication, details, readable)

    def header(self, stored: StoredEvent) -> Header:
        return Header(0, self.subscription, stored.event.topic if self.is_pattern else None)


class RetainedEvents(StoredBatch):
    """The retained events that one subscription has yet to get. It implements `ports.LazyEvents`."""

    __slots__ = ("__weakref__", "_target", "_work", "conversions")

    def __init__(
        self, found: Sequence[StoredEvent], since: int, *, target: Target, conversions: _Conversions, work: Work
    ) -> None:
        super().__init__(found, since)
        self.conversions: Final = conversions
        self._target: Final = target
        self._work: Final = work

    def schedule(self, step: Callable[[], None]) -> None:
        self._work.call(_LANE, step)

    def take(self, family: Family | None = None) -> list[Event]:
        events = []
        cost = 0
        while self.left and cost < STEP_BYTES:
            stored = self._next()
            cost += _cost(stored)
            payload = payload_of(stored.event) if family is None else self.conversions.payload(stored, family)
            events.append(self._target.event(stored, payload))
        return events

    def recall(self, unwanted: Unwanted) -> int:
        before = self.left
        self._found = [each for each in self._found[self._taken :] if not unwanted(self._target.header(each))]
        self._taken = 0
        return before - self.left


class RetainedSender:
    """Sends retained events to one realm's WAMP subscribers."""

    def __init__(self, ports: Ports) -> None:
        self._queued: Final = WeakValueDictionary[int, RetainedEvents]()  # session id -> the last batch in its queue
        self._ports: Final = ports

    def send(self, session: Session, target: Target, found: Sequence[StoredEvent]) -> None:
        """Queue the events, so that all later messages of the session follow them. A few small ones leave at once."""
        if not found:
            return
        work = self._ports.work
        self._ports.counters.add("events_delivered", len(found))
        if work.has_time and all(cost <= STEP_BYTES for cost in accumulate(map(_cost, found))):
            work.begin(_LANE, self._delivering(session, target, found))
            return
        earlier = self._queued.get(session.id)
        since = self._ports.ledger.applied if earlier is None else earlier.since
        conversions = next((each.conversions for each in self._queued.values()), None) or _Conversions()
        events = RetainedEvents(found, since, target=target, conversions=conversions, work=work)
        self._queued[session.id] = events
        session.client.send_lazily(events)

    def _delivering(self, session: Session, target: Target, found: Sequence[StoredEvent]) -> Steps:
        """Deliver all events in one step, whose time `Work` counts."""

        def deliver(stored: StoredEvent) -> None:
            self._ports.outbox.deliver((session,), target.event(stored, payload_of(stored.event)))

        return in_steps(found, deliver, size=len(found))
