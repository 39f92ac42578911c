"""Turn the messages in sessions' memory back into events for their inboxes (protocol rule 560).

The queue has only MQTT's form of a message. So the event is built like that of an MQTT publisher, and then read as a
durable session would read it. A message that would reach the client differently stays in memory.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from wampha.errors import WamphaError
from wampha.extensions.mqtt.message import DETAIL, Copy, Message
from wampha.extensions.mqtt.payloads import Decoded, Dynamic
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.wire.packets import PUBLISH, Properties, Refused
from wampha.extensions.mqtt.wire.properties import USER, read_properties
from wampha.extensions.mqtt.wire.strings import integer
from wampha.limits import WHOLE_EVENT_BYTES
from wampha.state.commands import KeptEvent
from wampha.state.inbox_table import REFERENCE_BYTES
from wampha.state.stored_event import INBOX_COPY, weight

UNFIT: Final = "a queued message is retained, comes from an encoder, or has lost its filter; let those clients connect"
_TOO_LARGE: Final = "a queued message exceeds limits.kept_event_bytes_max or 128 KiB; let those clients connect"

_pack: Final = msgspec.msgpack.Encoder().encode


class StaysInMemory(WamphaError):
    """A session cannot become durable now. The message gives the cause and the remedy, and names no client."""


class SharedEvent(msgspec.Struct, eq=False, gc=False):
    """The event for all sessions that have one message with the same options."""

    event: KeptEvent
    read: Message  # as a durable session would read it


class SharedEvents:
    """Builds each event once."""

    def __init__(self) -> None:
        self._events: Final[dict[tuple[object, ...], SharedEvent]] = {}  # the message and its options -> their event

    def of(self, copy: Copy, session: MqttSession) -> SharedEvent:
        """Return the event from which a durable session reads the same message. Raises StaysInMemory."""
        translator = session.wamp.translator
        role = session.session.authrole if session.session.was_chosen_by_role else None
        key = (copy.message, copy.qos, copy.retain, role, translator)
        shared = self._events.get(key)
        if shared is None:
            event = _event_of(copy, session, role)
            read = msgspec.structs.replace(translator.queued(event))
            if read.payload == copy.message.payload:
                read.payload = copy.message.payload  # this saves memory, and the comparison for each session
            shared = self._events[key] = SharedEvent(event, read)
        selected = session.subscriber.select(shared.read)
        if selected is None or _packet_of(selected) != _packet_of(copy):
            raise StaysInMemory(UNFIT)
        return shared


class MergedQueues[Owner]:
    """The events of several queues, merged into a sequence that keeps the order of each queue.

    An event appears once, unless the queues disagree about the order.
    """

    def __init__(self) -> None:
        self._rests: Final[dict[Owner, Iterator[SharedEvent]]] = {}  # owner -> its queue behind the first event
        self._firsts: Final[dict[SharedEvent, list[Owner]]] = {}  # event -> the owners whose queues start with it
        self._counts: Final = Counter[SharedEvent]()  # event -> its remaining places in all queues
        self._ready: Final = deque[SharedEvent]()  # they are first in all their queues

    def add(self, owner: Owner, queue: Sequence[SharedEvent]) -> None:
        self._rests[owner] = iter(queue)
        self._counts.update(queue)

    def added_bytes(self, queue: Sequence[SharedEvent]) -> int:
        """Return the bytes by which this queue would increase the inboxes' memory."""
        new_events = (each.event for each in queue if each not in self._counts)
        return sum(map(weight, new_events)) + REFERENCE_BYTES * len(queue)

    def take(self) -> Iterator[tuple[KeptEvent, list[Owner]]]:
        """Yield each event with its owners. Call this once, after the last `add`."""
        self._advance(list(self._rests))
        while self._firsts:
            shared = self._ready.popleft() if self._ready else next(iter(self._firsts))
            owners = self._firsts.pop(shared)
            self._counts[shared] -= len(owners)
            yield shared.event, owners
            self._advance(owners)

    def _advance(self, owners: Sequence[Owner]) -> None:
        for owner in owners:
            shared = next(self._rests[owner], None)
            if shared is not None:
                waiting = self._firsts.setdefault(shared, [])
                waiting.append(owner)
                if len(waiting) == self._counts[shared]:
                    self._ready.append(shared)


def _event_of(copy: Copy, session: MqttSession, role: str | None) -> KeptEvent:
    host = session.gateway.host
    message = copy.message
    decoded = _decoded(message, session)
    details = _details_of(copy, decoded)
    time_ms = host.ledger.time.now_ms()
    if message.expires_at is not None:
        left_s = message.expires_at - host.clock.now()
        lifetime_s = max(1, math.ceil(left_s))
        details[DETAIL]["message_expiry"] = lifetime_s
        time_ms -= round(1000 * (lifetime_s - left_s))
    lists: dict[str, Any] = {INBOX_COPY: True}
    if role is not None:  # a client that returns with another role must not get it (rule 176)
        lists["eligible_authrole"] = [role]
    event = KeptEvent(
        publication=host.router.inboxes.new_publication_id(),  # other inboxes may have the original
        topic=message.uri,
        time_ms=time_ms,
        publisher=0,
        to_publisher=True,
        lists=_pack(lists),
        details=_pack(details),
        family=int(decoded.payload.family),
        count=decoded.payload.count,
        data=decoded.payload.data,
    )
    if weight(event) > min(host.router.stores.event_bytes_max, WHOLE_EVENT_BYTES):
        raise StaysInMemory(_TOO_LARGE)
    return event


def _decoded(message: Message, session: MqttSession) -> Decoded:
    mapping = session.wamp.translator.mapping_of(message.uri)
    if message.payload is None or isinstance(mapping, Dynamic):  # the reader would call the encoder a second time
        raise StaysInMemory(UNFIT)
    try:
        return mapping.decode(message.payload)
    except Refused:
        raise StaysInMemory(UNFIT) from None


def _details_of(copy: Copy, decoded: Decoded) -> dict[str, Any]:
    message = copy.message
    context_at = len(message.properties) - message.context_bytes
    extras = {**_parsed(message.properties[:context_at]), "qos": copy.qos}
    if decoded.original is not None:
        extras["payload"] = decoded.original
    details = {**decoded.options, "_acknowledge": True, DETAIL: extras}
    if copy.retain:
        details["_retain"] = True
    for name, value in _parsed(message.properties[context_at:]).get(USER, ()):
        details[f"_{name}"] = value
    return details


def _parsed(written: bytes) -> Properties:
    properties, _ = read_properties(integer(len(written)) + written, 0, PUBLISH)
    return properties


def _packet_of(copy: Copy) -> tuple[object, ...]:
    """Return all that the client sees of a message, apart from its packet identifier and expiry."""
    message = copy.message
    return message.topic, message.payload, message.properties, copy.qos, copy.retain, sorted(copy.identifiers)
