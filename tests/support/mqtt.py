"""A blocking MQTT client for tests. It shares no code with the node, and answers nothing by itself."""

from __future__ import annotations

import socket
from collections import deque
from typing import Any, NamedTuple

(CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP) = range(1, 8)
(SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT, AUTH) = range(8, 16)
PATIENCE_S = 20.0

# name -> (identifier, type): a number of bytes, or v(ariable), s(tring), b(inary), p(air)
PROPERTIES = {
    "payload_format": (0x01, 1),
    "message_expiry": (0x02, 4),
    "content_type": (0x03, "s"),
    "response_topic": (0x08, "s"),
    "correlation_data": (0x09, "b"),
    "subscription_id": (0x0B, "v"),
    "session_expiry": (0x11, 4),
    "assigned_client_id": (0x12, "s"),
    "server_keep_alive": (0x13, 2),
    "authentication_method": (0x15, "s"),
    "authentication_data": (0x16, "b"),
    "request_problem_information": (0x17, 1),
    "will_delay": (0x18, 4),
    "request_response_information": (0x19, 1),
    "response_information": (0x1A, "s"),
    "server_reference": (0x1C, "s"),
    "reason_string": (0x1F, "s"),
    "receive_maximum": (0x21, 2),
    "topic_alias_maximum": (0x22, 2),
    "topic_alias": (0x23, 2),
    "maximum_qos": (0x24, 1),
    "retain_available": (0x25, 1),
    "user": (0x26, "p"),
    "maximum_packet_size": (0x27, 4),
    "wildcards_available": (0x28, 1),
    "subscription_ids_available": (0x29, 1),
    "shared_available": (0x2A, 1),
}
_NAMES = {number: (name, kind) for name, (number, kind) in PROPERTIES.items()}


def variable(value: int) -> bytes:
    return bytes((value,)) if value < 128 else bytes((value % 128 + 128,)) + variable(value // 128)


def field(value: str | bytes) -> bytes:
    raw = value.encode() if isinstance(value, str) else value
    return len(raw).to_bytes(2) + raw


def packet(kind: int, body: bytes = b"", flags: int = 0) -> bytes:
    return bytes((kind << 4 | flags,)) + variable(len(body)) + body


def properties(version: int, given: dict[str, Any] | None = None) -> bytes:
    """Serialize properties. A list as a value repeats the property."""
    written = b""
    for name, values in (given or {}).items():
        number, kind = PROPERTIES[name]
        write = {"v": variable, "s": field, "b": field, "p": lambda pair: field(pair[0]) + field(pair[1])}.get(kind)
        for value in values if isinstance(values, list) else [values]:
            written += bytes((number,)) + (write(value) if write else value.to_bytes(kind))
    return variable(len(written)) + written if version == 5 else b""


class Message(NamedTuple):
    """A PUBLISH or a will. `user` and `subscription_id` are lists in `properties`."""

    topic: str
    payload: bytes = b""
    qos: int = 0
    retain: bool = False
    properties: dict[str, Any] | None = None
    id: int = 0
    duplicate: bool = False


class Reply(NamedTuple):
    """Any other packet from the server."""

    kind: int
    id: int = 0
    reasons: tuple[int, ...] = (0,)
    properties: dict[str, Any] | None = None
    present: bool = False

    @property
    def reason(self) -> int:
        return self.reasons[0]


def connect_packet(
    client_id: str,
    version: int = 5,
    *,
    clean: bool = True,
    keep_alive: int = 0,
    will: Message | None = None,
    username: str | None = None,
    password: str | bytes | None = None,
    **given: Any,
) -> bytes:
    flags, tail = clean << 1, field(client_id)
    if will is not None:
        flags |= 4 | will.qos << 3 | will.retain << 5
        tail += properties(version, will.properties) + field(will.topic) + field(will.payload)
    for flag, value in ((0x80, username), (0x40, password)):
        if value is not None:
            flags, tail = flags | flag, tail + field(value)
    head = field("MQIsdp" if version == 3 else "MQTT") + bytes((version, flags)) + keep_alive.to_bytes(2)
    return packet(CONNECT, head + properties(version, given) + tail)


def publish_packet(version: int, message: Message) -> bytes:
    middle = (message.id.to_bytes(2) if message.qos else b"") + properties(version, message.properties)
    flags = message.duplicate << 3 | message.qos << 1 | message.retain
    return packet(PUBLISH, field(message.topic) + middle + message.payload, flags)


class _Fields:
    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, size: int) -> bytes:
        assert size <= len(self.rest), "the packet ends too early"
        taken, self.rest = self.rest[:size], self.rest[size:]
        return taken

    def value(self, kind: Any) -> Any:
        if kind == "v":
            first = self.value(1)
            return first if first < 128 else first - 128 + 128 * self.value("v")
        if kind == "p":
            return self.value("s"), self.value("s")
        if kind in ("s", "b"):
            raw = self.take(self.value(2))
            return raw.decode() if kind == "s" else raw
        return int.from_bytes(self.take(kind))

    def properties(self, version: int) -> dict[str, Any] | None:
        inner, found = _Fields(self.take(self.value("v")) if version == 5 and self.rest else b""), {}
        while inner.rest:
            name, kind = _NAMES[inner.value(1)]
            if name in ("user", "subscription_id"):
                found.setdefault(name, []).append(inner.value(kind))
            else:
                assert name not in found, f"{name} is repeated"
                found[name] = inner.value(kind)
        return found or None


def parse(version: int, head: int, body: bytes) -> Message | Reply:
    kind, fields = head >> 4, _Fields(body)
    if kind == PUBLISH:
        topic, qos = fields.value("s"), head >> 1 & 3
        packet_id = fields.value(2) if qos else 0
        found = fields.properties(version)
        return Message(topic, fields.rest, qos, bool(head & 1), found, packet_id, bool(head & 8))
    assert head & 15 == (2 if kind == PUBREL else 0), f"wrong flags: {head:#x}"
    if kind == CONNACK:
        flags, reason = fields.take(2)
        assert flags <= 1, "reserved flags are set"
        return Reply(kind, 0, (reason,), fields.properties(version), bool(flags))
    packet_id = 0 if kind in (PINGRESP, DISCONNECT, AUTH) else fields.value(2)
    if kind in (SUBACK, UNSUBACK):
        found = fields.properties(version)
        return Reply(kind, packet_id, tuple(fields.rest), found)
    reason = fields.value(1) if fields.rest else 0
    return Reply(kind, packet_id, (reason,), fields.properties(version))


class Client:
    """A connection. `reply` and `message` keep the other kind of packet for later."""

    connack: Reply

    def __init__(self, where: int | Any, version: int = 5) -> None:
        """`where` is a port on this machine, or a connected socket."""
        self.socket = socket.create_connection(("127.0.0.1", where), PATIENCE_S) if isinstance(where, int) else where
        if isinstance(where, int):
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.version = version
        self._unread = bytearray()
        self._messages: deque[Message] = deque()
        self._replies: deque[Reply] = deque()
        self._last_id = 0

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the socket without DISCONNECT."""
        self.socket.close()

    def send(self, *packets: bytes) -> None:
        self.socket.sendall(b"".join(packets))

    def read(self, size: int) -> bytes:
        while len(self._unread) < size:
            try:
                data = self.socket.recv(65536)
            except ConnectionResetError:
                data = b""
            if not data:
                raise EOFError
            self._unread += data
        taken = bytes(self._unread[:size])
        del self._unread[:size]
        return taken

    def has_input(self) -> bool:
        """Return True if bytes are waiting. Only for a simulated connection."""
        return bool(self._unread or self.socket.unread)

    def next(self) -> Message | Reply:
        """Read the next packet. Raises EOFError or TimeoutError."""
        head, length = self.read(1)[0], self.read(1)
        while length[-1] > 127:
            length += self.read(1)
        return parse(self.version, head, self.read(_Fields(length).value("v")))

    def _wait(self, queue: deque[Any]) -> Any:
        while not queue:
            found = self.next()
            (self._messages if isinstance(found, Message) else self._replies).append(found)
        return queue.popleft()

    def reply(self, kind: int) -> Reply:
        found = self._wait(self._replies)
        assert found.kind == kind, found
        return found

    def message(self, *, acknowledge: bool = True) -> Message:
        """Return the next PUBLISH, and by default complete its exchange."""
        found = self._wait(self._messages)
        if acknowledge and found.qos:
            self.acknowledge(PUBACK if found.qos == 1 else PUBREC, found.id)
            if found.qos == 2:
                assert self.reply(PUBREL).id == found.id
                self.acknowledge(PUBCOMP, found.id)
        return found

    def pending(self) -> list[Message]:
        """Return the messages that arrive before the answer to a PINGREQ, without acknowledging them."""
        self.send(packet(PINGREQ))
        self.reply(PINGRESP)
        found, self._messages = list(self._messages), deque()
        return found

    def until_closed(self) -> list[Message | Reply]:
        found: list[Message | Reply] = []
        try:
            while True:
                found.append(self.next())
        except EOFError:
            return found

    def packet_id(self) -> int:
        self._last_id = self._last_id % 65535 + 1
        return self._last_id

    def acknowledge(self, kind: int, packet_id: int, reason: int = 0) -> None:
        self.send(packet(kind, packet_id.to_bytes(2) + (bytes((reason,)) if reason else b""), 2 * (kind == PUBREL)))

    def publish(self, topic: str, payload: str | bytes = b"", qos: int = 0, retain: bool = False, **given: Any) -> int:
        """Publish, and complete the exchange. Return the reason code of a failure, or else 0."""
        packet_id = self.packet_id() if qos else 0
        data = payload.encode() if isinstance(payload, str) else payload
        self.send(publish_packet(self.version, Message(topic, data, qos, retain, given, packet_id)))
        if not qos:
            return 0
        receipt = self.reply(PUBACK if qos == 1 else PUBREC)
        assert receipt.id == packet_id
        if qos == 2 and receipt.reason < 0x80:
            self.acknowledge(PUBREL, packet_id)
            assert self.reply(PUBCOMP).id == packet_id
        return receipt.reason if receipt.reason >= 0x80 else 0

    def subscribe(self, *filters: str, options: int = 0, **given: Any) -> tuple[int, ...]:
        """Subscribe, and return the reason codes. `options` is the byte with the QoS and the flags."""
        body = properties(self.version, given) + b"".join(field(each) + bytes((options,)) for each in filters)
        self.send(packet(SUBSCRIBE, self.packet_id().to_bytes(2) + body, 2))
        return self.reply(SUBACK).reasons

    def unsubscribe(self, *filters: str) -> tuple[int, ...]:
        body = properties(self.version) + b"".join(map(field, filters))
        self.send(packet(UNSUBSCRIBE, self.packet_id().to_bytes(2) + body, 2))
        return self.reply(UNSUBACK).reasons

    def disconnect(self, reason: int = 0, **given: Any) -> None:
        """Send DISCONNECT, and wait until the server closes."""
        self.send(packet(DISCONNECT, bytes((reason,)) + properties(5, given) if reason or given else b""))
        self.until_closed()
        self.close()


def connect(where: int | Any, client_id: str = "", version: int = 5, *, reason: int = 0, **options: Any) -> Client:
    """Connect, and check the reason code of CONNACK. `options` are those of `connect_packet`."""
    client = Client(where, version)
    try:
        client.send(connect_packet(client_id, version, **options))
        client.connack = client.reply(CONNACK)
        assert client.connack.reason == reason, client.connack
    except BaseException:
        client.close()
        raise
    return client


def accept_mqtt(node: Any, **options: Any) -> None:
    """Add MQTT to a `NodeProcess`'s first listener, before its start."""
    node.settings["listeners"][0] |= {
        "protocols": ["websocket", "rawsocket", "mqtt"],
        "mqtt": {"realm": "realm1", **options},
    }
