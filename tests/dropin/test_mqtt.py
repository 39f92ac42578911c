"""A Crossbar.io project with MQTT devices starts unchanged. The expected messages are those of Crossbar.io 26.10."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import cbor2
import pytest
from websockets.sync.client import connect as open_websocket

from tests.dropin import projects
from tests.dropin.projects import EVERYTHING, OPEN, Project, classname, tcp
from tests.dropin.running import Node, Refused, running
from tests.support import mqtt
from tests.support.mqtt import Message
from tests.support.nodes import START_S, error_lines, eventually
from tests.support.wampclient import EVENT, Session

pytestmark = pytest.mark.integration

CODEC: Final = '''
import struct

from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.exception import ApplicationError


class Codec(ApplicationSession):
    """Knows the buoys and their format."""

    async def onJoin(self, details):
        for function in (self.decode, self.encode, self.login, self.ready):
            await self.register(function, f"codec.{function.__name__}")

    def decode(self, uri, topic, payload):
        return {"args": list(struct.unpack(">H", payload)), "kwargs": {"from": topic}}

    def encode(self, topic, uri, args, kwargs):
        return struct.pack(">H?", args[0], kwargs is None)

    def login(self, realm, authid, details):
        if details["ticket"] != "ebb":
            raise ApplicationError("org.tide.error.stranger")
        return {"role": "buoy", "authid": details["authextra"]["mqtt"]["client_id"]}

    def ready(self):
        return True
'''
OPTIONS: Final = {
    "realm": "realm1",
    "auth": {"ticket": {"type": "dynamic", "authenticator": "codec.login"}},
    "payload_mapping": {
        "sea.": {"type": "passthrough"},
        "sea.wind": {"type": "native", "serializer": "json"},
        "sea.wind.cbor.": {"type": "native", "serializer": "cbor"},
        "sea.level.": {"type": "dynamic", "decoder": "codec.decode", "encoder": "codec.encode"},
    },
}
BUOY: Final = {"name": "buoy", "permissions": [{"uri": "sea.*", "allow": EVERYTHING, "disclose": {"publisher": True}}]}
PROJECT: Final = Project(
    projects.node(
        {
            "type": "universal",
            "endpoint": tcp(),
            "rawsocket": {},
            "websocket": {"ws": {"type": "websocket"}},
            "mqtt": {"options": OPTIONS},
        },
        roles=[OPEN, BUOY],
        components=[classname("codec.Codec", "anonymous")],
        options={"pythonpath": [".."]},
    ),
    {"codec.py": CODEC},
)
NOT_AUTHORIZED: Final = 5


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with running(tmp_path_factory.mktemp("buoys"), PROJECT) as started:
        with started.client() as client:
            started.answer(client, "codec.ready")
        yield started
        assert error_lines(started.log()) == []


def buoy(node: Node, name: str, **options: Any) -> mqtt.Client:
    return mqtt.connect(node.port, name, 4, **{"username": "fleet", "password": "ebb", **options})


@contextmanager
def backend(node: Node) -> Iterator[Session]:
    with Session(node.port, "rawsocket", "cbor") as session:
        session.subscribe("sea.", match="prefix")
        yield session


@pytest.mark.parametrize(
    ("topic", "payload", "uri", "arguments"),
    [
        ("sea/salt/3.5%", b"\0\xff", "sea.salt.3.5%", [b"\0\xff"]),
        ("sea.windy", b'{"args": [7], "kwargs": {"unit": "kn"}}', "sea.windy", [[7], {"unit": "kn"}]),
        ("sea/wind/cbor/a", cbor2.dumps({"args": [b"\1"]}), "sea.wind.cbor.a", [[b"\1"]]),
        ("sea/level/a", b"\1\2", "sea.level.a", [[258], {"from": "sea/level/a"}]),
    ],
)
def test_a_backend_gets_a_devices_message(node: Node, topic: str, payload: bytes, uri: str, arguments: Any) -> None:
    with backend(node) as session, buoy(node, "north") as device:
        device.publish(topic, payload, qos=1)
        _, _, _, details, *got = session.next(EVENT)
    assert (details["topic"], details["publisher_authid"], got) == (uri, "north", arguments)


@pytest.mark.parametrize(
    ("uri", "arguments", "options", "expected"),
    [
        ("sea.salt.5%", [b"\0\xff"], {"enc_algo": "mqtt"}, Message("sea/salt/5%", b"\0\xff")),
        ("sea.wind", [[7]], {}, Message("sea/wind", b'{"args":[7]}')),
        ("sea.wind", [[], {"a": 1}], {}, Message("sea/wind", b'{"args":[],"kwargs":{"a":1}}')),
        ("sea.level.a", [[258]], {}, Message("sea/level/a", b"\1\2\1")),
    ],
)
def test_a_device_gets_a_backends_event(node: Node, uri: str, arguments: Any, options: Any, expected: Message) -> None:
    with backend(node) as session, buoy(node, "south") as device:
        assert device.subscribe("sea/#") == (0,)
        session.publish(uri, *arguments, **options)
        assert device.message() == expected


def test_a_will_passes_through_the_decoder(node: Node) -> None:
    with backend(node) as session:
        buoy(node, "east", will=Message("sea/level/east", b"\0\0")).close()
        assert session.next(EVENT)[4] == [0]


def test_devices_and_wamp_clients_keep_their_own_logins(node: Node) -> None:
    buoy(node, "west", password="flood", reason=NOT_AUTHORIZED).close()
    mqtt.connect(node.port, "west", 4, reason=NOT_AUTHORIZED).close()
    with pytest.raises(Refused, match="no_auth_method"):
        node.client(authmethods=["ticket"], authid="fleet", proof=lambda _: "ebb")


@pytest.mark.parametrize(("password", "reason"), [("ebb", 0), (None, NOT_AUTHORIZED)])
def test_the_logins_for_mqtt_apply_over_websocket_too(node: Node, password: str | None, reason: int) -> None:
    subprotocols: Any = ["mqtt"]
    with open_websocket(f"ws://127.0.0.1:{node.port}/ws", subprotocols=subprotocols) as socket:
        socket.send(mqtt.connect_packet("page", 4, username="fleet", password=password))
        assert socket.recv(START_S) == mqtt.packet(mqtt.CONNACK, bytes((0, reason)))


def test_a_project_starts_although_another_broker_has_its_mqtt_port(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as broker:
        port = broker.getsockname()[1]
        endpoint = {"type": "tcp", "interface": "127.0.0.1", "port": port}
        devices = {"type": "mqtt", "endpoint": endpoint, "options": {"realm": "realm1"}}
        wamp = {"type": "universal", "endpoint": tcp(), "rawsocket": {}, "websocket": {"ws": {"type": "websocket"}}}
        with running(tmp_path, Project(projects.node(wamp, devices))) as started, started.client():
            eventually(lambda: f"tcp:{port}" in started.log(), START_S, "the warning", started.log)
            (line,) = (line for line in started.log().splitlines() if f"tcp:{port}" in line)
            assert "runs without this listener" in line
