"""Subscribers of a busy topic that never read."""

from __future__ import annotations

import contextlib
import socket
import time
from typing import Any, Final

from tests.chaos.mass import deaf
from tests.chaos.nodes import HostNode
from tests.chaos.probes import Listener, Loop
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching, sleep_until
from tests.support.nodes import NodeProcess
from tests.support.wampclient import EVENT, PUBLISH, SUBSCRIBE
from wampha.routing.rules.slow_policy import EVENT_RESERVE_QUEUES

MIB: Final = 1 << 20
HOT: Final = "test.hot"
BOUND_MIB: Final = 64
POLICIES: Final = {  # -> the counter of its effect
    "disconnect": "clients_cut_slow",
    "drop_newest": "events_dropped_newest",
    "drop_oldest": "events_dropped_oldest",
}
_LIMITS: Final = {
    "message_bytes_max": MIB,
    "client_queue_bytes_max": MIB,
    "clients_queue_bytes_max": BOUND_MIB * MIB,
    "ping_timeout_s": 600.0,  # otherwise they are disconnected as unresponsive after 30 s
}
_READERS: Final = 10
_RATE: Final = 200  # events per second
_WARM_UP: Final = 10  # events


def configure(node: NodeProcess, policy: str, **limits: Any) -> None:
    """Set the policy and limits. Add a Unix socket, where the kernel buffers 0.2 MB instead of TCP's 4 MB."""
    listeners = node.settings["listeners"]
    listeners.append({**listeners[0], "endpoint": f"unix:{node.log_path.with_name('clients')}"})
    node.settings["realms"][0]["slow_clients"] = policy
    node.settings["limits"] = _LIMITS | limits


def slow_client(node: NodeProcess, *topics: str) -> socket.socket:
    """Open a session on the Unix socket that subscribes to topics, and never reads again."""
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(str(node.log_path.with_name("clients")))
    return deaf(connection, *topics)


class SlowClients(Feature):
    """Time slices with and without slow clients alternate, so that both see the same load of the machine."""

    def __init__(self, policy: str, count: int, slices: int, slice_s: float) -> None:
        self._policy, self._count, self._slices, self._slice_s = policy, count, slices, slice_s

    def prepare(self, cluster: FeatureCluster) -> None:
        bytes_max = MIB // (1 + EVENT_RESERVE_QUEUES) if self._policy == "disconnect" else MIB  # each queue holds 1 MiB
        configure(cluster["a"], self._policy, client_queue_bytes_max=bytes_max, message_bytes_max=bytes_max)

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        node, sizes, without_s, with_s = trial.node, list[int](), list[float](), list[float]()
        _latencies(node, 1.0)  # warms the node up
        with Loop(lambda: sizes.append(node.resident_bytes()), 0.5):
            for _ in range(self._slices):
                without_s += _latencies(node, self._slice_s)
                with contextlib.ExitStack() as stack:
                    for _ in range(self._count):
                        stack.enter_context(slow_client(node, HOT))
                    with_s += _latencies(node, self._slice_s)
        trial.most("memory", (max(sizes) - sizes[0]) / MIB, "MiB more")
        trial.times("latency of the others without slow clients", *without_s)
        trial.times("latency of the others with them", *with_s)
        trial.most("p99 of the others, to that without slow clients", _p99(with_s) / _p99(without_s))
        assert node.status()["counters"].get(POLICIES[self._policy]), "the node has not applied the policy"


def _latencies(node: HostNode, seconds: float) -> list[float]:
    """Publish at a steady rate, and return the latencies of subscribers that read."""
    with contextlib.ExitStack() as stack, node.session("rawsocket", "msgpack") as publisher:
        readers = [stack.enter_context(Listener(node, serializer="msgpack")) for _ in range(_READERS)]
        for reader in readers:
            reader.ask(SUBSCRIBE, {}, HOT)
        began = time.monotonic()
        for number in range(round(seconds * _RATE)):
            sleep_until(began + number / _RATE)
            publisher.start(PUBLISH, {}, HOT, [sent := time.monotonic(), "x" * 4000])
        for reader in readers:
            reader.wait_for(lambda message: message[0] == EVENT and message[4][0] == sent)
    return [at - event[4][0] for reader in readers for at, event in reader.received(EVENT)[_WARM_UP:]]


def _p99(seconds: list[float]) -> float:
    return sorted(seconds)[len(seconds) * 99 // 100]
