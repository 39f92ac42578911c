"""Kill or stop the node of many MQTT devices, which all reconnect at once to the other two nodes.

    python -m tests.chaos.mqtt_fleet --devices 10000            # all five trials
    python -m tests.chaos.mqtt_fleet --devices 10000 kept-stop

Each device has a retained will and two subscriptions, and publishes a retained "online" when it has connected. In the
trial `asleep-stop`, the devices are offline while their node stops, and two messages wait for each.

The exit status is 1 if a device's last retained message is not "online", for a watcher or on any node; if its will does
not come exactly once; if a stop loses a kept session or a queued message; or if a node loses its lease. The killed node
is a follower, because an election may cost a lease anyway.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from tests.support.mqtt import PUBACK, SUBACK, Message, Reply
from tests.support.mqtt_cluster import Connection, kill, mqtt_cluster, stop, until, wait_until_ready
from tests.support.nodes import Cluster, NodeProcess

TRIALS: Final = ("clean-kill", "clean-stop", "kept-kill", "kept-stop", "asleep-stop")
_AT_ONCE: Final = 500  # devices that connect at once before the trial


class Device:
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

    async def connect(self, ports: Sequence[int]) -> float:
        """Connect until "online" is acknowledged, and return the time of that."""
        for attempt in range(100):
            if not (failure := await self._attempt(ports[attempt % len(ports)])):
                return time.monotonic()
            self.failures.append(failure)
            self.connection.abort()
            await asyncio.sleep(0.5)
        raise TimeoutError(self.failures)

    async def _attempt(self, port: int) -> str:
        answer: asyncio.Future[str] = asyncio.get_running_loop().create_future()

        def on_packet(packet: Message | Reply) -> None:
            if isinstance(packet, Message):
                self.got.append(packet.payload)
                connection.acknowledge(PUBACK, packet.id)
            elif not answer.done() and (packet.kind == PUBACK or max(packet.reasons) >= 0x80):
                answer.set_result(f"packet {packet.kind}: {packet.reasons}" if max(packet.reasons) >= 0x80 else "")

        connection = self.connection = Connection(self._version, on_packet)
        connack = await connection.open(port, self.name, **self._options)
        if connack is None or connack.reason:
            return f"no CONNACK: {connection.closed.result()}" if connack is None else f"CONNACK {connack.reason:#x}"
        self.present = connack.present
        if not connack.present:
            connection.subscribe(1, f"{self.name}/set", f"{self._fleet}/all/set")
        connection.publish(Message(f"{self.name}/status", b"online", 1, True, id=1))
        await asyncio.wait([answer, connection.closed], return_when=asyncio.FIRST_COMPLETED)
        return answer.result() if answer.done() else "closed"

    async def fail_over(self, ports: Sequence[int]) -> float:
        await self.connection.closed
        return await self.connect(ports)


class Watcher:
    """A subscriber to all devices' states, which can also publish."""

    def __init__(self) -> None:
        self.states: Final[dict[str, list[bytes]]] = defaultdict(list)  # by topic
        self.replies: Final[Counter[int]] = Counter()  # by kind
        self.connection: Final = Connection(4, self._on_packet)

    async def start(self, node: NodeProcess, fleet: str, devices: int) -> Watcher:
        await self.connection.open(node.port, "")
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


async def _put_to_sleep(devices: Sequence[Device], watcher: Watcher, fleet: str) -> None:
    for each in devices:
        each.connection.abort()
    assert await until(lambda: watcher.count(b"online", b"offline") == len(devices))
    for number, name in enumerate([*(each.name for each in devices), f"{fleet}/all"], 1):
        watcher.connection.publish(Message(f"{name}/set", name.encode(), 1, id=number))
    assert await until(lambda: watcher.replies[PUBACK] > len(devices))


def _leases_lost(nodes: Sequence[NodeProcess]) -> int:
    return sum(node.status()["counters"].get("leases_lost", 0) for node in nodes)


def _cpu_s(nodes: Sequence[NodeProcess]) -> float:
    return sum(int(Path(f"/proc/{node.pid}/schedstat").read_text().split()[0]) for node in nodes) / 1e9


def _timed_end(node: NodeProcess, how: str) -> float:
    started_at = time.monotonic()
    (kill if how == "kill" else stop)(node)
    return time.monotonic() - started_at


async def run_trial(cluster: Cluster, trial: str, count: int) -> dict[str, Any]:
    """Run one trial, which ends a node, and return its figures."""
    kind, how = trial.split("-")
    victim = next(node for node in cluster if node is not cluster.leader())
    survivors = [node for node in cluster if node is not victim]
    ports, devices = [node.port for node in survivors], [Device(trial, n, clean=kind == "clean") for n in range(count)]
    for first in range(0, count, _AT_ONCE):
        await asyncio.gather(*(each.connect([victim.port]) for each in devices[first : first + _AT_ONCE]))
    watcher = await Watcher().start(survivors[0], trial, count)
    if kind == "asleep":
        await _put_to_sleep(devices, watcher, trial)
    lost_before, cpu_before_s, started_at = _leases_lost(survivors), _cpu_s(survivors), time.monotonic()
    ending = asyncio.create_task(asyncio.to_thread(_timed_end, victim, how))
    if kind == "asleep":
        await ending
    ends = sorted(
        await asyncio.gather(*(each.fail_over(ports[:: 1 - n // 2 % 2 * 2]) for n, each in enumerate(devices)))
    )
    cpu_s, exit_s = _cpu_s(survivors) - cpu_before_s, await ending
    await until(lambda: watcher.count(b"online", b"offline", b"online") == count, 5.0)
    readers = [await Watcher().start(node, trial, count) for node in survivors]
    wrong = {
        "seen_by_watcher": count - watcher.count(b"online", b"offline", b"online"),
        "retained": sum(count - each.count(b"online") for each in readers),
        "session_present": sum(each.present != (kind != "clean" and how == "stop") for each in devices),
        "queued": sum(
            each.got != [each.name.encode(), f"{trial}/all".encode()] for each in devices if kind == "asleep"
        ),
        "leases_lost": _leases_lost(survivors) - lost_before,
    }
    for each in (watcher, *readers, *devices):
        each.connection.abort()
    return {
        "trial": trial,
        "devices": count,
        "node_ended_s": round(exit_s, 1),
        "half_back_s": round(ends[count // 2] - started_at, 1),
        "all_back_s": round(ends[-1] - started_at, 1),
        "cpu_of_both_nodes_s": round(cpu_s, 1),
        "longest_iteration_s": max(node.status()["turns"]["longest_s"] for node in survivors),
        "failed_attempts": Counter(failure for each in devices for failure in each.failures),
        "wrong": {name: number for name, number in wrong.items() if number},
    }


def _run(folder: Path, trial: str, devices: int, **cluster_settings: Any) -> dict[str, Any]:
    with mqtt_cluster(folder, **cluster_settings) as cluster:
        for node in cluster:
            node.settings["limits"] = {"retained_topics_max": 2 * devices}
        wait_until_ready(*cluster.start())
        return asyncio.run(run_trial(cluster, trial, devices))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--devices", type=int, default=10_000)
    parser.add_argument("--election-timeout-s", type=float, default=0.5, help="raise it on a busy machine")
    parser.add_argument("--logs", metavar="DIRECTORY", help="keep the logs there")
    parser.add_argument("trials", nargs="*", default=TRIALS, metavar="TRIAL", help=", ".join(TRIALS))
    given = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    failed = False
    for trial in given.trials:
        with tempfile.TemporaryDirectory() as name:
            folder = tempfile.mkdtemp(prefix=trial, dir=given.logs or name)
            result = _run(Path(folder), trial, given.devices, election_timeout_s=given.election_timeout_s)
        print(json.dumps(result), flush=True)
        failed |= bool(result["wrong"])
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
