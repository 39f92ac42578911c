"""Connections with WAMP or MQTT for coroutines. They use no library, and so never name a former session."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import DeferredQueue
from twisted.internet.protocol import Protocol

from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.wire import ClientProtocol, Speech
from tests.simulation.online.cluster import PREFIX, OnlineCluster
from tests.support import mqtt
from tests.support import wampclient as wamp

OnState = Callable[[str, str], None]  # gets a WAMP topic and its new state
_ROLES: dict[str, Any] = {"caller": {}, "publisher": {}, "subscriber": {}}


class LostError(Exception):
    """The connection has closed, or the router has refused a request."""


class Connection:
    """A connection with at most one pending request."""

    protocol: Protocol
    session = 0  # the WAMP session's id, if the client knows it

    def __init__(self, world: OnlineCluster, node: str, on_state: OnState = lambda *_: None) -> None:
        self.world = world
        self.node = node
        self.is_open = True
        self._on_state = on_state
        self._answers: DeferredQueue[Any] = DeferredQueue()

    def abort(self) -> None:
        if self.is_open and self.protocol.transport is not None:
            self.protocol.transport.loseConnection()
        self.on_lost()

    def on_lost(self, *_: object) -> None:
        self.is_open = False
        self._answers.put([None])

    async def _answer(self, kind: int) -> Any:
        if not self.is_open:
            raise LostError
        answer = await self._answers.get()
        if answer[0] != kind:
            self.abort()
            raise LostError(answer)
        return answer

    async def publish(self, topic: str, state: str) -> None:
        raise NotImplementedError

    async def leave(self, topic: str) -> None:
        """Publish "offline", withdraw the testament, and disconnect."""
        raise NotImplementedError


class WampConnection(Connection):
    protocol: ClientProtocol
    welcome: dict[str, Any]
    _request = 0

    async def join(self, **details: Any) -> None:
        hello = [wamp.HELLO, REALM, {"roles": _ROLES, **details}]
        speech = Speech("rawsocket", "json")
        self.protocol = ClientProtocol(speech, lambda line: line.send(hello), self._on_message, self.on_lost)
        self.world.dial(self.node, self.protocol)
        _, self.session, self.welcome = await self._answer(wamp.WELCOME)

    async def resume(self, former: WampConnection) -> None:
        self._request = former._request
        token = former.welcome["resume_token"]
        await self.join(resumable=True, **{"resume-session": former.session, "resume-token": token})

    def _on_message(self, _: object, message: list[Any]) -> None:
        if message[0] == wamp.EVENT and "topic" in message[3]:
            self._on_state(message[3]["topic"], message[4][0])
        elif message[0] in (wamp.EVENT, wamp.GOODBYE):  # after a gap, the subscriber must read all states again
            self.abort()
        else:
            self._answers.put(message)

    async def _ask(self, code: int, *fields: Any, answer: int) -> None:
        self._request += 1
        if self.is_open:
            self.protocol.send([code, self._request, *fields])
        await self._answer(answer)

    async def call(self, procedure: str, *args: Any) -> None:
        await self._ask(wamp.CALL, {}, procedure, list(args), answer=wamp.RESULT)

    async def subscribe(self) -> None:
        await self._ask(wamp.SUBSCRIBE, {}, "wampha.link.on_gap", answer=wamp.SUBSCRIBED)
        await self._ask(wamp.SUBSCRIBE, {"match": "prefix", "get_retained": True}, PREFIX, answer=wamp.SUBSCRIBED)

    async def publish(self, topic: str, state: str) -> None:
        await self._ask(wamp.PUBLISH, {"retain": True, "acknowledge": True}, topic, [state], answer=wamp.PUBLISHED)

    async def leave(self, topic: str) -> None:
        await self.publish(topic, "offline")
        await self.call("wamp.session.flush_testaments")
        self.abort()


class _MqttProtocol(Protocol):
    def __init__(self, connection: MqttConnection, connect: bytes) -> None:
        self._connection = connection
        self._connect = connect
        self._unread = b""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.transport.write(self._connect)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._unread += data
        while len(self._unread) >= 3 or self._unread[1:] == b"\0":
            is_long = self._unread[1] >= 128  # no packet here needs a third byte for its length
            start = 3 if is_long else 2
            end = start + self._unread[1] % 128 + (128 * self._unread[2] if is_long else 0)
            if len(self._unread) < end:
                return
            packet = mqtt.parse(self._connection.version, self._unread[0], self._unread[start:end])
            self._unread = self._unread[end:]
            self._connection.on_packet(packet)

    def connectionLost(self, reason: Any = None) -> None:  # noqa: N802 - Twisted's name
        self._connection.on_lost()


class MqttConnection(Connection):
    version = 5

    async def connect(self, client_id: str, version: int, **options: Any) -> bool:
        """Return True if the router still had the client's session."""
        self.version = version
        self.protocol = _MqttProtocol(self, mqtt.connect_packet(client_id, version, **options))
        self.world.dial(self.node, self.protocol)
        return bool((await self._accepted(mqtt.CONNACK)).present)

    def on_packet(self, packet: mqtt.Message | mqtt.Reply) -> None:
        if isinstance(packet, mqtt.Reply):
            self._answers.put(packet)
            return
        if packet.qos:
            self._send(mqtt.packet(mqtt.PUBACK, packet.id.to_bytes(2)))
        self._on_state(packet.topic.replace("/", "."), packet.payload.decode().strip('[]"'))

    def _send(self, packet: bytes) -> None:
        if self.is_open:
            self.protocol.transport.write(packet)

    async def _accepted(self, kind: int) -> Any:
        reply = await self._answer(kind)
        if reply.reason >= (1 if kind == mqtt.CONNACK else 0x80):
            self.abort()
            raise LostError(reply)
        return reply

    async def subscribe(self) -> None:
        pattern = mqtt.field(PREFIX.replace(".", "/") + "#")
        self._send(mqtt.packet(mqtt.SUBSCRIBE, b"\0\1" + mqtt.properties(self.version) + pattern + b"\1", 2))
        await self._accepted(mqtt.SUBACK)

    async def publish(self, topic: str, state: str) -> None:
        self._send(mqtt.publish_packet(self.version, retained_message(topic, state)._replace(id=1)))
        await self._accepted(mqtt.PUBACK)

    async def leave(self, topic: str) -> None:
        await self.publish(topic, "offline")
        self._send(mqtt.packet(mqtt.DISCONNECT))
        self.abort()


def retained_message(topic: str, state: str) -> mqtt.Message:
    return mqtt.Message(topic.replace(".", "/"), state.encode(), qos=1, retain=True)
