"""Simulated nodes with blocking MQTT clients and resumable sessions."""

from __future__ import annotations

from typing import Any

from twisted.internet.protocol import ClientFactory, Protocol

from tests.simulation.nodes.reactor import SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.wire import ClientProtocol, Speech
from tests.simulation.nodes.world import World
from tests.support import mqtt

KEPT: dict[str, Any] = {"clean": False, "session_expiry": 600}


class Line(Protocol):
    """A connection with the methods of a socket. It runs the world while its client waits."""

    def __init__(self, world: World) -> None:
        self.world, self.unread, self.is_closed = world, b"", False

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self.unread += data

    def connectionLost(self, reason: Any = None) -> None:  # noqa: N802 - Twisted's name
        self.is_closed = True

    def sendall(self, data: bytes) -> None:
        self.transport.write(data)

    def recv(self, _: int) -> bytes:
        assert self.world.run(40, lambda: bool(self.unread) or self.is_closed), "no answer"
        data, self.unread = self.unread, b""
        return data

    def close(self) -> None:
        self.transport.loseConnection()


class Site(World):
    """Three voters with MQTT and resumable sessions. `x` and `y` follow the leader `z`."""

    def __init__(self, election_timeout_s: float = 0.5, **realm: Any) -> None:
        super().__init__(1, observers=0)
        self.election_timeout_s, self.realm = election_timeout_s, realm
        self.limits = {}
        self.broken: list[set[str]] = []
        self.reactor = SimReactor(self.network, Process(self.timeline, self.chance, "client"))
        self.network.boot("client")
        self.start_all()
        self.until_serving(seconds=30)
        self.run(1)
        (self.x, self.y), self.z = self.followers, self.leader.name

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["cluster"]["election_timeout_s"] = self.election_timeout_s
        given["realms"][0].update({"resumable_sessions": {"grace_s": 120}, **self.realm})
        given["listeners"][0]["protocols"] = ["rawsocket", "mqtt"]
        return given

    def break_data_link(self, one: str, two: str) -> None:
        self.broken.append({one, two})
        self.network.reset_between(one, two)

    def dial(self, node: str, protocol: Any, port: int = 8080) -> Any:
        factory = ClientFactory()
        factory.noisy, factory.buildProtocol = False, lambda _: protocol
        self.reactor.connectTCP(node, port, factory)
        self.run(0.01)
        return protocol

    def device(self, node: str, name: str = "", **options: Any) -> mqtt.Client:
        return mqtt.connect(self.dial(node, Line(self)), name, **options)

    def subscriber(self, node: str, name: str, qos: int = 1) -> mqtt.Client:
        device = self.device(node, name, **KEPT)
        device.subscribe("cmd", options=qos)
        return device

    def publish(self, node: str, *payloads: bytes) -> None:
        publisher = self.device(node)
        for payload in payloads:
            assert publisher.publish("cmd", payload, 1) == 0
        publisher.disconnect()
        self.run(0.3)

    def session(self, node: str, **details: Any) -> tuple[ClientProtocol, list[Any]]:
        """Send the HELLO of a resumable session. Return its connection, and the list of its received messages."""
        hello, got = [1, "realm1", {"roles": {"subscriber": {}}, "resumable": True, **details}], list[Any]()
        speech = Speech("rawsocket", "json")
        line = ClientProtocol(speech, lambda line: line.send(hello), lambda _, each: got.append(each), lambda _: None)
        self.dial(node, line)
        assert self.run(20, lambda: bool(got) or line.closed)
        return line, got

    def logged(self, text: str) -> list[str]:
        return [line.partition(" log ")[2] for line in self.trace if text in line]
