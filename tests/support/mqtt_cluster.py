"""Three nodes with MQTT on loopback, and an MQTT connection for asyncio, of which one thread can have thousands."""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import signal
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.chaos.proxy import Proxy
from tests.support import mqtt
from tests.support.commands import commands
from tests.support.mqtt import CONNACK, Message, Reply
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports

PATIENCE_S: Final = 60.0


@contextlib.contextmanager
def mqtt_cluster(folder: Path, *, proxy: Proxy | None = None, workers: int = 1, **section: Any) -> Iterator[Cluster]:
    """Yield nodes that are not started, and check their logs. `section` has further keys of `cluster`.

    With `proxy`, the links have the lines ("b", "a"), ("c", "a") and ("c", "b").
    """
    cluster = Cluster(folder)
    cluster.peer_ports.update(zip(cluster.voters, free_ports(3 * workers)[::workers], strict=True))  # one per worker
    for node in cluster:
        mqtt.accept_mqtt(node)
        (run_dir := folder / f"{node.name}.run").mkdir()
        node.settings["node"] |= {"workers": workers, "run_dir": str(run_dir)}
        node.settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS]}]
        node.settings["cluster"] = cluster.cluster_settings(node.name) | section
        for voter in node.settings["cluster"]["voters"] if proxy else ():
            if proxy and voter["name"] < node.name:  # the node with the larger name dials
                line = proxy.add((node.name, voter["name"]), None, ("127.0.0.1", cluster.peer_ports[voter["name"]]))
                voter["address"] = f"127.0.0.1:{line.port}"
    try:
        yield cluster
        cluster.check_logs()
    finally:
        for node in cluster:
            kill(node)


def accept_many(node: NodeProcess, **limits: int) -> None:
    """Add MQTT to a node before its start, and raise the limit of open files for this process and its children."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    mqtt.accept_mqtt(node)
    node.settings["limits"] = limits


def cpu_s(*nodes: NodeProcess) -> float:
    return sum(int(Path(f"/proc/{node.pid}/schedstat").read_text().split()[0]) for node in nodes) / 1e9


def kill(node: NodeProcess) -> None:
    """Kill a node and its workers."""
    if node.running():
        for pid in (node.pid, *map(int, Path(f"/proc/{node.pid}/task/{node.pid}/children").read_text().split())):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        node.kill()


def wait_until_ready(*nodes: NodeProcess) -> None:
    """Wait until the nodes serve and vote, so that another one may fail."""
    for node in nodes:
        node.wait_until_serving()
        eventually(partial(_is_ready, node), START_S, "a ready node", node.log)


def _is_ready(node: NodeProcess) -> bool:
    status = node.status()  # of any worker, and only the first one votes
    return bool(status["name"] == node.name and status["ready"])


def stop(node: NodeProcess) -> None:
    """Send SIGTERM, and wait for the exit, which may take a whole drain."""
    node.ask_to_end()
    assert node.exit_status() in (0, -signal.SIGTERM), node.log()


def gauge(name: str, *nodes: NodeProcess) -> int:
    """Return the sum of an MQTT gauge."""
    return sum(node.status()["gauges"][f"mqtt_{name}"] for node in nodes)


def drain(node: NodeProcess) -> None:
    """Drain a node with `wampha drain`, and admit clients again."""
    socket = ("--socket", f"{node.settings['node']['run_dir']}/admin.sock")
    with tempfile.TemporaryDirectory() as folder, commands(Path(folder)) as wampha:
        done = wampha("drain", "--keep-running", "--wait", *socket)
        assert not done.code, done.err
        assert not gauge("offline_sessions", node), "the command waits for the kept sessions too"
        done = wampha("take-back", *socket)
        assert not done.code, done.err


def address_of(node: NodeProcess) -> tuple[str, int]:
    return node.host.address if isinstance(node, HostNode) else "127.0.0.1", node.port


class Connection(asyncio.Protocol):
    """A connection that passes each packet, CONNACK too, to `on_packet`."""

    def __init__(self, version: int, on_packet: Callable[[Message | Reply], None]) -> None:
        self.version: Final = version
        self.on_packet = on_packet
        self.connack: Final[asyncio.Future[Reply | None]] = asyncio.get_running_loop().create_future()
        self.closed: Final[asyncio.Future[str]] = asyncio.get_running_loop().create_future()
        self.transport: asyncio.Transport
        self._unread = bytearray()

    async def open(self, node: NodeProcess, client_id: str, **options: Any) -> Reply | None:
        """Connect, and return CONNACK, or None if there is none. `options` are those of `connect_packet`."""
        try:
            await asyncio.get_running_loop().create_connection(lambda: self, *address_of(node))
        except OSError as error:
            self.connection_lost(error)
        self.send(mqtt.connect_packet(client_id, self.version, **options))
        async with asyncio.timeout(PATIENCE_S):  # Python 3.11's `wait_for` drops a cancellation that meets the result
            return await self.connack

    def send(self, data: bytes) -> None:
        if not (self.closed.done() or self.transport.is_closing()):
            self.transport.write(data)

    def publish(self, message: Message) -> None:
        self.send(mqtt.publish_packet(self.version, message))

    def acknowledge(self, kind: int, packet_id: int) -> None:
        self.send(mqtt.packet(kind, packet_id.to_bytes(2), 2 * (kind == mqtt.PUBREL)))

    def subscribe(self, qos: int, *filters: str) -> None:
        body = mqtt.properties(self.version) + b"".join(mqtt.field(each) + bytes((qos,)) for each in filters)
        self.send(mqtt.packet(mqtt.SUBSCRIBE, b"\xff\xff" + body, 2))

    def abort(self) -> None:
        self.on_packet = lambda _: None
        if hasattr(self, "transport"):
            self.transport.abort()

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        unread = self._unread
        unread += data
        while last := next((at for at in range(1, min(5, len(unread))) if unread[at] < 128), 0):
            end = last + 1 + sum((unread[at] & 127) << 7 * (at - 1) for at in range(1, last + 1))
            if len(unread) < end:
                return
            found = mqtt.parse(self.version, unread[0], bytes(unread[last + 1 : end]))
            del unread[:end]
            if isinstance(found, Reply) and found.kind == CONNACK and not self.connack.done():
                self.connack.set_result(found)
            self.on_packet(found)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.connack.done():
            self.connack.set_result(None)
        self.closed.set_result(type(exc).__name__ if exc else "closed")


async def until(is_met: Callable[[], object], timeout_s: float = PATIENCE_S) -> bool:
    """Wait until `is_met` returns a true value. Return False if the time is up first."""
    deadline = asyncio.get_running_loop().time() + timeout_s
    while not is_met():
        if asyncio.get_running_loop().time() > deadline:
            return False
        await asyncio.sleep(0.05)
    return True
