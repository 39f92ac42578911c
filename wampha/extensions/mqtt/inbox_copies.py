"""Turn a message in a session's memory back into an event for that session's inbox (protocol rule 560).

The queue has only MQTT's form of a message. So the event is built like that of an MQTT publisher, and then read as a
durable session would read it. A message that would reach the client differently stays in memory.
"""

from __future__ import annotations

import math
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
from wampha.state.stored_event import INBOX_COPY, weight

UNFIT: Final = "a queued message is retained, comes from an encoder, or has lost its filter; let those clients connect"
_TOO_LARGE: Final = "a queued message exceeds limits.kept_event_bytes_max or 128 KiB; let those clients connect"

_pack: Final = msgspec.msgpack.Encoder().encode


class StaysInMemory(WamphaError):
    """A session cannot become durable now. The message gives the cause and the remedy, and names no client."""


def event_of(copy: Copy, session: MqttSession) -> KeptEvent:
    """Return the event from which a durable session reads the same message. Raises StaysInMemory."""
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
    if session.session.was_chosen_by_role:  # a client that returns with another role must not get it (rule 176)
        lists["eligible_authrole"] = [session.session.authrole]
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
    if weight(event) > min(host.router.stores.limits.kept_event_bytes_max, WHOLE_EVENT_BYTES):
        raise StaysInMemory(_TOO_LARGE)
    read = session.subscriber.select(session.wamp.translator.queued(event))
    if read is None or _packet_of(read) != _packet_of(copy):
        raise StaysInMemory(UNFIT)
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
