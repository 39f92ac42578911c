"""A transport without a socket, and the parts of a listener around it, for unit tests."""

from __future__ import annotations

import socket
import struct
from collections.abc import Mapping, Sequence
from typing import Any

from twisted.internet.error import ConnectionAborted, ConnectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from tests.support.core import RecordedAudit
from tests.support.fakerouter import LISTENER_AUTH, FakeRouter, JsonStandIn, MsgpackStandIn
from wampha.base.metrics import Counters
from wampha.config import proxies as settings
from wampha.limits import Limits
from wampha.system.clock import ReactorClock
from wampha.transport.backpressure import LeaseGate
from wampha.transport.browsers import BrowserCookies
from wampha.transport.connection_limits import ConnectionLimit
from wampha.transport.listener_context import Service
from wampha.transport.output.delivery import Delivery
from wampha.transport.output.outbox import ClientOutbox
from wampha.transport.output.slow_clients import FRAME_OVERHEAD_BYTES, SlowClients
from wampha.transport.proxies.trusted_proxies import TrustedProxies
from wampha.transport.rawsocket import RawSocketFactory
from wampha.transport.websocket.compressed import CompressedWebSocketConnection
from wampha.transport.websocket.deflate import Compression
from wampha.transport.websocket.factory import WebSocketFactory


class System:
    """A fake Linux TCP socket whose peer either acknowledges or has vanished."""

    family = socket.AF_INET

    def __init__(self) -> None:
        self.answers = True
        self.segments = 3
        self.trip_s = 0.0  # round-trip time
        self.options: dict[int, int] = {}  # TCP socket options
        self.asked = 0  # how often keep-alive probes were requested

    def getsockopt(self, level: int, option: int, size: int) -> bytes:
        """Return TCP_INFO. While the peer answers, each call reports one more received segment."""
        assert (level, option) == (socket.IPPROTO_TCP, socket.TCP_INFO)
        self.segments += self.answers
        told = bytearray(256)
        struct.pack_into("=I", told, 24, not self.answers)
        struct.pack_into("=I", told, 68, round(self.trip_s * 1e6))
        struct.pack_into("=I", told, 140, self.segments)
        return bytes(told[:size])

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Record the option."""
        if level == socket.IPPROTO_TCP:
            self.options[option] = value
        else:
            self.asked += 1


class RecordingTransport(StringTransport):
    """Records each write and how it was closed. `full()` and `drained()` simulate a slow peer."""

    def __init__(self) -> None:
        super().__init__()
        self.writes: list[bytes] = []
        self.half_closed = False
        self.aborted = False
        self.reading = True
        self.protocol: Any = None
        self.system: System | None = None  # None: no information about the peer's TCP stack

    def getHandle(self) -> System | None:  # noqa: N802 - Twisted's name
        return self.system

    def write(self, data: bytes) -> None:
        self.writes.append(data)

    def taken(self) -> bytes:
        """Return and clear everything written so far."""
        data = b"".join(self.writes)
        self.writes.clear()
        return data

    def full(self) -> None:
        """Simulate a peer that does not read, with more than 64 KiB queued."""
        self.producer.pauseProducing()

    def drained(self) -> None:
        """Simulate that the peer has read everything."""
        self.producer.resumeProducing()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        self.reading = False

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        self.reading = True

    def loseWriteConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.half_closed = True

    def abortConnection(self) -> None:  # noqa: N802 - Twisted's name
        self.aborted = True

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        """Close cleanly. This transport has no buffer to flush, so it closes at once."""
        super().loseConnection()
        self.lose()

    def lose(self, orderly: bool = True) -> None:
        """Report the connection as lost, as Twisted does."""
        producer, self.producer = self.producer, None
        if producer is not None:
            producer.stopProducing()
        self.protocol.connectionLost(Failure(ConnectionDone() if orderly else ConnectionAborted()))


class Bench:
    """The parts that a connection needs, with a manually advanced clock."""

    def __init__(
        self,
        router: FakeRouter | None = None,
        serializers: Sequence[Any] | None = None,
        cookies: BrowserCookies | None = None,
        proxies: Mapping[str, Any] | None = None,
        *,
        compression: bool = False,
        sent_frame_bytes_max: int | None = None,
        get_status: int = 426,
        unnamed_subprotocol: str | None = None,
        **limits: Any,
    ) -> None:
        """`proxies` has the format of the setting `trusted_proxies`."""
        self.sent_frame_bytes_max = sent_frame_bytes_max
        self.get_status = get_status
        self.unnamed_subprotocol = unnamed_subprotocol
        self.router = router or FakeRouter()
        self.clock = Clock()
        self.compression = Compression(CompressedWebSocketConnection, self.clock) if compression else None
        self.counters = Counters()
        self.audit = RecordedAudit()
        self.limits = Limits(**limits)
        self.serving = True
        self.lease_gate = LeaseGate(serving=lambda: self.serving, reactor=self.clock)
        self.delivery = Delivery(counters=self.counters, reactor=self.clock)
        self.slow = SlowClients(limits=self.limits, counters=self.counters, reactor=self.clock)
        self.connection_limit = ConnectionLimit(limits=self.limits, counters=self.counters, audit=self.audit)
        self.proxies = proxies and TrustedProxies(
            settings.TrustedProxies(**proxies),
            connection_limit=self.connection_limit,
            counters=self.counters,
            clock=ReactorClock(self.clock),
        )
        self.service = self._make_service(listener_auth=LISTENER_AUTH, limits=self.limits, cookies=cookies)
        self.serializers = serializers or [JsonStandIn(), MsgpackStandIn()]
        self.websocket = WebSocketFactory(self.service, self.serializers)
        self.rawsocket = RawSocketFactory(self.service, self.serializers)

    def _make_service(self, **given: Any) -> Service:
        return Service(
            proxies=self.proxies or None,
            compression=self.compression,
            sent_frame_bytes_max=self.sent_frame_bytes_max,
            get_status=self.get_status,
            unnamed_subprotocol=self.unnamed_subprotocol,
            router=self.router,
            lease_gate=self.lease_gate,
            write_batcher=self.delivery.write_batcher,
            backpressure=self.delivery.backpressure,
            slow=self.slow,
            counters=self.counters,
            reactor=self.clock,
            audit=self.audit,
            **given,
        )

    def serve(self, entry: Any) -> Service:
        """Return the state that all connections of an `Entry` share."""
        return self._make_service(listener_auth=entry.listener_auth, limits=entry.limits, origins=entry.origins)

    def connect(self, factory: WebSocketFactory | RawSocketFactory) -> RecordingTransport:
        """Return a connection of this kind, before its opening handshake."""
        transport = RecordingTransport()
        transport.protocol = factory.protocol()
        transport.protocol.factory = factory
        transport.protocol.makeConnection(transport)
        return transport

    def open_websocket(self, subprotocol: str = "wamp.2.json", *more: str) -> RecordingTransport:
        """Return an open WebSocket connection, with the handshake output cleared. `more` adds request headers."""
        transport = self.connect(self.websocket)
        transport.protocol.dataReceived(websocket_request(subprotocol, "/ws", *more))
        self._let_answer(transport)
        assert transport.taken().startswith(b"HTTP/1.1 101 ")
        return transport

    def open_rawsocket(self, second: int = 0xF1) -> RecordingTransport:
        """Return an open RawSocket connection. `second` is the handshake byte with LENGTH and SERIALIZER."""
        transport = self.connect(self.rawsocket)
        transport.protocol.dataReceived(bytes((0x7F, second, 0, 0)))
        self._let_answer(transport)
        assert transport.taken()[:1] == b"\x7f"
        return transport

    def _let_answer(self, transport: RecordingTransport) -> None:
        if not transport.writes:  # the answer waits for the next event-loop iteration
            self.turn()

    @property
    def counted(self) -> dict[str, int]:
        """Return the nonzero counters."""
        return {name: count for name, count in self.counters.snapshot().items() if count}

    def turn(self) -> None:
        """Run one event-loop iteration. Unlike `Clock.advance`, it does not run calls scheduled during it."""
        for call in [each for each in self.clock.getDelayedCalls() if each.getTime() <= self.clock.seconds()]:
            self.clock.calls.remove(call)  # type: ignore[arg-type]  # Twisted's interface hides its own class
            call.called = 1  # type: ignore[attr-defined]
            call.func(*call.args, **call.kw)  # type: ignore[attr-defined]

    def pass_time(self, seconds: float) -> None:
        """Advance the clock in small steps. Add a little extra, because their sum may fall short of a deadline."""
        for _ in range(round(seconds / 0.05)):
            self.clock.advance(0.05 + 1e-9)


def websocket_request(subprotocol: str | None = "wamp.2.json", path: str = "/ws", *more: str) -> bytes:
    """An opening request of RFC 6455."""
    lines = [
        f"GET {path} HTTP/1.1",
        "Host: localhost:8080",
        "Upgrade: websocket",
        "Connection: Upgrade",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
        "Sec-WebSocket-Version: 13",
        *([f"Sec-WebSocket-Protocol: {subprotocol}"] if subprotocol else []),
        *more,
    ]
    return "\r\n".join([*lines, "", ""]).encode()


def waiting_bytes(outbox: ClientOutbox) -> int:
    """Return the bytes in the transport's buffer and in the backlog's frames, without the overhead of each frame."""
    backlog = outbox._backlog
    if backlog is None:
        return outbox.unsent()
    return outbox.unsent() + backlog.used_bytes - FRAME_OVERHEAD_BYTES * (len(backlog) + len(backlog._required))


def received(bench: Bench) -> list[Any]:
    return bench.router.conversations[0].received
