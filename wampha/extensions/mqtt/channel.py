"""Write packets to one connection, in the form that its CONNECT asked for."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from wampha.extensions.mqtt.message import Copy, Message
from wampha.extensions.mqtt.wire.packets import PUBLISH, V5, Properties
from wampha.extensions.mqtt.wire.properties import write_property
from wampha.extensions.mqtt.wire.strings import binary, integer
from wampha.extensions.mqtt.wire.writing import PONG, packet
from wampha.routing.runtime.empty import NO_ITEMS
from wampha.transport.output.frames import LARGE, LongFrame, long_binary_header
from wampha.transport.output.outbox import ClientOutbox

_PACKET_BYTES_MAX: Final = 2**28  # the most that a packet's length field can state
_HEAD: Final = PUBLISH << 4
_NO_TOPIC: Final = binary(b"")
_OVERHEAD_BYTES: Final = 24  # at most, of a PUBLISH: header, lengths, identifier, alias, expiry and one subscription id


class Channel:
    """The output side of a connection."""

    __slots__ = ("_aliases", "_aliases_max", "_bytes_max", "_framing", "format", "outbox", "version")

    def __init__(self, outbox: ClientOutbox, framing: Callable[[bytes], bytes] | None, version: int) -> None:
        """`framing` wraps a packet for WebSocket."""
        self._aliases: dict[bytes, int] = NO_ITEMS  # topic -> its alias
        self.outbox: Final = outbox
        self.version: Final = version
        self.format: Final = _format_of(version, is_framed=framing is not None)
        self._framing: Final = framing
        self._bytes_max = _PACKET_BYTES_MAX
        self._aliases_max = 0

    def agree(self, properties: Properties, *, aliases_max: int) -> None:
        """Apply the limits in CONNECT. `aliases_max` is the listener's."""
        self._bytes_max = min(_PACKET_BYTES_MAX, properties.get("maximum_packet_size", _PACKET_BYTES_MAX))
        self._aliases_max = min(aliases_max, properties.get("topic_alias_maximum", 0))

    @property
    def stated_bytes_max(self) -> int:
        """The client's Maximum Packet Size, or 0 if it has none."""
        return 0 if self._bytes_max == _PACKET_BYTES_MAX else self._bytes_max

    @property
    def is_slow(self) -> bool:
        return type(self.outbox.queue) is not list

    def write(self, data: bytes) -> bool:
        """Queue a packet. Return False, and drop it, if it exceeds the client's Maximum Packet Size (3.1.2.11.4)."""
        if not 0 < len(data) <= self._bytes_max:
            return False
        self.outbox.write(data if self._framing is None else self._framing(data))
        return True

    def answer_ping(self, body: bytes) -> bool:
        """Queue PINGRESP for a valid PINGREQ. Return False if nothing was queued."""
        return not body and self.write(PONG)

    def write_plain(self, message: Message) -> bool:
        """Queue a message with QoS 0 and no flags as a shared frame. Return False if this client needs its own.

        Also return False if the client is slow, or the message is long.
        """
        queue = self.outbox.queue
        if self._aliases_max or type(queue) is not list:
            return False
        frame = message.frames.get(self.format)
        if frame is None:
            if message.expires_at is not None or message.payload is None or len(message.payload) > LARGE:
                return False
            if self.version != V5:
                properties = b""
            elif message.properties:
                properties = _with_length(message.properties)
            else:
                properties = b"\0"  # only their length
            frame = packet(_HEAD, message.topic + properties + message.payload)
            if self._framing is not None:
                frame = self._framing(frame)
            message.frames[self.format] = frame
        if len(frame) > self._bytes_max:
            return False
        if queue:  # its write is scheduled already
            queue.append(frame)
        else:
            self.outbox.write(frame)
        return True

    def write_copy(self, copy: Copy, now: float, *, is_repeat: bool) -> bool:
        """Queue a PUBLISH. Return False if it is too large for the client."""
        message = copy.message
        assert message.payload is not None, "the message is encoded"
        head = _HEAD | is_repeat << 3 | copy.qos << 1 | copy.retain
        topic = message.topic
        packet_id = copy.id.to_bytes(2) if copy.qos else b""
        if self.version != V5:
            if len(message.payload) > LARGE:
                return self._write_long(head, topic + packet_id, message)
            return self.write(packet(head, topic + packet_id + message.payload))
        properties = message.properties
        if copy.identifiers:
            properties = b"".join(write_property("subscription_id", each) for each in copy.identifiers) + properties
        if message.expires_at is not None:
            properties += write_property("message_expiry", max(0, math.ceil(message.expires_at - now)))
        alias = self._aliases.get(topic, 0)
        if alias:  # the client knows it already
            topic = _NO_TOPIC
        elif len(self._aliases) < self._aliases_max:
            alias = len(self._aliases) + 1
        if alias:
            properties += write_property("topic_alias", alias)
        if len(message.payload) > LARGE:
            fits = self._write_long(head, topic + packet_id + _with_length(properties), message)
        else:
            fits = self.write(packet(head, b"".join((topic, packet_id, _with_length(properties), message.payload))))
        if not fits:
            if not message.context_bytes:
                return False
            return self.write_copy(_without_context(copy), now, is_repeat=is_repeat)
        if alias:
            self._aliases = self._aliases or {}
            self._aliases[message.topic] = alias
        return True

    def _write_long(self, head: int, variable_header: bytes, message: Message) -> bool:
        """Queue a PUBLISH like `write`, but in two parts, so that all subscribers share the payload's memory."""
        assert message.payload is not None, "the message is encoded"
        start = bytes((head,)) + integer(len(variable_header) + len(message.payload)) + variable_header
        size = len(start) + len(message.payload)
        if size > self._bytes_max:
            return False
        if message.long_payload is None:
            message.long_payload = LongFrame(message.payload)
        self.outbox.write(start if self._framing is None else long_binary_header(size) + start)
        self.outbox.write(message.long_payload)
        return True


def packet_bytes_for(message: Message) -> int:
    """Return a Maximum Packet Size that suffices for a message, whatever a client's options are."""
    properties_bytes = len(message.properties) - message.context_bytes
    return _OVERHEAD_BYTES + len(message.topic) + properties_bytes + len(message.payload or b"")


def _format_of(version: int, *, is_framed: bool) -> int:
    """Return a number that is equal for channels that can share frames."""
    number = 0
    if version == V5:
        number |= 1
    if is_framed:
        number |= 2
    return number


def _without_context(copy: Copy) -> Copy:
    """Return a message without the added trace context, which must not make it too large for a client."""
    message = copy.message
    properties = message.properties[: -message.context_bytes]
    return replace(copy, message=replace(message, properties=properties, context_bytes=0))


def _with_length(properties: bytes) -> bytes:
    return integer(len(properties)) + properties
