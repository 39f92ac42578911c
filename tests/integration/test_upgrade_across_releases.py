"""Three nodes upgrade from the last release under load, and roll back. No publication fails, and none is lost.

The nodes also store events of 1.5 MB, and no link between the two releases is readable.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path
from typing import Final

from tests.chaos.proxy import End, Line, Proxy, Send
from tests.integration.mqtt.durable_clusters import KEPT, agree, received, sleeper
from tests.integration.rolling_restart import use_code
from tests.support.mqtt import connect
from tests.support.mqtt_cluster import kill, mqtt_cluster, stop, wait_until_ready
from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.releases import LAST, reported_version, unpacked
from tests.support.wampclient import EVENT
from wampha import __version__
from wampha.limits import EVENT_EXTRAS_BYTES, STANDALONE_EVENT_BYTES

STORES: Final = {
    "history": [{"uri": "news", "ordered": True, "limit": 100_000}, {"uri": "reports.*"}],
    "queues": [
        {"name": "work", "uri": "jobs", "call": "work"},
        {"name": "print", "uri": "reports.*", "call": "print"},
    ],
}
REPORT_BYTES: Final = 1_500_000
TOPIC: Final = "private.topic"
ARGUMENT: Final = "a private argument"
PAUSE_S: Final = 0.05  # between two numbers
LONG_S: Final = 8.0  # for one number: longer than an election, and shorter than a wait for missing disks


class Load:
    """Publishes each number as an ordered event, a job, a retained event and an MQTT message, at the nodes in turn."""

    def __init__(self, cluster: Cluster) -> None:
        self.count = 0  # of the acknowledged numbers
        self.reports: Final[list[str]] = []  # the acknowledged large events
        self._nodes: Final = list(cluster)
        self._lock: Final = threading.Lock()  # held while a number is under way
        self._stopping: Final = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        self._stopping.clear()
        with ThreadPoolExecutor(1) as pool:
            self._task = pool.submit(self._run)
            try:
                yield
            finally:
                self._stopping.set()
            self._task.result()

    @contextmanager
    def without(self, node: NodeProcess) -> Iterator[None]:
        with self._lock:
            self._nodes.remove(node)
        yield
        with self._lock:
            self._nodes.append(node)

    def pass_each_node(self) -> None:
        wanted = self.count + len(self._nodes) + 1
        eventually(lambda: self.count >= wanted or self._task.done(), START_S, "further publications")
        if self._task.done():
            self._task.result()

    def publish_report(self, node: NodeProcess) -> None:
        """Publish a large event for a history, a job queue, a retained topic and an offline device."""
        number = len(self.reports)
        report = str(number) * REPORT_BYTES
        with node.session() as session:
            session.publish(f"reports.{number}", [report], retain=True)
        self.reports.append(report)

    def _run(self) -> None:
        while not self._stopping.wait(PAUSE_S):
            with self._lock:
                self._publish(self._nodes[self.count % len(self._nodes)], self.count)
                self.count += 1

    def _publish(self, node: NodeProcess, number: int) -> None:
        began = time.monotonic()
        with node.session() as session, connect(node.port) as device:
            session.publish("news", [number])
            session.publish("jobs", [number])
            session.publish(f"state.{number}", [number], retain=True)
            assert device.publish("cmd", str(number), qos=1) == 0
        assert time.monotonic() - began < LONG_S, f"{node.name} has delayed the number {number}"


class Tap(Line):
    """A line between two nodes that can record what they send."""

    recorded: bytearray | None = None

    async def forward(self, source: End, send: Send) -> None:
        async def record_and_send(data: bytes) -> None:
            if (recorded := self.recorded) is not None:
                recorded.extend(data)
            await send(data)

        await super().forward(source, record_and_send)


def tap_links(cluster: Cluster, proxy: Proxy) -> list[Tap]:
    """Let the nodes dial each other through taps."""
    taps = {node.name: proxy.run(Tap(cluster.peer_ports[node.name])) for node in cluster}
    for node in cluster:
        node.settings["cluster"]["advertise"] = f"127.0.0.1:{taps[node.name].port}"
        for voter in node.settings["cluster"]["voters"]:
            voter["address"] = f"127.0.0.1:{taps[voter['name']].port}"
    return list(taps.values())


def readable_words(cluster: Cluster, taps: list[Tap]) -> list[str]:
    """Publish between each pair of nodes. Return the names and arguments that the taps could read."""
    recorded = bytearray()
    for tap in taps:
        tap.recorded = recorded
    for one, other in combinations(cluster, 2):
        with one.session() as sender, other.session() as receiver:
            receiver.subscribe(TOPIC)
            sender.publish(TOPIC, [ARGUMENT])
            assert receiver.next(EVENT)[4] == [ARGUMENT]
    for tap in taps:
        tap.recorded = None
    assert recorded, "the links bypass the taps"
    return [word for word in (TOPIC, ARGUMENT) if word.encode() in recorded]


def replace_all(cluster: Cluster, load: Load, taps: list[Tap], code: Path | None, version: str) -> None:
    """Restart one node after the other with this code. Each running node publishes in each step."""
    with load.running():
        for node in cluster:
            load.pass_each_node()
            with load.without(node):
                stop(node)
                load.pass_each_node()
                use_code([node], code)
                wait_until_ready(node.launch())
            with node.session() as session:
                assert session.welcome["agent"] == f"wampha-{version}"
            load.publish_report(node)
            assert readable_words(cluster, taps) == []
        load.pass_each_node()


def check_stored(node: NodeProcess, count: int) -> None:
    numbers = list(range(count))
    with node.session() as session:
        news = session.subscribe("news")
        events = session.call("wamp.subscription.get_events", [news, count + 1])[0]
        assert sorted(event["args"][0] for event in events) == numbers
    with node.session() as session:
        session.subscribe("state.", match="prefix", get_retained=True)
        assert [session.next(EVENT)[4][0] for _ in numbers] == numbers
    with node.session() as worker:
        worker.register("work")
        assert sorted(worker.answer_invocation([], timeout_s=START_S)[4][1] for _ in numbers) == numbers
    with connect(node.port, "device", **KEPT) as device:
        assert device.connack.present
        assert received(device, count - 1) == numbers
        assert not device.pending()


def check_reports(node: NodeProcess, reports: list[str]) -> None:
    found: dict[str, list[str]] = {}  # store -> its payloads
    with node.session() as session:
        subscription = session.subscribe("reports.", match="prefix", get_retained=True)
        found["retained"] = [session.next(EVENT)[4][0] for _ in reports]
        pages = (
            session.call("wamp.subscription.get_events", [subscription], {"topic": f"reports.{number}"})
            for number in range(len(reports))
        )
        found["history"] = [event["args"][0] for page in pages for event in page[0]]
    with node.session() as worker:
        worker.register("print")
        found["jobs"] = sorted(worker.answer_invocation([], timeout_s=START_S)[4][1] for _ in reports)
    with connect(node.port, "printer", **KEPT) as device:
        found["device"] = [device.message().payload.decode() for _ in reports]
    assert [store for store, payloads in found.items() if payloads != reports] == []


def test_an_upgrade_and_a_rollback_need_no_step_and_lose_nothing(tmp_path: Path) -> None:
    release = unpacked(LAST, tmp_path / "release")
    with Proxy() as proxy, mqtt_cluster(tmp_path, election_timeout_s=2) as cluster:
        taps = tap_links(cluster, proxy)
        for node in cluster:
            node.settings["realms"][0].update(STORES)
        use_code(cluster, release)
        wait_until_ready(*[node.launch() for node in cluster])
        sleeper(cluster["a"], "device", "cmd")  # both stay offline until the end
        sleeper(cluster["a"], "printer", "reports/#")
        load = Load(cluster)

        replace_all(cluster, load, taps, None, __version__)
        for node in cluster:
            kill(node)
        wait_until_ready(*[node.launch() for node in cluster])

        replace_all(cluster, load, taps, release, reported_version(LAST))
        agree(cluster)
        check_stored(cluster["b"], load.count)
        check_reports(cluster["b"], load.reports)


def test_the_last_release_opens_the_largest_event_of_a_standalone_node(tmp_path: Path) -> None:
    report = "x" * (STANDALONE_EVENT_BYTES + EVENT_EXTRAS_BYTES - 500)
    with mqtt_cluster(tmp_path) as cluster:
        node = cluster["a"]
        del node.settings["cluster"]
        node.settings["realms"][0].update(STORES)
        wait_until_ready(node.launch())
        sleeper(node, "printer", "reports/#")
        with node.session() as session:
            session.publish("reports.0", [report], retain=True)
        stop(node)

        use_code([node], unpacked(LAST, tmp_path / "release"))
        wait_until_ready(node.launch())
        check_reports(node, [report])
