"""Start the broker under test. All kinds have the same user and permissions."""

from __future__ import annotations

import getpass
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.mqtt import accept_mqtt
from tests.support.nodes import START_S, Cluster, NodeProcess, client_settings, eventually, free_ports

KIND: Final = os.environ.get("MQTT_BROKER", "node")
IS_DURABLE: Final = KIND == "mosquitto" or os.environ.get("MQTT_SESSIONS") != "memory"
LOGIN: Final = {"username": "joe", "password": "secret"}  # may use `allowed/#`, but not `forbidden/#`

# For other topics, this role asks an authorizer that never runs.
_ROLE: Final = {
    "name": "limited",
    "permissions": [
        {"uri": "allowed.*", "allow": {"publish": True, "subscribe": True}},
        {"uri": "forbidden.*", "allow": {}},
    ],
    "authorizer": "absent.authorizer",
}
_MOSQUITTO: Final = """
user {user}
allow_anonymous true
password_file {folder}/passwords
acl_file {folder}/permissions
set_tcp_nodelay true
max_packet_size 2000000
listener {port} 127.0.0.1
listener {websocket_port} 127.0.0.1
protocol websockets
socket_domain ipv4
"""


class Ports(NamedTuple):
    tcp: list[int]  # one for each node
    websocket: list[int]


def _configure(node: NodeProcess) -> None:
    accept_mqtt(node)
    realm, listener = node.settings["realms"][0], node.settings["listeners"][0]
    if not IS_DURABLE:
        listener.setdefault("mqtt", {})["durable_sessions"] = False
    realm["roles"] = [*realm["roles"], _ROLE]
    listener["auth"]["ticket"] = {"principals": {LOGIN["username"]: {"ticket": LOGIN["password"], "role": "limited"}}}


@contextmanager
def _node(folder: Path) -> Iterator[Ports]:
    (port,) = free_ports(1)
    node = NodeProcess(folder, "single", port, client_settings(port))
    _configure(node)
    with node.serving():
        yield Ports([port], [port])


@contextmanager
def _cluster(folder: Path) -> Iterator[Ports]:
    cluster = Cluster(folder)
    for node in cluster:
        _configure(node)
    try:
        ports = [node.port for node in cluster.start()]
        yield Ports(ports, ports)
        cluster.check_logs()
    finally:
        cluster.tear_down()


@contextmanager
def _mosquitto(folder: Path) -> Iterator[Ports]:
    port, websocket_port = free_ports(2)
    subprocess.run(["mosquitto_passwd", "-b", "-c", folder / "passwords", *LOGIN.values()], check=True)
    (folder / "permissions").write_text("topic #\ntopic $test/#\nuser joe\ntopic allowed/#\n")
    config = folder / "mosquitto.conf"
    config.write_text(
        _MOSQUITTO.format(user=getpass.getuser(), folder=folder, port=port, websocket_port=websocket_port)
    )
    path = folder / "log"
    with path.open("wb") as log, subprocess.Popen(["/usr/sbin/mosquitto", "-c", config], stderr=log) as run:
        try:
            eventually(lambda: " running" in path.read_text(), START_S, "Mosquitto", path.read_text)
            yield Ports([port], [websocket_port])
        finally:
            run.kill()


BROKERS: Final = {"node": _node, "cluster": _cluster, "mosquitto": _mosquitto}
