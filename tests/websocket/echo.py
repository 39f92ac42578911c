"""A WebSocket echo server that uses wampha's listener and connections, with an echo in place of the router."""

from __future__ import annotations

from typing import Any, Final

from tests.support.fakerouter import LISTENER_AUTH, FakeConversation, FakeRouter
from wampha.base.metrics import Counters
from wampha.errors import ProtocolViolation
from wampha.limits import Limits
from wampha.transport.backpressure import LeaseGate
from wampha.transport.connection_limits import ConnectionLimit, DescriptorReserve
from wampha.transport.listener import WEBSOCKET, Listener
from wampha.transport.listener_context import Service
from wampha.transport.output.delivery import Delivery
from wampha.transport.output.slow_clients import SlowClients
from wampha.transport.websocket.compressed import CompressedWebSocketConnection
from wampha.transport.websocket.deflate import Compression

TEXT: Final = "wamp.2.json"  # subprotocols: as in WAMP, a connection has either text or binary messages
BINARY: Final = "wamp.2.msgpack"


class _Texts:
    """A stand-in for the JSON serializer that accepts any text."""

    SERIALIZER_ID = "json"
    RAWSOCKET_SERIALIZER_ID = 1
    BINARY = False

    def parse(self, data: bytes) -> bytes:
        try:
            str(data, "utf8")
        except UnicodeDecodeError as problem:
            raise ProtocolViolation(f"not UTF-8: {problem}") from None
        return data

    def encode(self, message: bytes) -> bytes:
        return message


class _Octets(_Texts):
    """A stand-in for the MessagePack serializer that accepts any bytes."""

    SERIALIZER_ID = "msgpack"
    RAWSOCKET_SERIALIZER_ID = 2
    BINARY = True

    def parse(self, data: bytes) -> bytes:
        return data


class _Conversation(FakeConversation):
    """An echo. On a protocol violation it only closes, without the ABORT that WAMP would send first."""

    def receive(self, message: Any) -> None:
        self.client.send(message)

    def violated(self, violation: ProtocolViolation) -> None:
        self.client.finish()


class _Router(FakeRouter):
    def connected(self, client: Any, listener_auth: Any) -> FakeConversation:
        return _Conversation(client, self)


def listener(reactor: Any) -> Listener:
    """Create a listener on a free loopback port, with wampha's default limits and optional compression."""
    limits, counters = Limits(), Counters()
    delivery = Delivery(counters=counters, reactor=reactor)
    return Listener(
        endpoint_string="tcp:0:interface=127.0.0.1",
        protocols=[WEBSOCKET],
        service=Service(
            listener_auth=LISTENER_AUTH,
            router=_Router(),
            lease_gate=LeaseGate(serving=lambda: True, reactor=reactor),
            write_batcher=delivery.write_batcher,
            backpressure=delivery.backpressure,
            slow=SlowClients(limits=limits, counters=counters, reactor=reactor),
            limits=limits,
            counters=counters,
            reactor=reactor,
            compression=Compression(CompressedWebSocketConnection, reactor),
        ),
        descriptors=DescriptorReserve(descriptors=1000, limits=limits, counters=counters),
        connection_limit=ConnectionLimit(limits=limits, counters=counters),
        serializers=[_Texts(), _Octets()],
    )
