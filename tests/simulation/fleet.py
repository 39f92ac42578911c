"""A model of healthy MQTT devices and web pages, on three nodes with the limits of the production checklist.

Each client acts about every 30 s. Devices lose their network without a close, and send backlogs. Pages reload, open
large views, and fall asleep. Half of the devices share one login.
"""

from __future__ import annotations

import json
import random
from collections import Counter
from itertools import count
from typing import Any, Final

import yaml
from twisted.internet.protocol import ClientFactory, Protocol

from tests.simulation.file_site import USER, FileSite, realm
from tests.simulation.mqtt_site import KEPT
from tests.simulation.nodes.wire import ClientProtocol, Speech
from tests.support import mqtt
from tests.support.manual import blocks
from tests.support.nodes import providing
from tests.support.wampclient import (
    AUTHENTICATE,
    CALL,
    CHALLENGE,
    EVENT,
    HELLO,
    INVOCATION,
    REGISTER,
    RESULT,
    ROLES,
    SUBSCRIBE,
    WELCOME,
    YIELD,
    Session,
)

PASSWORD: Final = "pw"
SHARED_LOGIN: Final = "lamp"
_STEP_S: Final = (25, 35)
_BURST: Final = 170  # messages; the checklist lets 100 pass at once
_KEEP_ALIVE_S: Final = 60
_REASON_AT: Final = 3  # the position of the reason code in CONNACK
_GOING_AWAY: Final = (1001).to_bytes(2)


class Fleet(FileSite):
    """The nodes and their clients. `done` counts what the clients have done and received."""

    def __init__(self, devices: int, pages: int) -> None:
        self.done: Final = Counter[str]()
        self.dice: Final = random.Random(1)
        self.is_active = True
        logins = {f"device{number}": "device" for number in range(devices)}
        logins |= {f"page{number}": "user" for number in range(pages)}
        logins |= {SHARED_LOGIN: "device", "backend": "backend", "carol": "asking"}
        super().__init__(3, **_sections(logins))
        Backend(self, "backend").connect()
        self.run(1)
        for number in range(devices):
            login = SHARED_LOGIN if number % 2 else f"device{number}"
            device = Device(self, f"device{number}", login, has_weak_signal=number % 25 < 2)
            self.later((0, 30), device.connect)
        for number in range(pages):
            self.later((0, 30), Page(self, f"page{number}").connect)

    def later(self, range_s: tuple[float, float], action: Any) -> None:
        self.reactor.callLater(self.dice.uniform(*range_s), action)

    def happens(self, probability: float) -> bool:
        return self.dice.random() < probability

    def open(self, protocol: Protocol) -> None:
        """Connect to any node, as through a load balancer."""
        self.reactor.connectTCP(self.dice.choice(self.names), 8080, ClientFactory.forProtocol(lambda: protocol))

    def user(self, name: str) -> Session:
        return Session(0, connected=self.line(), details={"authid": name}, ticket=PASSWORD)

    def status(self) -> Any:
        return json.loads(self.http("GET /status", port=9180).body)

    def counted(self, counter: str) -> int:
        return sum(node["counters"].get(counter, 0) for node in self.status()["nodes"])


def _sections(logins: dict[str, str]) -> dict[str, Any]:
    checklist = yaml.safe_load("".join(blocks("docs/operate/production.md", "yaml")))
    (checked_realm,) = checklist["realms"]
    limits = {role["name"]: role.get("limits", {}) for role in checked_realm["roles"]}
    roles = [{**USER, "name": name, "limits": limits[name]} for name in ("backend", "user", "device")]
    roles[0] = providing(roles[0], "auth.check")
    roles.append({"name": "asking", "authorizer": "auth.check"})
    principals = {name: {"ticket": PASSWORD, "role": role} for name, role in logins.items()}
    listener = {
        "endpoint": "tcp:8080",
        "protocols": ["websocket", "rawsocket", "mqtt"],
        "auth": {"ticket": {"principals": principals}},
    }
    return {
        "limits": {**checklist["limits"], "message_bytes_max": 1_100_000},  # so that a short message can be too large
        "realms": [realm(roles=roles, procedures=checked_realm["procedures"])],
        "listeners": [listener],
        "monitoring": {"endpoint": "tcp:9180", "show_clients": True},
    }


class _DeviceLine(Protocol):
    def __init__(self, device: Device) -> None:
        self._device = device
        self._received = b""

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        self.transport.write(self._device.connect_packet())

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        was_admitted = len(self._received) > _REASON_AT
        self._received += data
        if len(self._received) > _REASON_AT and not was_admitted:
            assert (self._received[0] >> 4, self._received[_REASON_AT]) == (mqtt.CONNACK, 0), self._received
            self._device.step()


class Device:
    """An MQTT client with a persistent session, which reports its state."""

    def __init__(self, fleet: Fleet, client_id: str, login: str, *, has_weak_signal: bool) -> None:
        self._fleet = fleet
        self._client_id = client_id
        self._login = login
        self._has_weak_signal = has_weak_signal

    def connect(self) -> None:
        self._line = _DeviceLine(self)
        self._fleet.open(self._line)

    def connect_packet(self) -> bytes:
        options = {"username": self._login, "password": PASSWORD, "keep_alive": _KEEP_ALIVE_S, **KEPT}
        return mqtt.connect_packet(self._client_id, **options)

    def step(self) -> None:
        fleet = self._fleet
        if not fleet.is_active:
            return
        self._report(_BURST if fleet.happens(0.01) else 1)
        if fleet.happens(0.6 if self._has_weak_signal else 0.02):
            fleet.done["stale connections"] += 1
            fleet.later((30, 60), self.connect)  # before the node misses the keep-alive
        elif fleet.happens(0.01):
            fleet.done["long outages"] += 1
            fleet.later((120, 180), self.connect)
        else:
            fleet.later(_STEP_S, self.step)

    def _report(self, readings: int) -> None:
        message = mqtt.Message(f"device/{self._client_id}/state", b"21")
        self._line.transport.write(mqtt.publish_packet(5, message) * readings)
        self._fleet.done["readings sent"] += readings


class _WampLine(ClientProtocol):
    is_asleep = False

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        if not self.is_asleep:
            super().dataReceived(data)

    def leave_page(self) -> None:
        self._frame(0x88, _GOING_AWAY)
        self.transport.loseConnection()


class _WampClient:
    def __init__(self, fleet: Fleet, login: str) -> None:
        self._fleet = fleet
        self._login = login

    def connect(self) -> None:
        hello = [HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": self._login}]
        self._requests = count(1)
        self._line = _WampLine(Speech("websocket", "json"), lambda line: line.send(hello), self._read, lambda _: None)
        self._fleet.open(self._line)

    def _read(self, line: ClientProtocol, message: Any) -> None:
        if message[0] == CHALLENGE:
            line.send([AUTHENTICATE, PASSWORD, {}])
        elif message[0] == WELCOME:
            self._on_joined()
        elif message[0] == INVOCATION:
            line.send([YIELD, message[1], {}])
        elif message[0] == EVENT:
            self._fleet.done["readings received"] += 1
        elif message[0] == RESULT:
            self._fleet.done["results"] += 1

    def _request(self, code: int, uri: str, **options: Any) -> None:
        self._line.send([code, next(self._requests), options, uri])

    def _on_joined(self) -> None:
        raise NotImplementedError


class Backend(_WampClient):
    """Answers the pages' calls, and receives the devices' readings."""

    def _on_joined(self) -> None:
        self._request(REGISTER, "api.read.state")
        self._request(SUBSCRIBE, "device.", match="prefix")


class Page(_WampClient):
    """A browser's tab."""

    def _on_joined(self) -> None:
        topics = _BURST if self._fleet.happens(0.05) else 3
        for number in range(topics):
            self._request(SUBSCRIBE, f"view.{number}")
        self._call()

    def _call(self) -> None:
        self._request(CALL, "api.read.state")
        self._fleet.done["calls"] += 1
        self._fleet.later(_STEP_S, self._step)

    def _step(self) -> None:
        fleet = self._fleet
        if not fleet.is_active:
            return
        if fleet.happens(0.1):
            fleet.done["reloads"] += 1
            self._line.leave_page()
            fleet.later((0.2, 2), self.connect)
        elif fleet.happens(0.02):
            fleet.done["sleeps"] += 1
            self._line.is_asleep = True
            fleet.later((120, 300), self.connect)
        else:
            self._call()
