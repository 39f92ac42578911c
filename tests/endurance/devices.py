"""MQTT clients on paho-mqtt. Each is a thread that drives paho's loop, so it publishes only after CONNACK."""

from __future__ import annotations

import itertools
import json
import math
import re
import time
from collections.abc import Callable
from typing import Any, ClassVar, Final

from paho.mqtt import client as paho
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from tests.endurance.load import Load
from tests.endurance.records import OWN

PORT: Final = 1883
TOKEN_S: Final = 24 * 3600  # MQTT cannot renew a token
_PENDING_MAX: Final = 10  # above paho's limit of 20, it changes the order of its messages
_STEP: Final = re.compile(r"Received PUBREC \(Mid: (\d+)\)|Sending PUBLISH \(d., q2, r., m(\d+)\)")


class Device:
    """One paho client. Its payloads are `[sender, number]`, and its records have the WAMP names of topics."""

    def __init__(
        self, load: Load, name: str, version: int, *, kept: bool, client_id: str = "", port: int = PORT
    ) -> None:
        self.name: Final = name
        self.sender: Final = client_id or name
        self.version: Final = version
        self.is_up = False
        self.session_present = False
        self.pending: Final[dict[int, tuple[str, str, int]]] = {}  # packet id -> unacknowledged message
        self._received: Final[set[int]] = set()  # ids of those that the node has answered with PUBREC
        self._load: Final = load
        self._port: Final = port
        self._options: Final[dict[str, Any]] = {}  # of `connect`
        if version == 5:
            self.paho = paho.Client(CallbackAPIVersion.VERSION2, self.sender, protocol=paho.MQTTv5)
            self._options.update(clean_start=not kept, properties=Properties(PacketTypes.CONNECT))
            self._options["properties"].SessionExpiryInterval = 3600 if kept else 0
        else:
            self.paho = paho.Client(CallbackAPIVersion.VERSION2, self.sender, clean_session=not kept)
        self.paho.username_pw_set(name, load.token(name, TOKEN_S))
        self.paho.on_connect, self.paho.on_message = self._connected, self._got
        self.paho.on_publish, self.paho.on_log = self._published, self._logged

    def connect(self, node: str) -> bool:
        """Return True if the node has accepted the client."""
        self._node = node
        self._load.record(self.name, "tries", node)
        try:
            self.paho.connect(self._load.addresses[node], self._port, round(self._load.patience_s), **self._options)
        except OSError:
            return False
        return self.run(2 * self._load.patience_s, until=lambda: self.is_up) and self.is_up

    def run(self, duration_s: float, until: Callable[[], object] = bool) -> bool:
        """Handle packets for this time. Return False if the connection has ended."""
        deadline = time.monotonic() + duration_s
        while (left_s := deadline - time.monotonic()) > 0 and not until():
            if (code := self.paho.loop(min(left_s, 1))) or self.paho.socket() is None:
                self._down(paho.error_string(code))
                return False
        return True

    def subscribe(self, *prefixes: str, group: str = "") -> bool:
        """Subscribe with QoS 2, or join a group, and wait for SUBACK. Return False if the connection has ended."""
        codes: list[Any] = []
        self.paho.on_subscribe = lambda _client, _data, _id, granted, _properties: codes.extend(granted)
        self.paho.subscribe(
            [((group and f"$share/{group}/") + prefix.replace(".", "/") + "#", 2) for prefix in prefixes]
        )
        if not self.run(60, until=lambda: codes):
            return False
        assert [code.value for code in codes] == [1 if group else 2] * len(prefixes), f"SUBACK has {codes}"
        for prefix in prefixes:
            self._load.record(self.name, "attached", prefix)
        return True

    def publish(self, topic: str, number: int, qos: int, *, retain: bool = False, padding: int = 0) -> None:
        self._load.record(self.name, "sent", topic, self.sender, number)
        sent = self.paho.publish(
            topic.replace(".", "/"), json.dumps([self.sender, number]) + " " * padding, qos, retain
        )
        self.pending[sent.mid] = (topic, self.sender, number)

    def leave_will(self, topic: str, number: int, delay_s: int = 0) -> None:
        """Set the will of the next connections. Only MQTT 5.0 has a delay."""
        properties = Properties(PacketTypes.WILLMESSAGE) if delay_s else None
        if properties:
            properties.WillDelayInterval = delay_s
        self.paho.will_set(topic.replace(".", "/"), json.dumps([self.sender, number]), 1, properties=properties)

    def vanish(self) -> None:
        """Close the connection without DISCONNECT."""
        self._down(OWN)
        if (connection := self.paho.socket()) is not None:
            connection.close()

    def disconnect(self) -> None:
        self._down(OWN)
        self.paho.disconnect()

    def _down(self, reason: str) -> None:
        if self.is_up:
            self.is_up = False
            self._load.record(self.name, "down", detail=reason)

    def _connected(self, _client: Any, _data: Any, flags: Any, reason: Any, _properties: Any) -> None:
        if reason.is_failure:
            self._load.record(self.name, "error", detail=f"CONNACK {reason} from {self._node}")
        else:
            self.is_up, self.session_present = True, flags.session_present
            self._load.record(self.name, "up", self._node)

    def _got(self, _client: Any, _data: Any, message: Any) -> None:
        sender, number = json.loads(message.payload)
        self._load.record(self.name, "got", message.topic.replace("/", "."), sender, number, detail=message.qos)

    def _published(self, _client: Any, _data: Any, packet_id: int, reason: Any, _properties: Any) -> None:
        self._received.discard(packet_id)
        what = "failed" if reason.is_failure else "done"
        self._load.record(self.name, what, *self.pending.pop(packet_id), detail=str(reason))

    def _logged(self, _client: Any, _data: Any, _level: int, text: str) -> None:
        """Record when paho sends PUBLISH after PUBREC, which makes it a new message (MQTT 5.0, section 4.3.3)."""
        if (step := _STEP.match(text)) and step[1]:
            self._received.add(int(step[1]))
        elif step and int(step[2]) in self._received:
            self._load.record(self.name, "republished", *self.pending[int(step[2])])


def announce(load: Load, name: str, kind: str, prefixes: tuple[str, ...], *, is_steady: bool) -> None:
    """Record a client whose session is of this kind."""
    load.record(name, "client", detail=is_steady)
    load.record(name, kind)
    for prefix in prefixes:
        load.record(name, "wants", prefix)


class Roamer:
    """A device that keeps its session. It subscribes to `prefixes`, or publishes if there are none.

    It leaves its node after `stays_s`, and goes to the next one after `sleeps_s`.
    """

    kind: ClassVar[str]  # of its session
    port: ClassVar[int]
    published: ClassVar[tuple[tuple[str, int], ...]]  # prefixes with their QoS
    period_s: ClassVar[float]

    def __init__(
        self,
        load: Load,
        name: str,
        version: int,
        prefixes: tuple[str, ...] = (),
        *,
        stays_s: float = math.inf,
        sleeps_s: float = 0.1,
    ) -> None:
        self._load, self._prefixes, self._stays_s, self._sleeps_s = load, prefixes, stays_s, sleeps_s
        self._device, self._numbers = Device(load, name, version, kept=True, port=self.port), itertools.count(1)
        self._is_subscribed = self._has_session = False
        announce(load, name, self.kind, prefixes, is_steady=stays_s == math.inf)
        nodes = load.route()
        load.thread(name, lambda: self._run(nodes))

    def _attach(self) -> None:
        """Subscribe on a new connection if necessary, and set `_is_subscribed` and `_has_session`."""
        raise NotImplementedError

    def _run(self, nodes: list[str]) -> None:
        load, device = self._load, self._device
        for node in itertools.cycle(nodes):
            if device.connect(node):
                load.saw(f"{self.kind} MQTT sessions", device.session_present)
                if self._has_session and not device.session_present:
                    load.record(device.name, "forgotten", detail="session present: 0")
                self._attach()
                if self._is_subscribed and self._work():
                    wakes = time.monotonic() + self._sleeps_s
                    while load.sending and time.monotonic() < wakes:
                        time.sleep(0.1)
            time.sleep(0.1)

    def _work(self) -> bool:
        """Use the connection until it ends. Return True if the device has ended it."""
        load, device, leaves = self._load, self._device, time.monotonic() + self._stays_s
        while device.run(self.period_s):
            if load.sending and not self._prefixes and len(device.pending) < _PENDING_MAX:
                number = next(self._numbers)
                for prefix, qos in self.published:
                    device.publish(f"{prefix}{device.name}", number, qos)
            if load.sending and time.monotonic() > leaves:
                device.vanish()
                return True
        return False
