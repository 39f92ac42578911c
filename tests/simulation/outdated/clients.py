"""The clients that fill the stores: publishers that also subscribe and work, a durable device, and a browser."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from twisted.internet.protocol import Protocol

from tests.simulation.liveness.clients import RETRY_S, Visitor, WampVisitor
from tests.simulation.liveness.cluster import MQTT_PORT
from tests.simulation.nodes.client import _ROLES, ERROR, REALM
from tests.simulation.nodes.wire import ClientProtocol, Speech
from tests.simulation.outdated.cluster import MixedCluster, Tenure
from tests.simulation.outdated.files import LETTERS, MOVED, PROBE, REALMS
from tests.simulation.outdated.oracle import Oracle, Sent
from tests.simulation.outdated.stores import DEVICE, LARGE_BYTES, LISTED
from tests.support import mqtt
from tests.support.wampclient import CALL, PUBLISH, REGISTER, SUBSCRIBE

FOLLOWED = "a."  # the prefix to which all residents subscribe
TOPICS = {"a.x": 5, "a.y": 2, "b.x": 3, "b.y": 1, "quick.x": 1, "quick.y": 1, "slow.x": 2, "slow.y": 1, "retained.": 3}
TOPICS[f"{MOVED}x"] = 3
_MAIN_TOPICS = {**TOPICS, LISTED: 2, **dict.fromkeys(LETTERS, 3)}  # topic -> its weight
_VISITS_PER_S = 1.5
_PROBES_PER_S = 20.0
_MQTT_VERSION = 4
Answer = Callable[[list[Any]], None]


class Resident(WampVisitor):
    """Stays in one realm at one node."""

    def __init__(self, world: MixedCluster, oracle: Oracle, node: str, realm: str) -> None:
        super().__init__(world, f"{realm}-at-{node}", node)
        self._answers: dict[int, Answer] = {}  # request id -> the handler of its answer
        self._oracle = oracle
        self._queues = ["quick"]  # whose jobs it does
        self.realm = realm

    @property
    def is_ready(self) -> bool:
        return self.is_joined and bool(self._topics)

    def publish(self, topic: str, filler_bytes: int = 0) -> Sent:
        sent = self._oracle.record(self.realm, topic, self.node)
        options = {"acknowledge": True, "exclude_me": False, "retain": topic.startswith("retained.")}
        if topic in LETTERS:
            options["_mqtt"] = {"qos": 2}  # the device's filters may lower it
        if topic == LISTED:
            options["exclude"] = [1]
        self.ask(PUBLISH, options, topic, [sent.number, "x" * filler_bytes])
        self._answers[self._request] = partial(self._on_published, sent)
        return sent

    def resume(self, then: Answer) -> None:
        """Ask for a position. The client packages pass on no live event of an ordered history until they have one."""
        self.ask(CALL, {}, "wampha.history.resume", list(self._topics))
        self._answers[self._request] = then

    def ping(self) -> None:
        """Send a message, to notice a connection that the node has lost in a power failure."""
        self.ask(PUBLISH, {}, "ping")

    def work_on(self, queue: str) -> None:
        self._queues.append(queue)
        self._register(queue)

    def _register(self, queue: str) -> None:
        for variant in "12":
            self.ask(REGISTER, {"invoke": "roundrobin"}, f"do.{queue}.{variant}")

    def _opened(self, protocol: ClientProtocol) -> None:
        protocol.send([1, self.realm, {"roles": _ROLES}])

    def _on_welcome(self, session: int, details: dict[str, Any]) -> None:
        self._topics.clear()
        for queue in self._queues:
            self._register(queue)
        self.ask(SUBSCRIBE, {"match": "prefix"}, FOLLOWED)

    def _on_answer(self, request: tuple[float, str], message: list[Any]) -> None:
        is_error = message[0] == ERROR
        if handler := self._answers.pop(message[2] if is_error else message[1], None):
            handler(message)
        elif is_error:
            self.reconnect(RETRY_S[1])
        else:
            super()._on_answer(request, message)

    def _on_published(self, sent: Sent, message: list[Any]) -> None:
        if message[0] == ERROR:
            self._oracle.on_refused(sent, message[4:])
        else:
            self._oracle.on_published(sent)

    def _on_event(self, topic: str, *args: Any) -> None:
        self._oracle.sent[args[0]].receivers.append(self.node)

    def _on_invocation(self, protocol: ClientProtocol, message: list[Any]) -> None:
        self._oracle.sent[message[4][1]].has_run = True
        super()._on_invocation(protocol, message)


class Browser(WampVisitor):
    """Gets a new login cookie with each connection."""

    def buildProtocol(self, addr: Any) -> ClientProtocol:  # noqa: N802 - Twisted's name
        self._connection = ClientProtocol(Speech("websocket", "json"), self._opened, self._received, lambda _: None)
        return self._connection

    def _hello(self) -> dict[str, Any]:
        return {"authmethods": ["ticket"], "authid": "browser"}


class Device(Visitor):
    """A durable MQTT session. It acknowledges no message, so that only a setting can shorten its queue."""

    port = MQTT_PORT
    qos = 1  # of its filters
    world: MixedCluster
    _tenure: Tenure | None = None  # of its node when it connected; None during a reload

    def buildProtocol(self, addr: Any) -> Protocol:  # noqa: N802 - Twisted's name
        tenure = self.world.tenures[self.node]
        self._tenure = tenure if tenure.is_loaded else None
        self._connection = _MqttProtocol(self._received)
        return self._connection

    def _received(self, protocol: Protocol, packet: mqtt.Message | mqtt.Reply) -> None:
        if protocol is not self._connection:
            return
        if isinstance(packet, mqtt.Message):
            self._check_permission(packet.topic.replace("/", "."))
        elif packet.kind == mqtt.CONNACK and not packet.reason:
            self._on_joined()
            filters = b"".join(mqtt.field(topic.replace(".", "/")) + bytes([self.qos]) for topic in LETTERS)
            protocol.transport.write(mqtt.packet(mqtt.SUBSCRIBE, b"\x00\x01" + filters, 2))

    def _check_permission(self, topic: str) -> None:
        tenure = self.world.tenures[self.node]
        self.world.counts["letters"] += 1
        if tenure is self._tenure and not tenure.file.lets_devices_read(topic):
            self.world.violated("forbidden", f"{self.node} delivered {topic}, which its file forbids")


class _MqttProtocol(Protocol):
    def __init__(self, received: Callable[[Protocol, mqtt.Message | mqtt.Reply], None]) -> None:
        self._received = received
        self._buffer = b""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.transport.write(mqtt.connect_packet(DEVICE, _MQTT_VERSION, clean=False))

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._buffer += data
        while (packet := self._take_packet()) is not None:
            self._received(self, packet)

    def _take_packet(self) -> mqtt.Message | mqtt.Reply | None:
        buffer = self._buffer
        start = next((place + 1 for place in range(1, len(buffer)) if buffer[place] < 128), 0)
        end = start + sum((digit & 127) << (7 * place) for place, digit in enumerate(buffer[1:start]))
        if not start or len(buffer) < end:
            return None
        self._buffer = buffer[end:]
        return mqtt.parse(_MQTT_VERSION, buffer[0], buffer[start:end])


class Load:
    """Publishes `rate` events per second, and moves the device and the browser between the nodes."""

    def __init__(self, world: MixedCluster, oracle: Oracle, rate: float) -> None:
        self._world = world
        self._chance = world.chance
        self._large_share = world.chance.choice((0.0, 0.2, 0.7))
        self.is_active = True
        self.residents = [Resident(world, oracle, node, realm) for node in world.names for realm in REALMS]
        self.device = Device(world, DEVICE, world.names[0])
        self.browser = Browser(world, "browser", world.names[0])
        self._repeat(rate, self._publish)
        self._repeat(_PROBES_PER_S, self._probe)
        self._repeat(_VISITS_PER_S, lambda: self.move(self._chance.choice((self.device, self.browser))))

    def admitted(self) -> list[Resident]:
        """Return the residents whose node runs and has their realm."""
        world = self._world
        running = (each for each in self.residents if world.hosts[each.node].running)
        return [each for each in running if world.tenures[each.node].file.realm(each.realm)]

    def move(self, visitor: Visitor, node: str = "") -> None:
        visitor.node = node or self._chance.choice(self._world.names)
        visitor.reconnect()

    def _repeat(self, rate: float, act: Callable[[], None]) -> None:
        if self.is_active:
            act()
        self._world.timeline.after(self._chance.expovariate(rate), self._repeat, rate, act)

    def _probe(self) -> None:
        """Publish at each node that keeps a changed file from binding, so that the oracle soon enforces that file."""
        nodes = set()
        for name, tenure in self._world.tenures.items():
            nodes.update([name] if tenure.incarnation is None else [incarnation.name for incarnation in tenure.awaited])
        for resident in self.residents:
            is_idle = resident.is_ready and not resident.pending
            if is_idle and resident.realm == REALM and resident.node in nodes:
                resident.publish(PROBE)

    def _publish(self) -> None:
        resident = self._chance.choice(self.residents)
        if not resident.is_ready:
            return
        topics = _MAIN_TOPICS if resident.realm == REALM else TOPICS
        (topic,) = self._chance.choices(list(topics), list(topics.values()))
        if topic == "retained.":
            topic += str(self._chance.randrange(20))
        is_large = not topic.startswith(FOLLOWED) and self._chance.random() < self._large_share
        resident.publish(topic, LARGE_BYTES if is_large else 0)
