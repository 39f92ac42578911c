"""Metadata, hooks, the encoder and `request` in the client packages."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Final

import msgspec
import pytest

from tests.integration.packages.device import device
from tests.support import mqtt
from tests.support.nodes import REALM, START_S, NodeProcess
from tests.support.ports import free_ports
from tests.support.releases import ROOT
from wampha.extensions.mqtt.topics import Naming
from wampha_client import Call, Event, mqtt_component

HERE: Final = Path(__file__).parent
ALLOW: Final = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
PERMISSIONS: Final = [
    {"uri": "*", "allow": ALLOW, "disclose": {"caller": True, "publisher": True}},
    {"uri": "wamp.*", "allow": {"call": True}},
    {"uri": "wamp.registration.remove_callee", "allow": {"call": True}},
    {"uri": "closed.*", "allow": {}},
]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    (port,) = free_ports(1)
    auth = {"anonymous": {"role": "user"}, "ticket": {"principals": {"ann": {"ticket": "secret", "role": "user"}}}}
    roles, history = [{"name": "user", "permissions": PERMISSIONS}], [{"uri": "kept.*", "ordered": True}]
    listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth, "protocols": ["websocket", "mqtt"]}
    settings = {"listeners": [listener], "realms": [{"name": REALM, "roles": roles, "history": history}]}
    listener["mqtt"] = {"durable_sessions": True}
    settings["limits"] = {"kept_event_bytes_max": 65_536, "message_bytes_max": 75_000}
    with (
        NodeProcess(tmp_path_factory.mktemp("node"), "node", port, settings).serving() as node,
        device(port, "device/aa:b.c d/command", "kept/command"),
    ):
        sleeper = mqtt.connect(port, "sleeper", clean=False, session_expiry=600)
        sleeper.subscribe("asleep", options=1)
        sleeper.disconnect()
        yield node


@pytest.mark.parametrize(
    ("library", "serializer"),
    [("javascript", "json"), ("javascript", "cbor"), ("asyncio", "json"), ("asyncio", "cbor"), ("twisted", "json")],
)
def test_a_package_carries_metadata_and_commands(node: NodeProcess, library: str, serializer: str) -> None:
    """Each program prints the name of each check that it starts."""
    command = (
        ["node", HERE / "metadata.mjs"] if library == "javascript" else [sys.executable, HERE / "metadata.py", library]
    )
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    done = subprocess.run(
        [*command, node.url, serializer],
        env=environment,
        capture_output=True,
        text=True,
        timeout=2 * START_S,
        check=False,
    )
    assert not done.returncode and not done.stderr, done.stdout + done.stderr


@pytest.mark.parametrize("name", ["aa:bb:cc", "1.5", "50%", "%2E", "Living room", "a\u00a0b", "ü@~*", ""])
def test_a_level_is_spelled_as_the_router_spells_it(name: str) -> None:
    assert f"a.{mqtt_component(name)}.b" == Naming(dots_separate=False).uri_of(f"a/{name}/b")


@pytest.mark.parametrize("kind", [Event, Call])
def test_a_message_is_a_plain_dataclass_with_its_metadata(kind: type[Event | Call]) -> None:
    meta = {"_mqtt": {"correlation_data": b"\xff"}}
    message = kind("news", [1], {}, meta=meta)
    assert asdict(message)["meta"] == replace(message, args=[2]).meta == meta
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(message), type=kind).meta == meta
