"""The node of many MQTT devices ends, and they all reconnect at once to the other two nodes."""

from __future__ import annotations

import asyncio
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any, Final

from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support.mqtt import PUBACK, SUBACK, Message, Reply
from tests.support.mqtt_cluster import Connection, accept_many, cpu_s, until
from tests.support.nodes import NodeProcess

_AT_ONCE: Final = 500  # devices that connect at once before the trial


def _mqtt_section(node: HostNode) -> dict[str, Any]:
    return node.settings["listeners"][0].setdefault("mqtt", {})


class Device:
    """It has a retained will and two subscriptions, and publishes a retained "online" when it has connected."""

    def __init__(self, fleet: str, number: int, *, clean: bool) -> None:
        self.name: Final = f"{fleet}/{number}"
        self._fleet: Final = fleet
        self.failures: Final[list[str]] = []  # of attempts to connect
        self.got: Final[list[bytes]] = []
        self.present = False
        self.connection: Connection
        self._version: Final = 4 + number % 2
        self._options: Final[dict[str, Any]] = {
            "clean": clean,
            "session_expiry": 0 if clean else 3600,
            "will": Message(f"{self.name}/status", b"offline", retain=True),
        }

    async def connect(self, nodes: Sequence[NodeProcess]) -> float:
        """Connect until "online" is acknowledged, and return the time of that."""
        for attempt in range(100):
            if not (failure := await self._attempt(nodes[attempt % len(nodes)])):
                return time.monotonic()
            self.failures.append(failure)
            self.connection.abort()
            await asyncio.sleep(0.5)
        raise TimeoutError(self.failures)

    async def _attempt(self, node: NodeProcess) -> str:
        answer: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        def on_packet(packet: Message | Reply) -> None:
            if isinstance(packet, Message):
                self.got.append(packet.payload)
                connection.acknowledge(PUBACK, packet.id)
            elif not answer.done() and (packet.kind == PUBACK or max(packet.reasons) >= 0x80):
                answer.set_result(f"packet {packet.kind}: {packet.reasons}" if max(packet.reasons) >= 0x80 else "")

        connection = self.connection = Connection(self._version, on_packet)
        connack = await connection.open(node, self.name, **self._options)
        if connack is None or connack.reason:
            return f"no CONNACK: {connection.closed.result()}" if connack is None else f"CONNACK {connack.reason:#x}"
        self.present = connack.present
        if not connack.present:
            connection.subscribe(1, f"{self.name}/set", f"{self._fleet}/all/set")
        connection.publish(Message(f"{self.name}/status", b"online", 1, True, id=1))
        await asyncio.wait([answer, connection.closed], return_when=asyncio.FIRST_COMPLETED)
        return answer.result() if answer.done() else "closed"

    async def fail_over(self, nodes: Sequence[NodeProcess]) -> float:
        await self.connection.closed
        return await self.connect(nodes)


class Watcher:
    """A subscriber to all devices' states, which can also publish."""

    def __init__(self) -> None:
        self.states: Final[dict[str, list[bytes]]] = defaultdict(list)  # by topic
        self.replies: Final[Counter[int]] = Counter()  # by kind
        self.connection: Final = Connection(4, self._on_packet)

    async def start(self, node: NodeProcess, fleet: str, devices: int) -> Watcher:
        await self.connection.open(node, "")
        self.connection.subscribe(0, f"{fleet}/+/status")
        await until(lambda: self.replies[SUBACK] and len(self.states) >= devices)
        return self

    def _on_packet(self, packet: Message | Reply) -> None:
        if isinstance(packet, Message):
            self.states[packet.topic].append(packet.payload)
        else:
            self.replies[packet.kind] += 1

    def count(self, *states: bytes) -> int:
        return sum(each == list(states) for each in self.states.values())


class Fleet:
    """The devices of one trial, whose name starts with `clean`, `kept` or `asleep`, and ends with `kill` or `stop`.

    Devices that are `asleep` are offline while their node ends, and two messages wait for each.
    """

    def __init__(self, name: str, count: int, node: NodeProcess, survivors: Sequence[NodeProcess]) -> None:
        self.devices: Final = [Device(name, number, clean=name.startswith("clean")) for number in range(count)]
        self.back_at: list[float] = []  # when each device was online again
        self._name, self._node, self._survivors = name, node, survivors

    async def connect(self) -> None:
        name, devices = self._name, self.devices
        for first in range(0, len(devices), _AT_ONCE):
            await asyncio.gather(*(each.connect([self._node]) for each in devices[first : first + _AT_ONCE]))
        self._watcher = watcher = await Watcher().start(self._survivors[0], name, len(devices))
        if name.startswith("asleep"):
            for each in devices:
                each.connection.abort()
            assert await until(lambda: watcher.count(b"online", b"offline") == len(devices))
            for number, topic in enumerate([*(each.name for each in devices), f"{name}/all"], 1):
                watcher.connection.publish(Message(f"{topic}/set", topic.encode(), 1, id=number))
            assert await until(lambda: watcher.replies[PUBACK] > len(devices))

    async def fail_over(self) -> list[str]:
        """Reconnect the devices of a node that is ending, and return the broken promises."""
        name, devices, watcher, count = self._name, self.devices, self._watcher, len(self.devices)
        if is_asleep := name.startswith("asleep"):
            await asyncio.to_thread(self._node.exit_status)
        orders = (self._survivors, self._survivors[::-1])
        self.back_at = await asyncio.gather(*(each.fail_over(orders[n // 2 % 2]) for n, each in enumerate(devices)))
        await until(lambda: watcher.count(b"online", b"offline", b"online") == count, 5.0)
        readers = [await Watcher().start(node, name, count) for node in self._survivors]
        survives = name.endswith("stop") or _mqtt_section(self._node)["durable_sessions"]
        is_kept = survives and not name.startswith("clean")
        for_all = f"{name}/all".encode()
        wrong = {
            "states that a watcher saw": count - watcher.count(b"online", b"offline", b"online"),
            "retained states": sum(count - each.count(b"online") for each in readers),
            "session present": sum(each.present != is_kept for each in devices),
            "queued messages": sum(each.got != [each.name.encode(), for_all] for each in devices if is_asleep),
        }
        for each in (watcher, *readers, *devices):
            each.connection.abort()
        return [f"wrong for {number} devices: {what}" for what, number in wrong.items() if number]


class FailingOver(Feature):
    """A `Fleet` with the name of the step's case. No other node may lose its lease."""

    def __init__(self, devices: int, *, is_durable: bool = True) -> None:
        self._devices: Final = devices
        self._is_durable: Final = is_durable

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            accept_many(node, retained_topics_max=2 * self._devices)
            _mqtt_section(node)["durable_sessions"] = self._is_durable

    def watch(self, trial: Trial) -> Watching:
        fleet, survivors = Fleet(trial.case, self._devices, trial.node, trial.survivors), trial.survivors
        with asyncio.Runner() as runner:
            with trial.cluster.clients.inside():
                runner.run(fleet.connect())
            leases, before_s = _leases_lost(survivors), cpu_s(*survivors)
            yield Phase.BROKEN
            with trial.cluster.clients.inside():
                trial.broken(*runner.run(fleet.fail_over()))
        trial.most("CPU time of the other nodes", cpu_s(*survivors) - before_s, "s")
        trial.times("a device is back", *(at - trial.began for at in fleet.back_at))
        trial.most("longest iteration", max(node.status()["turns"]["longest_s"] for node in survivors), "s")
        for failure, count in Counter(failure for each in fleet.devices for failure in each.failures).items():
            trial.total(f"failed attempts, {failure}", count)
        if _leases_lost(survivors) > leases:
            trial.broken("a node lost its lease")


def _leases_lost(nodes: Sequence[NodeProcess]) -> int:
    return sum(node.status()["counters"].get("leases_lost", 0) for node in nodes)
