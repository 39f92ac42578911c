"""Debian's builds of non-WAMP brokers, for the comparisons that apply to them."""

from __future__ import annotations

import json
import re
import shutil
import socket
import subprocess
from typing import Any, Final

from bench.rig.errors import BenchError
from bench.rig.process import Peer
from tests.support import mqtt
from tests.support.ports import free_ports

HELLO_S: Final = 2.0
MQTT_CONNECT: Final = mqtt.connect_packet("x", 4)
MQTT_CONNACK: Final = mqtt.packet(mqtt.CONNACK, bytes(2))


def speaks_nats(port: int) -> bool:
    """Return True if a NATS server answers on this loopback port."""
    return answers(port, b"", b"INFO ")


def speaks_mqtt(port: int) -> bool:
    """Return True if an MQTT broker accepts a client on this loopback port."""
    return answers(port, MQTT_CONNECT, MQTT_CONNACK)


def answers(port: int, question: bytes, answer: bytes) -> bool:
    """Return True if the answer of the server on this loopback port starts as expected."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=HELLO_S) as connection:
            connection.sendall(question)
            return connection.recv(len(answer)) == answer
    except OSError:
        return False


def program(name: str) -> str | None:
    """Return a program's path. Debian installs servers in /usr/sbin, which may not be on PATH."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin")


def require(name: str) -> str:
    """Return the path of a server that Debian has under the same name. Raises BenchError if it is missing."""
    if found := program(name):
        return found
    raise BenchError(f"{name} is not installed. On Debian, run: apt-get install {name}")


def version(name: str, option: str) -> str:
    """Return the version number that a server prints for this option."""
    done = subprocess.run([require(name), option], capture_output=True, text=True, check=False)
    return next(iter(re.findall(r"\d+(?:\.\d+)+", done.stdout + done.stderr)), "of an unknown version")


class Nats:
    """nats-server, with default settings except for those given."""

    name = "nats-server"

    def __init__(self, interface: str = "127.0.0.1") -> None:
        self._interface: Final = interface  # for clients

    def version(self) -> str:
        return f"NATS {version(self.name, '--version')}"

    def node(self, **settings: Any) -> Peer:
        """Configure one server."""
        return self._configured(Peer(self.name, speaks_nats), settings)

    def jetstream(self, size: int, *, mqtt: bool = False, **further: Any) -> list[Peer]:
        """Configure a cluster with JetStream. With `mqtt`, each server's `port` is that of its MQTT listener."""
        peers, links = [Peer(self.name, speaks_mqtt if mqtt else speaks_nats) for _ in range(size)], free_ports(size)
        routes = [f"nats://127.0.0.1:{port}" for port in links]
        for peer, link in zip(peers, links, strict=True):
            settings: dict[str, Any] = {"server_name": f"nats{link}", "jetstream": {"store_dir": str(peer.directory)}}
            if size > 1:
                settings["cluster"] = {"name": "bench", "listen": f"127.0.0.1:{link}", "routes": routes}
            if mqtt:
                settings["listen"] = f"127.0.0.1:{free_ports(1)[0]}"
                settings["mqtt"] = {"listen": f"127.0.0.1:{peer.port}", "stream_replicas": size}
            self._configured(peer, settings | further)
        return peers

    def _configured(self, peer: Peer, settings: dict[str, Any]) -> Peer:
        (peer.directory / "nats.conf").write_text(
            json.dumps({"listen": f"{self._interface}:{peer.port}", **settings}, indent=2)
        )
        peer.command = [require(self.name), "-c", "nats.conf"]
        return peer


class Mosquitto:
    """A standalone mosquitto that accepts anonymous clients."""

    name = "mosquitto"

    def version(self) -> str:
        return f"Mosquitto {version(self.name, '-h')}"

    def node(self, *lines: str) -> Peer:
        """Configure one broker on loopback, with these further lines. It runs in its directory."""
        peer = Peer(self.name, speaks_mqtt)
        lines = (f"listener {peer.port} 127.0.0.1", "allow_anonymous true", *lines, "")
        (peer.directory / "mosquitto.conf").write_text("\n".join(lines))
        peer.command = [require(self.name), "-c", "mosquitto.conf"]
        return peer


REFERENCES: Final = (Nats(), Mosquitto())
