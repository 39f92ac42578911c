"""The clients of one test, with client ids and topics that no other test uses."""

from __future__ import annotations

import secrets
from contextlib import ExitStack, suppress
from itertools import count, cycle
from typing import Any, Final

from tests.conformance.mqtt.brokers import Ports
from tests.support.mqtt import (
    CONNACK,
    DISCONNECT,
    PINGREQ,
    SUBSCRIBE,
    UNSUBSCRIBE,
    Client,
    Message,
    Reply,
    connect,
    connect_packet,
    field,
    packet,
    properties,
    publish_packet,
)

FAILURE: Final = 0x80
MALFORMED, PROTOCOL_ERROR = 0x81, 0x82
NO_LOCAL, AS_PUBLISHED, IF_NEW, NO_RETAINED = 4, 8, 0x10, 0x20  # subscription options


def payloads(messages: list[Message]) -> list[bytes]:
    return [each.payload for each in messages]


class Scene(ExitStack):
    """Opens connections, each at the next node, and closes them at the end."""

    def __init__(self, ports: Ports, version: int) -> None:
        super().__init__()
        self.version: Final = version
        self.name: Final = secrets.token_hex(6)
        self.topic: Final = f"{self.name}/x"
        self.websocket_ports: Final = cycle(ports.websocket)
        self._ports: Final = cycle(ports.tcp)
        self._numbers: Final = count()

    # ---- connections

    def open(self, version: int = 0) -> Client:
        """Open a connection without sending CONNECT."""
        return self.enter_context(Client(next(self._ports), version or self.version))

    def connect(self, client_id: str | None = None, version: int = 0, **options: Any) -> Client:
        client_id = f"{self.name}n{next(self._numbers)}" if client_id is None else client_id
        return self.enter_context(connect(next(self._ports), client_id, version or self.version, **options))

    def resume(self, **options: Any) -> Client:
        """Start or continue the kept session with the client id `name`."""
        return self.connect(self.name, **{"clean": False, "session_expiry": 600, **options})

    def subscriber(self, *filters: str, options: int = 2, **given: Any) -> Client:
        """Connect with the properties in `given`, and subscribe to the filters, by default to `topic`."""
        client = self.connect(**given)
        assert set(client.subscribe(*filters or [self.topic], options=options)) == {options & 3}
        return client

    # ---- messages

    def received(self, subscriber: Client, publisher: Client | None = None) -> list[Message]:
        """Return and acknowledge the messages that arrive before a final one from `publisher`."""
        last, found = f"last-{self.name}-{next(self._numbers)}", []
        subscriber.subscribe(last, options=1)
        (publisher or self.connect()).publish(last, qos=1)
        while (message := subscriber.message()).topic != last:
            found.append(message)
        return found

    def retained(self, *filters: str) -> list[Message]:
        return self.received(self.subscriber(*filters))

    # ---- packets

    def publish_packet(self, payload: bytes = b"", qos: int = 0, **fields: Any) -> bytes:
        """Build a PUBLISH. `fields` are those of `Message`."""
        message = Message(self.topic, payload, qos, id=1)._replace(**fields)
        return publish_packet(self.version, message)

    def subscribe_packet(self, *pairs: tuple[str | bytes, int], packet_id: int = 1, **given: Any) -> bytes:
        filters = b"".join(field(text) + bytes((options,)) for text, options in pairs)
        return packet(SUBSCRIBE, packet_id.to_bytes(2) + properties(self.version, given) + filters, 2)

    def unsubscribe_packet(self, *filters: str | bytes, packet_id: int = 1) -> bytes:
        return packet(UNSUBSCRIBE, packet_id.to_bytes(2) + properties(self.version) + b"".join(map(field, filters)), 2)

    def connect_packet(self, **options: Any) -> bytes:
        return connect_packet(options.pop("client_id", self.name), self.version, **options)

    # ---- violations

    def closes(self, data: bytes, *reasons: int, client: Client | None = None) -> int | None:
        """Check that `data` ends a session's connection. Return the reason in DISCONNECT, which is optional."""
        reply = _last_words(client or self.connect(), data)
        if reply is None:
            return None
        assert (self.version, reply.kind) == (5, DISCONNECT), (data, reply)
        assert reply.reason in (MALFORMED, PROTOCOL_ERROR, *reasons), (data, reply)
        assert "session_expiry" not in (reply.properties or {})
        return reply.reason

    def refuses(self, data: bytes) -> int | None:
        """Check that `data` ends a new connection. Return the reason in CONNACK, which only MQTT 5.0 allows here."""
        reply = _last_words(self.open(), data)
        assert reply is None or (self.version == 5 and reply.kind == CONNACK and reply.reason >= FAILURE), (data, reply)
        return reply and reply.reason


def _last_words(client: Client, data: bytes) -> Reply | None:
    """Send `data` and a PINGREQ. Return the first answer; if it reports a failure, check that the connection ends."""
    client.send(data, packet(PINGREQ))
    with suppress(EOFError):
        reply = client.next()
        assert isinstance(reply, Reply), (data, reply)
        if reply.reasons and reply.reason >= FAILURE and reply.kind in (CONNACK, DISCONNECT):
            assert client.until_closed() == []
        return reply
    return None
