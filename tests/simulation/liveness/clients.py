"""The clients of a liveness run. They reconnect for ever, and only remember what they sent and got."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from twisted.internet.protocol import ClientFactory, Protocol

from tests.simulation.liveness.cluster import MQTT_PORT, ORDERED, ROOMS, TICKET, WAMP_PORT, Cluster
from tests.simulation.nodes.client import (
    _ROLES,
    ABORT,
    CONNECT_S,
    ERROR,
    EVENT,
    GOODBYE,
    INVOCATION,
    REALM,
    WELCOME,
)
from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.wire import ClientProtocol, Speech

PLAIN, JOBS, LOBBY = "plain", "jobs", f"{ROOMS}lobby"
JOIN_S = 12.0  # longer than a node waits for a session's previous node
RETRY_S = (0.2, 0.6)
ROUND_S = 1.0  # between a resident's rounds of events and calls
STAY_S = (2.0, 8.0)  # of a mover at one member
_SUBSCRIPTIONS_MAX = 5  # of the writer
_CHALLENGE, _SUBSCRIBED = 4, 33
_SPEECH = Speech("rawsocket", "msgpack")


class Visitor(ClientFactory):
    """A client that keeps a connection to the member `node`."""

    noisy = False
    port = WAMP_PORT

    def __init__(self, world: Cluster, name: str, node: str) -> None:
        self.world, self.name, self.node = world, name, node
        self.process = Process(world.timeline, world.chance, name)
        self.joins = 0
        self.is_joined = False
        self.pending: dict[int, tuple[float, str]] = {}  # request id -> (when it was sent, its URI)
        self._reactor = SimReactor(world.network, self.process)
        self._connection: Any = None
        self._connector: Any = None
        self._timer: Any = self._reactor.callLater(0.0, self._connect)
        world.network.boot(name)

    @property
    def is_ready(self) -> bool:
        return self.is_joined

    def _connect(self) -> None:
        self._connector = self._reactor.connectTCP(self.node, self.port, self, timeout=CONNECT_S)
        self._timer = self._reactor.callLater(JOIN_S, self.reconnect)

    def reconnect(self, after_s: float = 0.0) -> None:
        """Abort the connection or the attempt, and connect again."""
        connection, connector = self._connection, self._connector
        self._connection = self._connector = None
        self.is_joined = False
        self.pending.clear()
        if connection is not None:
            connection.transport.abortConnection()
        elif connector is not None and connector.dialling:
            connector.stopConnecting()
        if self._timer.active():
            self._timer.cancel()
        self._timer = self._reactor.callLater(after_s, self._connect)

    def clientConnectionFailed(self, connector: Any, reason: Any) -> None:  # noqa: N802 - Twisted's name
        if connector is self._connector:
            self.reconnect(self.world.chance.uniform(*RETRY_S))

    clientConnectionLost = clientConnectionFailed  # noqa: N815 - Twisted's name

    def _on_joined(self) -> None:
        self._timer.cancel()
        self.is_joined = True
        self.joins += 1


class WampVisitor(Visitor):
    def __init__(self, world: Cluster, name: str, node: str) -> None:
        super().__init__(world, name, node)
        self.errors: list[tuple[float, str, str]] = []  # (when the request was sent, its URI, the error)
        self._request = 0
        self._topics: dict[int, str] = {}  # subscription id -> topic

    def buildProtocol(self, addr: Any) -> ClientProtocol:  # noqa: N802 - Twisted's name
        self._connection = ClientProtocol(_SPEECH, self._opened, self._received, lambda _: None)
        return self._connection

    def ask(self, code: int, options: dict[str, Any], uri: str, *rest: Any) -> None:
        """Send a request, unless the client has no session."""
        if self.is_joined:
            self._request += 1
            if code != 16 or "acknowledge" in options:
                self.pending[self._request] = self.world.timeline.time, uri
            self._connection.send([code, self._request, options, uri, *rest])

    def _opened(self, protocol: ClientProtocol) -> None:
        protocol.send([1, REALM, {"roles": _ROLES, **self._hello()}])

    def _received(self, protocol: ClientProtocol, message: list[Any]) -> None:
        code = message[0]
        if protocol is not self._connection:
            return
        if code == EVENT:
            self._on_event(self._topics.get(message[1], ""), *message[4])
        elif code == INVOCATION:
            self._on_invocation(protocol, message)
        elif code == _CHALLENGE:
            protocol.send([5, TICKET, {}])
        elif code == WELCOME:
            self._on_joined()
            self._on_welcome(message[1], message[2])
        elif code in (ABORT, GOODBYE):
            self._on_ended(message[2])
            self.reconnect(self.world.chance.uniform(*RETRY_S))
        elif request := self.pending.pop(message[2] if code == ERROR else message[1], None):
            self._on_answer(request, message)

    def _on_answer(self, request: tuple[float, str], message: list[Any]) -> None:
        if message[0] == _SUBSCRIBED:
            self._topics[message[2]] = request[1]
        elif message[0] == ERROR:
            self.errors.append((*request, message[4]))
            if message[1] in (32, 64):  # a real client also tries again
                self._reactor.callLater(RETRY_S[1], self._ask_again, self.joins, message[1], request[1])
                self.pending[-message[2]] = request

    def _ask_again(self, joins: int, code: int, uri: str) -> None:
        if joins == self.joins:
            self.pending = {key: each for key, each in self.pending.items() if key > 0 or each[1] != uri}
            self.ask(code, {}, uri)

    def _on_invocation(self, protocol: ClientProtocol, message: list[Any]) -> None:
        protocol.send([70, message[1], {}])

    def _hello(self) -> dict[str, Any]:
        return {}

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        """Prepare a new session."""

    def _on_event(self, topic: str, *args: Any) -> None:
        """Handle an event."""

    def _on_ended(self, reason: str) -> None:
        """Handle ABORT or GOODBYE."""


class Writer(WampVisitor):
    """Subscribes and unsubscribes at even intervals, so that the log never pauses.

    Stored events would not do: a node's next ones may wait for a round trip to a distant member.
    """

    def __init__(self, world: Cluster, node: str, interval_s: float) -> None:
        super().__init__(world, "writer", node)
        self.interval_s = interval_s
        self._write()

    def _write(self) -> None:
        self._reactor.callLater(self.interval_s, self._write)
        if self.is_joined and len(self._topics) > _SUBSCRIPTIONS_MAX:
            subscription = next(iter(self._topics))
            self._request += 1
            self.pending[self._request] = self.world.timeline.time, self._topics.pop(subscription)
            self._connection.send([34, self._request, subscription])
        else:
            self.ask(32, {}, f"entry.{self._request}")

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self._topics.clear()


class Resident(WampVisitor):
    """Stays at one member. It publishes plain and ordered events, calls the other residents, and watches presence."""

    def __init__(self, world: Cluster, node: str) -> None:
        super().__init__(world, f"resident-{node}", node)
        self.number = 0  # of its last round
        self.got: dict[tuple[str, str], list[int]] = defaultdict(list)  # (topic, publisher's member) -> its rounds
        self.rooms: dict[str, set[str]] = {}  # topic -> users
        self._reactor.callLater(world.chance.uniform(0.0, ROUND_S), self._round)

    @property
    def procedure(self) -> str:
        return procedure_at(self.node)

    @property
    def is_ready(self) -> bool:
        preparing = (PLAIN, LOBBY, self.procedure)
        return self.is_joined and LOBBY in self.rooms and all(uri not in preparing for _, uri in self.pending.values())

    def enter(self, room: str) -> None:
        self.ask(32, {}, room)
        self.ask(32, {}, f"wampha.presence.{room}")

    def _hello(self) -> dict[str, Any]:
        return {"authmethods": ["ticket"], "authid": self.node}

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self.rooms.clear()
        self._topics.clear()
        self.ask(32, {}, ORDERED)
        self.ask(32, {}, PLAIN)
        self.ask(64, {}, self.procedure)
        self.enter(LOBBY)

    def _round(self) -> None:
        self._reactor.callLater(ROUND_S, self._round)
        if self.is_joined:
            self.number += 1
            self.ask(16, {"exclude_me": False}, PLAIN, [self.node, self.number])
            self.ask(16, {"exclude_me": False, "acknowledge": True, "retain": True}, ORDERED, [self.node, self.number])
            others = [name for name in self.world.names if name != self.node]
            self.ask(48, {}, procedure_at(others[self.number % len(others)]))

    def _on_event(self, topic: str, *args: Any) -> None:
        if topic in (PLAIN, ORDERED):
            rounds = self.got[topic, args[0]]
            rounds.append(args[1])
            return
        (change,), room = args, topic.removeprefix("wampha.presence.")
        users = set() if change["reset"] else self.rooms[room]
        self.rooms[room] = (users | set(change["joined"])) - set(change["left"])


def procedure_at(member: str) -> str:
    return f"echo.{member.replace('.', '_')}"


class Mover(Visitor):
    """Takes its session from member to member, and gets the letters that are published to `topic`."""

    def __init__(self, world: Cluster, name: str, node: str) -> None:
        super().__init__(world, name, node)
        self.roams = True
        self.sessions = 0  # how often it had to begin a new session
        self.letters: list[int] = []
        self.topic = f"letters.{name}"
        self._client_id = name  # with MQTT
        self._token: tuple[int, str] | None = None  # with WAMP
        self._reactor.callLater(world.chance.uniform(*STAY_S), self._roam)

    @property
    def is_ready(self) -> bool:
        return self.is_joined and not self.pending

    def move(self, node: str, after_s: float = 0.0) -> None:
        self.node = node
        self.reconnect(after_s)

    def start_over(self) -> None:
        """Abandon the session. The next connection begins a new one."""
        self._client_id = f"{self.name}-{self.joins}-{self.world.timeline.steps}"
        self._token = None

    def _roam(self) -> None:
        if self.roams:
            self._reactor.callLater(self.world.chance.uniform(*STAY_S), self._roam)
            self.move(self.world.chance.choice(self.world.names))


class ResumingMover(Mover, WampVisitor):
    """A WAMP client with a resumable session."""

    def _hello(self) -> dict[str, Any]:
        resume = dict(zip(("resume-session", "resume-token"), self._token or (), strict=False))
        return {"resumable": True, **resume}

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self._token = session, details["resume_token"]
        self.sessions += not details.get("resumed") or details["x_gap"]["node_lost"]
        self.ask(32, {}, self.topic)

    def _on_event(self, topic: str, *args: Any) -> None:
        self.letters.append(args[0])

    def _on_ended(self, reason: str) -> None:
        self._token = None


class MqttMover(Mover):
    """An MQTT 3.1.1 client with a kept session, and a subscription with QoS 1. A durable one also shares `JOBS`."""

    port = MQTT_PORT
    _is_subscribed = False  # a durable one subscribes only once

    def buildProtocol(self, addr: Any) -> Protocol:  # noqa: N802 - Twisted's name
        self._connection = _MqttProtocol(_text("MQTT") + bytes((4, 0, 0, 0)) + _text(self._client_id), self._received)
        return self._connection

    def _received(self, protocol: _MqttProtocol, kind: int, body: bytes) -> None:
        if protocol is not self._connection:
            return
        if kind == 2 and not body[1]:  # CONNACK
            self._on_joined()
            self.sessions += not body[0]
            self.pending[1] = self.world.timeline.time, self.topic
            filters = (self.topic.replace(".", "/"), *[f"$share/movers/{JOBS}"] * self.world.is_durable)
            if body[0] and self._is_subscribed:
                self.pending.clear()
            else:
                self._is_subscribed = False
                protocol.send(0x82, b"\x00\x01" + b"".join(_text(each) + b"\x01" for each in filters))
        elif kind == 9 and set(body[2:]) == {1}:  # SUBACK
            self._is_subscribed = self.world.is_durable
            self.pending.clear()
        elif kind == 3:  # PUBLISH
            at = 2 + int.from_bytes(body[:2], "big")
            protocol.send(0x40, body[at : at + 2])
            self.letters.append(int(body[at + 2 :]))
        else:
            self.reconnect(self.world.chance.uniform(*RETRY_S))


class _MqttProtocol(Protocol):
    """Sends CONNECT, and then exchanges MQTT packets of less than 128 bytes."""

    def __init__(self, connect: bytes, received: Callable[[_MqttProtocol, int, bytes], None]) -> None:
        self._connect, self._received = connect, received
        self._buffer = b""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.send(0x10, self._connect)

    def send(self, first: int, body: bytes) -> None:
        self.transport.write(bytes((first, len(body))) + body)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._buffer += data
        while len(self._buffer) >= 2 and len(self._buffer) >= (end := 2 + self._buffer[1]):
            packet, self._buffer = self._buffer[:end], self._buffer[end:]
            self._received(self, packet[0] >> 4, packet[2:])


def _text(text: str) -> bytes:
    return len(text).to_bytes(2, "big") + text.encode()
