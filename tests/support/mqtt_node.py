"""A node with MQTT in this process: the production connections and router, without sockets, on a virtual clock."""

from __future__ import annotations

import gc
import random
import tracemalloc
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any, Final

from twisted.internet.task import Clock

from tests.fuzz.seats import Socket, masked_frame, websocket_messages
from tests.support import mqtt
from tests.support.core import Node, auth_for
from tests.support.default_rules import completed_limits
from tests.support.settings import settings_from
from tests.support.transports import websocket_request
from tests.support.wire import FAMILIES, Wire
from wampha.auth.steps import RandomSource
from wampha.base.metrics import Counters
from wampha.extensions.mqtt.extension import MqttExtension
from wampha.limits import Limits
from wampha.system.clock import ReactorClock
from wampha.transport.backpressure import LeaseGate
from wampha.transport.listener_context import Service
from wampha.transport.output.delivery import Delivery
from wampha.transport.output.slow_clients import SlowClients
from wampha.transport.rawsocket import RawSocketFactory
from wampha.transport.websocket.factory import WebSocketFactory

_TICK_S: Final = 0.05


class VirtualClock(ReactorClock):
    """A clock whose wall time advances with the test's reactor. Durable sessions expire by that time."""

    def wall_ms(self) -> int:
        return 10**12 + round(1000 * self.now())


class MqttNode:
    """A node whose anonymous clients may do everything in `realm1`. It is also its own listener."""

    path_services: Final[Mapping[str, Service]] = {}

    def __init__(
        self, limits: Limits | None = None, options: Mapping[str, Any] | None = None, name: str = "a", **given: Any
    ) -> None:
        """`options` is the listener's `mqtt` section. `given` goes to `Node`."""
        self.reactor: Final = Clock()
        clock, limits = VirtualClock(self.reactor), completed_limits(limits)
        delivery = Delivery(counters=Counters(), reactor=self.reactor)
        self.core: Final = Node(name, limits=limits, reports_sessions=True, clock=clock, outbox=delivery, **given)
        core, wire = self.core, Wire(limits=limits)
        self.service: Final = Service(
            router=core.router,
            listener_auth=auth_for("user"),
            lease_gate=LeaseGate(serving=lambda: True, reactor=self.reactor),
            write_batcher=delivery.write_batcher,
            backpressure=delivery.backpressure,
            slow=SlowClients(limits=limits, counters=core.counters, reactor=self.reactor),
            limits=limits,
            counters=core.counters,
            reactor=self.reactor,
            audit=core.audit,
        )
        serializers = [wire[family] for family in FAMILIES]
        self.websocket: Final = WebSocketFactory(self.service, serializers)
        self.rawsocket: Final = RawSocketFactory(self.service, serializers)
        host: Any = SimpleNamespace(
            **{name: getattr(core, name) for name in ("router", "ledger", "outbox", "limits", "counters", "audit")},
            work=core.work,
            node_settings=lambda settings: settings,
            listeners=SimpleNamespace(configured=[self], serializers=serializers),
            random_source=RandomSource(random.Random(1).randbytes, str),
            clock=clock,
            reactor=self.reactor,
        )
        listener = {"endpoint": "tcp:1883", "protocols": ["mqtt"], "mqtt": options or {}}
        core.counters.define(MqttExtension.COUNTERS)
        self.extension: Final = MqttExtension(host)
        self.extension.prepare(settings_from({"realms": [{"name": "realm1"}], "listeners": [listener]}))()

    def serve_other(self, factory: Any, subprotocols: Any) -> None:
        self.tcp, self.service.other_subprotocols = factory, subprotocols

    def socket(self, factory: Any) -> Socket:
        socket = Socket()
        socket.protocol = factory.protocol()
        socket.protocol.factory = factory
        socket.protocol.makeConnection(socket)
        return socket

    def client(self, version: int = 5, *, websocket: bool = False) -> mqtt.Client:
        """Return a client that has not sent CONNECT yet. Its `socket` is a `Line`."""
        return mqtt.Client(Line(self, websocket=websocket), version)

    def connect(self, client_id: str = "", version: int = 5, *, websocket: bool = False, **options: Any) -> mqtt.Client:
        return mqtt.connect(Line(self, websocket=websocket), client_id, version, **options)

    def turn(self) -> bool:
        """Run one event-loop iteration. Return False if nothing was due."""
        due = [each for each in self.reactor.calls if each.getTime() <= self.reactor.seconds()]
        for call in due:
            if call.active():
                self.reactor.calls.remove(call)
                call.called = 1  # type: ignore[attr-defined]  # Twisted's interface hides its own class
                call.func(*call.args, **call.kw)  # type: ignore[attr-defined]
        return bool(due)

    def rest(self) -> None:
        """Run the event loop until nothing is due."""
        for _ in range(100_000):
            if not self.turn():
                return
        raise AssertionError("it never rests")

    def pass_time(self, seconds: float, step_s: float = _TICK_S) -> None:
        for _ in range(round(seconds / step_s)):
            self.reactor.advance(step_s)
            self.core.router.ticked()
            self.rest()

    def audited(self, kind: str) -> list[dict[str, Any]]:
        return [fields for each, fields in self.core.audit if each == kind]


class Line:
    """A connection with the methods of a socket. It runs the node while its client waits."""

    def __init__(self, node: MqttNode, *, websocket: bool) -> None:
        self.transport: Final = node.socket(node.websocket if websocket else node.tcp)
        self.is_websocket: Final = websocket
        self._node: Final = node
        if websocket:
            self.transport.protocol.dataReceived(websocket_request("mqtt"))
            node.rest()
            assert self.transport.taken().startswith(b"HTTP/1.1 101")

    def sendall(self, data: bytes) -> None:
        if not self.transport.lost:
            self.transport.protocol.dataReceived(masked_frame(2, data) if self.is_websocket else data)

    def taken(self) -> bytes:
        """Return the MQTT bytes that the node has written."""
        data = self.transport.taken()
        return b"".join(websocket_messages(data)) if self.is_websocket else data

    def recv(self, _: int) -> bytes:
        self._node.rest()
        for _ in range(100):
            is_closing = any(each[:1] == b"\x88" for each in self.transport.writes[-1:]) and self.is_websocket
            if (data := self.taken()) or is_closing or self.transport.over:
                return data
            self._node.pass_time(_TICK_S)
        raise TimeoutError

    def close(self) -> None:
        if not self.transport.lost:
            self.transport.lose()


def held_bytes(node, act):
    tracemalloc.start()
    try:
        act()
        node.rest()
        node.core.audit.clear()
        gc.collect()
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
