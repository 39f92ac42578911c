"""Split a client's bytes into MQTT packets, over TCP, TLS or WebSocket, and watch its keep-alive."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final, NamedTuple, Protocol, cast

from twisted.internet import protocol
from websockets.utils import apply_mask

from wampha.base.disruptions import UNKNOWN_USER, Identity
from wampha.errors import RetryLater, TooFast
from wampha.extensions.mqtt.channel import Channel
from wampha.extensions.mqtt.input_budget import InputBudget
from wampha.extensions.mqtt.look_ahead import LookAhead
from wampha.extensions.mqtt.wire import writing
from wampha.extensions.mqtt.wire.packets import (
    CONNECT,
    EXACTLY_ONCE,
    PUBACK,
    PUBLISH,
    V4,
    VERSIONS,
    Connect,
    Garbled,
    Packet,
    Publish,
    Reason,
    Refused,
    Unfit,
    Violation,
)
from wampha.extensions.mqtt.wire.reading import read_packet, version_of
from wampha.extensions.mqtt.wire.strings import ONE_BYTE, read_binary, read_length
from wampha.limits import KIB
from wampha.routing.sessions.end_reasons import Ending
from wampha.routing.storage.gathering import BatchingDelay
from wampha.system.sockets import client_address
from wampha.system.twisted_internals import LeanTlsTransport, read_paused
from wampha.transport.arrivals import SMALL_BYTES
from wampha.transport.connection import OPEN, ClientConnection
from wampha.transport.listener_context import Service
from wampha.transport.output.frames import (
    MASKED,
    MASKED_HEADER_MIN,
    WEBSOCKET_BINARY,
    Serializer,
    masked_length,
    whole_binary,
)
from wampha.transport.output.write_batching import PORTION
from wampha.transport.websocket.protocol import WebSocketConnection

# A frequent packet's first byte -> the getter of a session's method that handles its body without parsing it, or
# returns False and does nothing. After RetryLater, the packet comes again through `Receiver.receive`.
Shortcuts = Mapping[int, Callable[[Any], Callable[[bytes], bool]]]

_CONNECT_BYTES_MAX: Final = 384 * KIB  # room for its five longest fields
_KEEP_ALIVE_FACTOR: Final = 1.5  # 3.1.2.10
_CHEAP_S: Final = 25e-6  # for one packet; `PORTION` of these take 50 ms
_RECEIVERS_PER_S: Final = 400_000  # so a connection pauses after 50 ms for the packets of one read
_LOOK_AHEAD_S: Final = 0.5  # between two searches of a throttled client's input
_RETAINED_QOS_0: Final = PUBLISH << 4 | 1  # a packet's first byte
_NO_SHORTCUTS: Final[Shortcuts] = {}


class Receiver(Protocol):
    """The session of a connection."""

    @property
    def identity(self) -> Identity: ...

    def redelivers(self) -> bool:
        """Return True if the client or its group gets an unacknowledged message again after this connection."""

    def receive(self, packet: Packet) -> None:
        """Handle a packet after CONNECT. Raises Violation, or RetryLater if the same packet must come again."""

    def publish_retained(self, body: bytes) -> bool:
        """Handle a retained message with QoS 0 as one of the `Shortcuts` does."""

    def close(self, refused: Refused) -> None: ...

    def lost(self, ending: Ending) -> None: ...

    def on_drained(self) -> None: ...


class Acceptor(Protocol):
    """The MQTT side of a listener."""

    @property
    def packet_bytes_max(self) -> int: ...

    @property
    def throttled_input(self) -> InputBudget: ...

    @property
    def gathering(self) -> BatchingDelay: ...

    def accept(self, connection: MqttConnection, connect: Connect) -> None:
        """Set `connection.session` and start its login, or raise Refused."""


class _Version(NamedTuple):
    """The protocol's version, which lists and logs show in place of a serializer."""

    SERIALIZER_ID: str


_SERIALIZERS: Final = {version: cast(Serializer, _Version(name)) for version, name in VERSIONS.items()}


class MqttConnection(ClientConnection):
    """The part of a connection that is the same for TCP and WebSocket."""

    FRAMING: ClassVar[Callable[[bytes], bytes] | None] = None

    session: Receiver | None = None
    shortcuts = _NO_SHORTCUTS  # until CONNACK
    channel: Channel
    keep_alive_s = 0
    _acceptor: Acceptor
    _version = 0  # 0 before CONNECT
    _bytes_max = 0  # of a packet
    _unread: bytearray | None = None  # an incomplete packet, or those that wait while input is paused
    _lacking = 0  # bytes that `_unread` needs before it is parsed again
    _skipping = 0  # bytes of a packet above the limit that have not arrived yet
    _heard_at = 0.0  # of the last byte, because a client cannot ping inside a long packet
    _opening_age = 0
    _look_ahead: LookAhead | None = None  # while the client is throttled
    _life_sign_at: float | None = None  # when `show_life` was first called, or last sent something

    @property
    def user(self) -> Identity:
        return UNKNOWN_USER if self.session is None else self.session.identity

    def start(self, acceptor: Acceptor) -> None:
        """Expect CONNECT."""
        self.phase = OPEN
        self.flowing = True
        self._opening_age = self._age
        self._acceptor = acceptor
        self._bytes_max = min(_CONNECT_BYTES_MAX, self.packet_bytes_max)
        self.channel = Channel(self.outbox, type(self).FRAMING, V4)

    @property
    def packet_bytes_max(self) -> int:
        return min(self._acceptor.packet_bytes_max, self.service.limits.message_bytes_max)

    def subprotocol(self) -> str:
        return "mqtt"

    # ---- input

    def _feed(self, data: bytes) -> None:
        """Handle complete packets until input pauses, and keep the remaining bytes."""
        self._heard_at = self.service.clock.now()
        if (unread := self._unread) is not None:
            if skipping := self._skipping:
                self._skipping = max(0, skipping - len(data))
                data = data[skipping:]
            unread += data
            self._lacking -= len(data)
            if self._lacking > 0:
                if len(unread) > SMALL_BYTES:
                    self._count_arrival()
                return
            data = bytes(unread)
            self._unread = None
        try:
            at = self._read_packets(data)
        except Refused as refused:
            self._refuse(refused)
        else:
            if unread is not None and at < len(data):
                del unread[:at]  # copies nothing; a throttled client's backlog comes here many times a second
                self._unread = unread
            elif at < len(data):
                self._unread = bytearray(data[at:])
            if unread is not None:
                if self._look_ahead is not None:
                    self._look_ahead.on_handled(at)
                if len(data) > SMALL_BYTES:
                    self._count_arrival()

    def _incomplete_message(self) -> tuple[int, int]:
        """Add an incomplete packet to the incomplete WebSocket message, if any, that continues it."""
        received, missing = super()._incomplete_message()
        if self._unread is None or self._lacking <= 0:
            return received, missing
        return received + len(self._unread), max(missing, self._lacking - received)

    def _read_packets(self, data: bytes) -> int:  # noqa: PLR0912 - every packet passes here, and calls are slow
        """Return the offset of the first unhandled packet, and set `_lacking` for it."""
        at = 0
        end = len(data)
        self._lacking = 0
        if not self._version and data and data[0] >> 4 != CONNECT:
            raise Violation("the first packet is not CONNECT; this port expects MQTT", Reason.PROTOCOL_ERROR)
        for _ in PORTION:
            if at == end or not self.flowing:
                return at
            try:
                size = data[at + 1]
                body = at + 2
                if size >= ONE_BYTE:
                    size, body = read_length(data, at)
            except IndexError:
                self._lacking = 1
                return at
            after = body + size
            if after - at > self._bytes_max:
                return self._skip(data, at, body, after)
            if after > end:
                self._lacking = after - end
                return at
            try:
                if (shortcut := self.shortcuts.get(data[at])) and shortcut(self.session)(data[body:after]):
                    pass
                elif data[at] == _RETAINED_QOS_0 and self._version:
                    self._deliver_retained(data[body:after], is_last=after == end or data[after] != _RETAINED_QOS_0)
                elif self._version:
                    self._deliver(read_packet(data[at], data[body:after], self._version))
                else:
                    self._connect(data[at], data[body:after])
            except RetryLater as later:  # from a shortcut
                self._wait_with(read_packet(data[at], data[body:after], self._version), later)
            at = after
        if self.flowing:
            self.service.write_batcher.end_portion(self)
        return at

    def _skip(self, data: bytes, at: int, body: int, after: int) -> int:
        """Do the work of `_read_packets` for a packet above the limit, without keeping its bytes. Raises Violation."""
        qos = data[at] >> 1 & 3
        if not (self._version and data[at] >> 4 == PUBLISH and 0 < qos <= EXACTLY_ONCE):
            raise self._too_large(after - at)
        needed = body + 4 + int.from_bytes(data[body : body + 2])  # to the end of the packet identifier
        if needed > after:
            raise self._too_large(after - at)
        if needed > len(data):
            self._lacking = needed - len(data)
            return at
        topic = read_binary(data, body)[0]
        violation = self._too_large(after - at)
        self._deliver(Unfit(topic, qos, int.from_bytes(data[needed - 2 : needed]), str(violation), violation.reason))
        if after > len(data):
            self._unread = bytearray()
            self._lacking = 1
            self._skipping = after - len(data)
        elif self.flowing:
            self.service.write_batcher.end_portion(self)
        return after

    def _too_large(self, size: int) -> Violation:
        self.service.counters.add("messages_too_large")
        setting = "mqtt.packet_bytes_max" if self._bytes_max == self._acceptor.packet_bytes_max else "message_bytes_max"
        advice = f"raise {setting}" if self._bytes_max == self.packet_bytes_max else "no CONNECT may have more"
        message = f"a packet has {size} bytes, and the limit is {self._bytes_max}; {advice}"
        return Violation(message, Reason.PACKET_TOO_LARGE)

    def _connect(self, head: int, body: bytes) -> None:
        self._version = version = version_of(body)
        self._serializer = _SERIALIZERS[version]
        self._bytes_max = self.packet_bytes_max
        self.channel = Channel(self.outbox, type(self).FRAMING, version)
        self.outbox.peer = client_address(self.transport.getPeer(), self.TRANSPORT, VERSIONS[version])
        connect = cast(Connect, read_packet(head, body, version))
        if self.refusal is not None:
            raise Refused(self.refusal, Reason.SERVER_UNAVAILABLE)
        self.keep_alive_s = connect.keep_alive_s
        self._acceptor.accept(self, connect)

    def _deliver(self, packet: Packet) -> None:
        assert self.session is not None, "input flows only while there is a session"
        now = self.service.clock.now
        began = now()
        try:
            self.session.receive(packet)
        except RetryLater as later:
            self._wait_with(packet, later)
        if (took_s := now() - began) > _CHEAP_S:  # a few bytes can cause much work, such as a long topic's alias
            self.service.write_batcher.reached(int(took_s * _RECEIVERS_PER_S))

    def _deliver_retained(self, body: bytes, *, is_last: bool) -> None:
        """Handle a retained message with QoS 0. A run of these in one read shares a log entry (protocol rule 119)."""
        gathering = self._acceptor.gathering
        if not is_last:
            gathering.begin_burst()
        if not (self.shortcuts and self.session is not None and self.session.publish_retained(body)):
            self._deliver(read_packet(_RETAINED_QOS_0, body, self._version))
        if is_last:
            gathering.end_burst()

    def _retry_pending(self) -> bool:
        packet = self._kept
        self._kept = None
        if self.phase is OPEN:
            try:
                self._deliver(packet)
            except Refused as refused:
                self._refuse(refused)
            if self._kept is None:
                self.service.backpressure.leave(self)
        return self.flowing or self.phase is not OPEN

    def _refuse(self, refused: Refused) -> None:
        """Close the connection, and give the client the reason if its protocol can express it."""
        if isinstance(refused, Violation):
            self.service.counters.add("protocol_violations")
        if self.session is not None:
            self.session.close(refused)
            return
        self.service.counters.add("mqtt_connections_refused")
        fields = {"peer": self.describe(), "request": "CONNECT", "reason": f"{refused.reason:#04x}"}
        self.service.audit.record("mqtt_refused", {**fields, "cause": str(refused)})
        if not isinstance(refused, Garbled):
            self.channel.write(writing.connack(self.channel.version, refused.reason))
        self.finish()

    # ---- while the client is throttled

    def _wait_with(self, message: Any, later: RetryLater) -> None:
        super()._wait_with(message, later)
        if self._look_ahead is None and isinstance(later, TooFast):
            self._look_ahead = LookAhead(self._acceptor.throttled_input)
            self.service.reactor.callLater(_LOOK_AHEAD_S, self._on_look_due, self._look_ahead)

    def show_life(self) -> None:
        """Send PINGRESP twice per keep-alive, as long as this is called. The client's PINGREQ may be unread."""
        now = self.service.clock.now()
        if self._life_sign_at is None:
            self._life_sign_at = now
        elif self.keep_alive_s and now >= self._life_sign_at + self.keep_alive_s / 2:
            self._life_sign_at = now
            self.channel.write(writing.PONG)

    def has_throttled_input(self) -> bool:
        """Return True if a message that the client will never repeat waits for the rate limit."""
        return self._look_ahead is not None and type(self._kept) is Publish and not self._kept.qos

    def _on_look_due(self, look_ahead: LookAhead) -> None:
        if self.phase is not OPEN or not self._buffered:
            look_ahead.release()
            self._look_ahead = None
            return
        self.service.reactor.callLater(_LOOK_AHEAD_S, self._on_look_due, look_ahead)
        if self._kept is None or self._skipping or not self.service.lease_gate.open():
            return
        try:
            self._search_input(look_ahead)
        except Exception:
            self.failed()

    def _search_input(self, look_ahead: LookAhead) -> None:
        """Move the input that has arrived to `_unread`, and handle the packets that need not wait."""
        unread = bytes(self._unread or b"")
        arrived = b"".join(self._buffered)
        room = look_ahead.bytes_max() - len(unread) - len(arrived)
        if room > 0:
            arrived += read_paused(self.transport, room)
        packets, rest = self._unwrapped(arrived)
        self._buffered = (rest,)
        self._lacking = 0
        backlog = unread + packets
        if look_ahead.is_catching_up(len(backlog) + len(rest)):
            self._unread = look_ahead.search(backlog, self._handle_early)
        else:
            self._unread = bytearray(backlog)

    def _unwrapped(self, data: bytes) -> tuple[bytes, bytes]:
        """Split received bytes into the next part of the MQTT stream, and a rest that only `consume` can handle."""
        return data, b""

    def _handle_early(self, head: int, body: bytes) -> bool:
        session = self.session
        if session is None:
            return False
        if head >> 4 == PUBACK and session.redelivers():  # the reply to its message may still be lost with the backlog
            return False
        return self.shortcuts[head](session)(body)

    # ---- time and the end

    def tick(self, frozen: bool) -> None:
        """Time out a missing CONNECT, or a client that is silent for 1.5 times its keep-alive."""
        if self.phase is not OPEN or (self.session is not None and not self.keep_alive_s):
            super().tick(frozen)
        elif frozen or self._buffered or self.awaits_room:
            self._heard_at = self.service.clock.now()
        elif self.session is None:
            self._opening_age += 1
            if self._opening_age > self.service.deadlines.opening and self.service.deadlines.may_abort():
                cause = "no complete CONNECT arrived in time (limits.opening_timeout_s)"
                self.service.audit.record(
                    "mqtt_refused", {"peer": self.describe(), "request": "CONNECT", "cause": cause}
                )
                self._force_close_for("opening_timeouts", None)
        else:
            self._check_keep_alive(self.session)

    def _check_keep_alive(self, session: Receiver) -> None:
        if isinstance(self.transport, LeanTlsTransport):
            self._heard_at = max(self._heard_at, self.transport.heard_at)
        silent_s = self.service.clock.now() - self._heard_at
        deadlines = self.service.deadlines
        if (left_s := _KEEP_ALIVE_FACTOR * self.keep_alive_s - silent_s) > 0:
            deadlines.rest(self, left_s)
        elif not self.has_input() and deadlines.may_abort():
            self.service.counters.add("clients_cut_silent")
            message = f"no data for {silent_s:.0f} s, with a keep-alive of {self.keep_alive_s} s"
            session.close(Refused(message, Reason.KEEP_ALIVE_TIMEOUT))

    def on_drained(self) -> None:
        super().on_drained()
        self._heard_at = self.service.clock.now()
        if self.session is not None:
            self.session.on_drained()

    def ended(self) -> None:
        session = self.session
        self.session = None
        self._unread = None
        self.shortcuts = _NO_SHORTCUTS
        vars(self).pop("channel", None)  # it forms a cycle with the outbox
        if session is not None:
            try:
                session.lost(self.ending)
            except Exception:
                self._log.failure("internal error while ending the session of {client}", client=self.describe())


class TcpConnection(MqttConnection, protocol.Protocol):
    TRANSPORT = "mqtt"
    factory: Any

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.begin(self.factory.service, self.factory.age)
        self.start(self.factory.acceptor)

    def connectionLost(self, reason: Any = None) -> None:  # noqa: N802 - Twisted's name
        self.on_closed(reason)

    def consume(self, data: bytes) -> None:
        if self.phase is OPEN:
            self._feed(data)
            if not self.flowing:
                self.hold_rest(b"")

    def ping(self) -> bool:
        """Return False, because only clients ping."""
        return False


class TcpFactory:
    protocol = TcpConnection

    def __init__(self, service: Service, acceptor: Acceptor) -> None:
        self.service: Final = service
        self.acceptor: Final = acceptor
        self.age = 0  # age in ticks of the connection that is being created


class MqttWebSocketConnection(MqttConnection, WebSocketConnection):  # type: ignore[misc]  # as for its base
    """A WebSocket whose binary messages form a stream of packets (6.0)."""

    TRANSPORT = "mqtt-websocket"
    READS_AHEAD = False  # a long frame may hold thousands of packets
    FRAMING = whole_binary

    @classmethod
    def take_over(cls, acceptor: Acceptor, connection: WebSocketConnection) -> None:
        """Continue a connection whose handshake has chosen MQTT."""
        connection.__class__ = cls
        self = cast(MqttWebSocketConnection, connection)
        self._first = WEBSOCKET_BINARY
        self.start(acceptor)

    def dataReceived(self, data: bytes, was_buffered: bool = False) -> None:  # noqa: N802 - Twisted's name
        self._heard_at = self.service.clock.now()  # the bytes may complete no frame
        ClientConnection.dataReceived(self, data, was_buffered)

    def consume(self, data: bytes) -> None:
        """Handle the packets that waited. Then handle `data`, or buffer it if input is paused again."""
        if self.phase is OPEN and self._unread is not None and self._lacking <= 0:
            self._feed(b"")
            if self.phase is OPEN and not self.flowing:
                self.hold_rest(data)
                return
        WebSocketConnection.consume(self, data)

    def _unwrapped(self, data: bytes) -> tuple[bytes, bytes]:
        """Unmask the leading frames that are complete, binary, and neither fragmented nor compressed."""
        if self.data or self.inside_message or self.current_frame is not None or self._partial is not None:
            return b"", data
        payloads = []
        at = 0
        for _ in PORTION:
            if len(data) - at < MASKED_HEADER_MIN or data[at] != WEBSOCKET_BINARY:
                break
            length = data[at + 1] - MASKED
            body = at + MASKED_HEADER_MIN
            if length > 125:  # 126 and 127 announce a longer length
                body, length = masked_length(data, at, len(data))
            if not 0 <= length <= min(len(data) - body, self.service.limits.message_bytes_max):
                break
            at = body + length
            payloads.append(apply_mask(data[body:at], data[body - 4 : body]))
        return b"".join(payloads), data[at:]

    def route(self, body: bytes) -> None:
        self._feed(body)

    def onMessage(self, payload: bytes, isBinary: bool) -> None:  # noqa: N802, N803 - Autobahn's names
        if self.phase is OPEN and isBinary:
            self._feed(payload)
        elif self.phase is OPEN:
            self._refuse(Violation("MQTT uses binary WebSocket messages only"))
