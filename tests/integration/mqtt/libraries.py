"""Unmodified MQTT libraries behind one interface, and a cluster with every kind of listener for them."""

from __future__ import annotations

import json
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from queue import Queue
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from paho.mqtt import client as paho

from tests.helm.balancer import Balancer, Target
from tests.support.mqtt import accept_mqtt
from tests.support.nodes import ALL_RIGHTS, Cluster, NodeProcess, free_ports
from wampha.cli.configure.certs import Authority, write

JS = Path(__file__).parents[1] / "js"
USER, PASSWORD = "device", "a password, ünusual"
PATIENCE_S = 45.0
KEPT_S = 600
# name -> URL. Only the universal port admits anonymous clients.
WAYS = {
    "tcp": "mqtt://127.0.0.1:{only}",
    "tcp-universal": "mqtt://127.0.0.1:{universal}",
    "tls": "mqtts://localhost:{tls}",
    "ws-root": "ws://127.0.0.1:{only}/",
    "ws-compression": "ws://127.0.0.1:{universal}/mqtt",
    "ws-paths": "ws://127.0.0.1:{web}/devices",
    "wss": "wss://localhost:{tls}/mqtt",
}


class Site:
    """Three nodes. Each has a universal port, MQTT ports with and without TLS, and a web server for `www`."""

    def __init__(self, folder: Path) -> None:
        authority = Authority.new(30)
        write(folder, "ca", authority.key, authority.certificate)
        write(folder, "localhost", *authority.sign("localhost", [], 10))
        self.ca, self.www = str(folder / "ca.pem"), folder / "www"
        self.www.mkdir()
        self.cluster = Cluster(folder)
        self.ports = {node.name: self._listen(node) for node in self.cluster}

    def _listen(self, node: NodeProcess) -> dict[str, int]:
        accept_mqtt(node)
        login = {"ticket": {"principals": {USER: {"ticket": PASSWORD, "role": ALL_RIGHTS["name"]}}}}
        node.settings["listeners"][0]["auth"] |= login
        node.settings["listeners"][0]["compression"] = True
        paths = [{"path": "/devices", "type": "websocket"}, {"path": "/", "type": "static", "directory": str(self.www)}]
        kinds = {
            "only": {},
            "tls": {"tls": {"certificate": "localhost.pem", "key": "localhost.key"}},
            "web": {"protocols": ["websocket", "mqtt"], "paths": paths},
        }
        ports = dict(zip(kinds, free_ports(len(kinds)), strict=True))
        common = {"protocols": ["mqtt"], "mqtt": {"realm": "realm1"}, "auth": login}
        for kind, more in kinds.items():
            node.settings["listeners"].append({"endpoint": f"tcp:{ports[kind]}:interface=127.0.0.1", **common, **more})
        return {**ports, "universal": node.port}

    def url(self, node: str, way: str = "tcp") -> str:
        return WAYS[way].format_map(self.ports[node])

    @contextmanager
    def balancer(self, nodes: list[str]) -> Iterator[int]:
        """Yield a port that leads to these nodes in turn. The caller may change the list."""
        with Balancer(None, lambda: [Target(each, "127.0.0.1", self.ports[each]["only"]) for each in nodes]) as made:
            yield made.port


@contextmanager
def running_site(folder: Path) -> Iterator[Site]:
    site = Site(folder)
    try:
        site.cluster.start()
        yield site
        site.cluster.check_logs()
    finally:
        site.cluster.tear_down()


class Received(NamedTuple):
    topic: str
    payload: str
    qos: int = 0
    retain: bool = False


class Options(NamedTuple):
    url: str
    ca: str
    version: int  # 4 or 5
    client_id: str = ""
    is_kept: bool = False
    will: Received | None = None
    password: str = PASSWORD


class Device:
    """A client that reconnects by its library's own means. Its events are connected, refused, message and done."""

    def __init__(self) -> None:
        self.events: dict[str, Queue[Any]] = {kind: Queue() for kind in ("connected", "refused", "message", "done")}

    def next(self, kind: str) -> Any:
        return self.events[kind].get(timeout=PATIENCE_S)

    def message(self) -> Received:
        return Received(*self.next("message"))

    def finish(self, count: int = 1) -> None:
        """Wait until this number of requests has succeeded."""
        assert [self.next("done") for _ in range(count)] == [None] * count

    def subscribe(self, text: str, qos: int = 0) -> None:
        self.start("subscribe", filter=text, qos=qos)
        self.finish()

    def publish(self, *messages: Received) -> None:
        """Publish all messages without waiting in between, and then wait for their acknowledgements."""
        for each in messages:
            self.start("publish", **each._asdict())
        self.finish(len(messages))

    def start(self, command: str, **values: Any) -> None:
        raise NotImplementedError

    def end(self, *, clean: bool) -> None:
        """Close the connection, with or without DISCONNECT."""
        raise NotImplementedError


class PahoDevice(Device):
    def __init__(self, options: Options) -> None:
        super().__init__()
        url, is_5 = urlsplit(options.url), options.version == 5
        self._client = client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            options.client_id,
            clean_session=None if is_5 else not options.is_kept,
            protocol=options.version,
            transport="websockets" if url.path else "tcp",
        )
        client.username_pw_set(USER, options.password)
        client.reconnect_delay_set(1, 1)
        client.ws_set_options(url.path)
        if url.scheme in ("mqtts", "wss"):
            client.tls_set(options.ca)
        if options.will:
            client.will_set(*options.will)
        client.on_connect, client.on_message = self._on_connect, self._on_message
        client.on_subscribe = lambda _client, _data, _id, reasons, _properties: self._on_done(reasons[0])
        client.on_publish = lambda _client, _data, _id, reason, _properties: self._on_done(reason)
        more = {}
        if is_5 and options.is_kept:
            more = {"clean_start": False, "properties": paho.Properties(paho.PacketTypes.CONNECT)}
            more["properties"].SessionExpiryInterval = KEPT_S
        client.connect(url.hostname, url.port, **more)
        client.loop_start()

    def _on_connect(self, _client, _data, flags, reason, _properties):
        if reason.is_failure:
            self.events["refused"].put(reason.value)
        else:
            self.events["connected"].put(flags.session_present)

    def _on_message(self, _client, _data, message):
        self.events["message"].put((message.topic, message.payload.decode(), message.qos, message.retain))

    def _on_done(self, reason):
        self.events["done"].put(str(reason) if reason.is_failure else None)

    def start(self, command, **values):
        if command == "subscribe":
            self._client.subscribe(values["filter"], values["qos"])
        else:
            self._client.publish(**values)

    def end(self, *, clean):
        if not clean and (connection := self._client.socket()) is not None:
            with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as same:
                same.shutdown(socket.SHUT_RDWR)
        self._client.disconnect()
        self._client.loop_stop()
        self._client.on_connect = self._client.on_message = self._client.on_subscribe = self._client.on_publish = None


class JavaScript:
    """A Node.js process that runs any number of MQTT.js clients."""

    def __init__(self) -> None:
        self.devices: list[Device] = []
        self._sending = threading.Lock()
        command = ["node", JS / "mqtt_devices.js"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for number, kind, value in map(json.loads, self._process.stdout):
            self.devices[number].events[kind].put(value)

    def send(self, *command: Any) -> None:
        with self._sending:
            print(json.dumps(command), file=self._process.stdin, flush=True)

    def close(self) -> None:
        with self._process:
            self._process.stdin.close()
            self._reader.join(PATIENCE_S)


class JavaScriptDevice(Device):
    def __init__(self, process: JavaScript, options: Options) -> None:
        super().__init__()
        self._process, self._number = process, len(process.devices)
        process.devices.append(self)
        self.start(
            "connect",
            **{"url": options.url, "ca": options.ca, "protocolVersion": options.version, "clean": not options.is_kept},
            **{"username": USER, "password": options.password},
            **({"clientId": options.client_id} if options.client_id else {}),
            **({"will": options.will._asdict()} if options.will else {}),
            **({"properties": {"sessionExpiryInterval": KEPT_S}} if options.is_kept else {}),
        )

    def start(self, command, **values):
        self._process.send(self._number, command, values)

    def end(self, *, clean):
        self.start("close" if clean else "vanish")
        self.next("done")


class Devices(ExitStack):
    """Creates the clients of a test, and ends them afterwards."""

    def __init__(self, site: Site, javascript: JavaScript) -> None:
        super().__init__()
        self._site, self._javascript = site, javascript

    def start(self, library: str, url: str, version: int, **more: Any) -> Device:
        options = Options(url, self._site.ca, version, **more)
        device = PahoDevice(options) if library == "paho" else JavaScriptDevice(self._javascript, options)
        self.callback(device.end, clean=False)
        return device

    def connect(self, library: str, url: str, version: int, *, present: bool = False, **more: Any) -> Device:
        device = self.start(library, url, version, **more)
        assert device.next("connected") == present
        return device


def stored(node):
    """Return the retained topics under `t.`."""
    with node.session() as session:
        return session.call("wampha.retained.list", ["t.", {"match": "prefix"}])[0][0]
