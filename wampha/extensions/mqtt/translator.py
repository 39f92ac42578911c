"""Translate between MQTT's messages and WAMP's publications, for one listener and realm."""

from __future__ import annotations

from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any, Final

import msgspec

from wampha.config.mqtt import MqttSettings, PayloadMapping
from wampha.errors import InvalidUri
from wampha.extensions.interface import Host
from wampha.extensions.mqtt.conventions import check_publishing
from wampha.extensions.mqtt.message import DETAIL, FORWARDED, NO_EXTRAS, Extras, Message, extras_of
from wampha.extensions.mqtt.payloads import Decoded, Dynamic, Native, Passthrough, Value, parsers_of
from wampha.extensions.mqtt.topics import Naming
from wampha.extensions.mqtt.wire.packets import EXACTLY_ONCE, TEMPORARY, Publish, Reason, Refused
from wampha.extensions.mqtt.wire.properties import USER, write_properties
from wampha.extensions.mqtt.wire.strings import STRING_BYTES_MAX, binary, topic_name
from wampha.extensions.protocol_hooks import ProtocolRealm
from wampha.messages import trace_context
from wampha.messages.model import Event, Options
from wampha.messages.options import PUBLISHED_MS
from wampha.messages.payload import Payload
from wampha.messages.values import Family, Untranscodable
from wampha.names.patterns import PatternIndex
from wampha.names.uri import check_not_reserved, is_reserved
from wampha.names.uri_cache import UriCache
from wampha.state.commands import KeptEvent

# (QoS above 0, retain) -> PUBLISH.Options
_OPTIONS: Final = {
    (acknowledge, retain): {
        "exclude_me": False,
        **({"acknowledge": True} if acknowledge else {}),
        **({"retain": True} if retain else {}),
    }
    for acknowledge in (False, True)
    for retain in (False, True)
}
PLAIN_OPTIONS: Final[Options] = _OPTIONS[False, False]
RETAINED_OPTIONS: Final[Options] = _OPTIONS[False, True]
ACKNOWLEDGED_OPTIONS: Final[Options] = _OPTIONS[True, False]
_NO_ARGS: Final = Payload.of([]).data
_need_no_properties: Final = frozenset(("_acknowledge", "_retain", "_publication", "topic")).issuperset


class Topic(msgspec.Struct, frozen=True):  # no `gc=False`, because `mapping` leads back to the translator
    """A topic's two names, and the conversion of its payloads."""

    uri: str
    name: str
    written: bytes  # `name` as in a packet
    mapping: Value | Dynamic


class Translator:
    """The `group` of MQTT sessions: `Delivery` calls `frame` once per event, and passes the result to each session."""

    serializer: Final = SimpleNamespace(SERIALIZER_ID="MQTT")  # for the log

    def __init__(self, host: Host, settings: MqttSettings, realm: ProtocolRealm) -> None:
        self._by_name: Final[UriCache[bytes, Topic]] = UriCache()  # by the bytes in a client's PUBLISH
        self._by_uri: Final[UriCache[str, Topic | None]] = UriCache()  # None if the URI has no MQTT name
        self.published: Final = self._by_name.entries
        self._delivered: Final = self._by_uri.entries
        self.realm: Final = realm
        self.request_id: Final = count(1).__next__  # for all its sessions, since no client sees these ids
        self._name: Final = realm.name
        self.naming: Final = Naming(settings.dots == "separator")
        self._host: Final = host
        self._subscriptions: Final = realm.subscriptions
        self._ledger: Final = host.ledger
        self._parsers: Final = parsers_of(host.listeners.serializers)
        self._default: Final = Value(self._parsers, host.limits)
        self._mappings: Final[PatternIndex[Value | Dynamic]] = PatternIndex()
        for each in settings.payloads:
            self._mappings.add(each.match, each.uri, self._mapping(each))
        self._last = Message("", b"", 0)  # an event comes once for each subscription that matches it

    def _mapping(self, settings: PayloadMapping) -> Value | Dynamic:
        if settings.type == "dynamic":
            return Dynamic(self._parsers, settings, self._name, self._host.router.call_internally)
        if settings.type == "native":
            return Native(self._parsers, Family[settings.serializer.upper()], self._host.limits)
        return Passthrough(self._parsers, self._host.limits) if settings.type == "passthrough" else self._default

    def _topic(self, uri: str, name: str) -> Topic:
        mapping = self._mappings.first(uri) if self._mappings.size else None
        return Topic(uri, name, binary(name.encode()), mapping or self._default)

    # ---- from MQTT to WAMP

    def topic(self, raw: bytes) -> Topic:
        """Look up the topic of a PUBLISH. Raise Violation if MQTT forbids it, and Refused if it has no WAMP name."""
        topic = self.published.get(raw)
        if topic is None:
            if len(raw) > (bytes_max := self._host.limits.uri_bytes_max):  # an alias repeats it almost for free
                raise Refused(f"the topic has more than {bytes_max} bytes (uri_bytes_max)", Reason.TOPIC_INVALID)
            name = topic_name(raw)
            uri = self.naming.uri_of(name)
            if uri.startswith("$"):
                check_publishing(name, uri, self._ledger.tables.routes.get(self._name))
            try:
                self.realm.uris.check(uri)
                check_not_reserved(uri)
            except InvalidUri as error:
                raise Refused(f"the topic has no WAMP name: {error}", Reason.TOPIC_INVALID) from None
            topic = self._topic(uri, name)
            self._by_name.put(raw, topic)
            if not (self.naming.dots_separate and "." in name):  # subscribers get the same name
                self._by_uri.put(uri, topic)
        return topic

    def options(self, packet: Publish, decoded: Decoded, origin: int = 0) -> Options:
        """Return the PUBLISH.Options for a message."""
        options: Options = _OPTIONS[packet.qos > 0, packet.retain]
        extras: dict[str, Any] = {}
        if packet.properties:
            extras = {name: value for name, value in packet.properties.items() if name in FORWARDED}
        if packet.qos == EXACTLY_ONCE:
            extras["qos"] = EXACTLY_ONCE
        if origin:
            extras["origin"] = origin
        if decoded.original is not None:
            extras["payload"] = decoded.original
        if extras:
            options = {**options, DETAIL: extras}
            if USER in extras:
                size = len(decoded.payload.data) + len(msgspec.msgpack.encode(extras))
                options |= trace_context.options_of(extras[USER], trace_context.room_beside(size, self._host.limits))
        if packet.retain and not packet.payload:
            options = {**options, "_clear": True}
        return {**options, **decoded.options} if decoded.options else options

    # ---- from WAMP to MQTT

    def frame(self, event: Event) -> Message:
        """Translate a live event. The result has no `routes` if MQTT clients cannot get it."""
        if event.publication == self._last.publication:
            return self._last
        uri = event.details.get("topic") or self._subscriptions[event.subscription].key.uri
        self._last = message = self._message(uri, event.publication, event.details, event.payload)
        if message.payload is not None or message.waiting is not None:
            message.routes = self._ledger.tables.routes[self._name].match(uri)
            if "wamp" in uri and is_reserved(uri):  # or each subscriber of `#` would examine every meta event
                message.routes = tuple(route for route in message.routes if route.topic[:1] not in ("", "."))
        return message

    def retained(self, event: KeptEvent) -> Message | None:
        """Translate a retained event, unless it is deleted."""
        archive = self._ledger.tables.kept.of(self._name)
        return self._stored(event) if archive is not None and archive.retained.of(event.topic) else None

    def queued(self, event: KeptEvent) -> Message:
        """Translate an event from an inbox."""
        if event.publication != self._last.publication:
            self._last = self._stored(event)
        routes = self._ledger.tables.routes.get(self._name)
        self._last.routes = () if routes is None else routes.match(event.topic)
        return self._last

    def encoder_of(self, uri: str) -> str | None:
        mapping = self._mappings.first(uri)
        return mapping.encoder if isinstance(mapping, Dynamic) else None

    def mapping_of(self, uri: str) -> Value | Dynamic:
        return self._mappings.first(uri) or self._default

    def _stored(self, event: KeptEvent) -> Message:
        """Translate a stored event. The time since its publication counts for its expiry."""
        message = self._message(event.topic, event.publication, *self.realm.read(event))
        if message.expires_at is not None:
            self._set_expiry(message, event.time_ms)
        return message

    def _set_expiry(self, message: Message, published_ms: int | None) -> None:
        """Start a message's lifetime at this time of the cluster, or else now."""
        age_ms = 0
        if published_ms is not None:
            age_ms = self._ledger.time.now_ms(message.lifetime_s) - published_ms
        message.expires_at = self._host.clock.now() + message.lifetime_s - max(0, age_ms) / 1000

    def _message(self, uri: str, publication: int, details: Options, payload: Payload) -> Message:
        topic = self._delivered.get(uri) or self._named(uri)
        if topic is None:
            return Message(uri, b"", publication)
        message = Message(uri, topic.written, publication)
        message.size = len(payload.data) + 2 * len(uri)
        mapping = topic.mapping
        if details:
            if "_acknowledge" in details and details["_acknowledge"] is True:  # faster than `get` without it
                message.qos = 1
            if "_retain" in details:
                message.retain = details["_retain"] is True
            if not _need_no_properties(details):
                source = self._apply_extras(message, details)
                if source is not None and _is_source(source, payload, mapping):
                    message.payload = source
                    return message
        try:
            if isinstance(mapping, Value):
                message.payload = mapping.encode(payload)
            else:
                message.waiting = []
                mapping.encode(topic.uri, topic.name, payload, partial(self._encoded, message))
        except (Untranscodable, ValueError) as error:
            message.waiting = None
            self._report_lost(uri, str(error))
        return message

    def _apply_extras(self, message: Message, details: Options) -> bytes | None:
        """Give the message its QoS and properties. Return the bytes that the publisher gives as its own, if any."""
        extras, message.properties = extras_of(details[DETAIL]) if DETAIL in details else (NO_EXTRAS, b"")
        if context := trace_context.fields_of(details):
            _add_context(message, context, extras)
        message.size += len(message.properties) + len(extras.payload or b"")
        message.origin = extras.origin
        if extras.qos is not None:
            message.qos = extras.qos
        if extras.message_expiry is not None:
            message.lifetime_s = extras.message_expiry or 1  # 0 must reach connected clients
            message.is_request = extras.response_topic is not None
            published_ms = details.get(PUBLISHED_MS) if message.is_request else None
            self._set_expiry(message, published_ms if type(published_ms) is int else None)
        return extras.payload

    def _named(self, uri: str) -> Topic | None:
        name = self.naming.topic_of(uri)
        if name is not None and len(name.encode()) <= STRING_BYTES_MAX:
            topic = self._topic(uri, name)
            self._by_uri.put(uri, topic)
            return topic
        self._host.counters.add("mqtt_events_unnamed")
        if uri not in self._delivered:
            cause = "The topic has no MQTT name. Avoid /, + and % in its components."
            self._host.audit.record("mqtt_undelivered", {"realm": self._name, "topic": uri, "cause": cause})
        self._by_uri.put(uri, None)
        return None

    def _encoded(self, message: Message, outcome: bytes | Refused) -> None:
        waiting = message.waiting or ()
        message.waiting = None
        if isinstance(outcome, Refused):
            message.lacks_encoder = outcome.reason in TEMPORARY
            self._report_lost(message.uri, str(outcome))
        else:
            message.payload = outcome
        for callback in waiting:
            callback()

    def _report_lost(self, uri: str, cause: str) -> None:
        self._host.counters.add("mqtt_messages_dropped")
        self._host.audit.record("mqtt_undelivered", {"realm": self._name, "topic": uri, "cause": cause})


def _add_context(message: Message, context: dict[str, str], extras: Extras) -> None:
    """Append a trace context to the user properties, unless they have one. Those must arrive unchanged (3.3.2.3.7)."""
    if not any(name.lower() in trace_context.FIELDS for name, _ in extras.user_properties or ()):
        added = write_properties({USER: context.items()})
        message.properties += added
        message.context_bytes = len(added)


def _is_source(data: bytes, payload: Payload, mapping: Value | Dynamic) -> bool:
    """Return True if `payload` is made from `data`. A publisher could forge the bytes to evade a payload check."""
    if not isinstance(mapping, Native):
        return not data and not payload.count
    try:
        parsed = mapping.parse(data).payload
        if payload.family is Family.CBOR or not payload.count:  # an uplink converts it, and omits empty arguments
            return (payload.data_in(Family.MSGPACK) or _NO_ARGS) == (parsed.data or _NO_ARGS)
        return parsed == payload
    except (Refused, Untranscodable):
        return False
