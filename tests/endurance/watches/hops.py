"""MQTT publishers and subscribers with kept sessions hop between nodes. No message may be lost, repeated or reordered.

MQTT and WAMP publishers send plain and retained messages with QoS 1 and 2, without waiting for each answer. A client
hops by a close, or by a takeover of its open connection. Two subscribers sleep through the run and collect several MiB.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from tests.chaos.mass import join_at
from tests.chaos.proxy import FAIR, Weather
from tests.endurance import records
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.features.mqtt import AT_LEAST_ONCE
from tests.endurance.records import Record, Run
from tests.endurance.streams import UNACKNOWLEDGED, Stream
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.endurance.verdict import Excuse, Verdict
from tests.support.mqtt import CONNACK, PUBACK, PUBCOMP, PUBREC, PUBREL, SUBACK, Message, Reply, accept_mqtt
from tests.support.mqtt_cluster import PATIENCE_S, Connection, address_of, gauge, until
from tests.support.nodes import NodeProcess
from tests.support.wampclient import PUBLISH, ConnectionEndedError

PREFIX: Final = "hops/"
MUTANTS: Final = ("no-flush-before-subscribing", "no-flush-before-copying", "no-flush-after-copying")
_LAST_S: Final = 30.0  # without any arrival; the missing messages then count as lost
_SLOW: Final = Weather(delay_s=0.02, jitter_s=0.1)
_WINDOW: Final = 20  # a publisher's unfinished messages
_FILTERS: Final = ("hops/+/0", "hops/+/1/#", "hops/+/1", "hops/+/2")  # two of them overlap
_QUEUED_BYTES: Final = 3 * 1024 * 1024  # the padding of the first messages


class Traffic:
    """The state that the clients share. A client's name ends with its QoS. `seed` fixes their choices."""

    def __init__(self, nodes: Sequence[NodeProcess], seed: int, load: int = 1) -> None:
        self.nodes: Final = nodes
        self.seed: Final = seed
        self.load: Final = load
        self.pause_s: Final = 0.15 / load  # between a publisher's bursts
        self.run: Final = Run()
        self.verdict: Final = Verdict()  # complete after `flowing`
        self.connections: Final[list[Connection]] = []
        self.is_over = False
        self._padding = _QUEUED_BYTES

    def record(self, who: str, what: str, topic: str, sender: str = "", number: int = 0) -> None:
        self.run.add(Record(time.monotonic(), who, what, topic, sender, number))

    def message(self, name: str, number: int, chance: random.Random) -> tuple[str, str, bool]:
        """Record a new message, and return its topic, payload and RETAIN flag."""
        retain = chance.random() < 0.2 and not name.startswith("plain")
        padding = 0 if retain else min(self._padding, 30_000)
        self._padding -= padding
        self.record(name, "sent", topic := f"{PREFIX}{name}/{chance.randrange(3)}", name, number)
        return topic, f"{number} {'.' * padding}", retain

    @contextlib.contextmanager
    def flowing(self) -> Iterator[None]:
        """Run the clients in a thread during the block, and then check their records."""
        started = Future[None]()
        with ThreadPoolExecutor() as pool:
            ended = pool.submit(asyncio.run, _hop(self, started))
            try:
                wait([started, ended], return_when=FIRST_COMPLETED)
                yield
            finally:
                self.is_over = True
            ended.result()
        Hopped(self.run, self.verdict, PREFIX).check()
        assert self.verdict.checked.total(), "no message was acknowledged"


class Hopped(Stream):
    """No fault excuses a loss. A WAMP publisher's session may end."""

    def failed(self, message: records.Message) -> Excuse | None:
        return UNACKNOWLEDGED if message.failed else None

    def doubled(self, message: records.Message, arrival: Record) -> Excuse | None:
        return None if message.sender[-1] == arrival.who[-1] == "2" else AT_LEAST_ONCE


class Hopper:
    """A client with a kept session, which follows the rules for QoS 1 and 2 across its connections."""

    def __init__(self, traffic: Traffic, name: str, version: int, qos: int) -> None:
        self.got: Final[set[tuple[str, int]]] = set()  # publishers and numbers
        self.name: Final = f"{name}-{qos}"
        self._unfinished: Final[dict[int, Message]] = {}  # by packet id
        self._released: Final[set[int]] = set()  # those of them that got PUBREC
        self._qos: Final = qos
        self._is_subscribed = False
        self.connection: Connection | None = None  # once it has CONNACK
        self._traffic: Final = traffic
        self._version: Final = version
        self._chance: Final = random.Random(f"{traffic.seed} {self.name}")
        self._received: Final[set[int]] = set()
        self._is_known = False

    async def connect(self) -> None:
        former, self.connection = self.connection, None
        if former is not None:
            former.on_packet = lambda _: None
            if self._chance.random() < 0.5:
                former.abort()
                await asyncio.sleep(self._chance.choice((0, 0, 0.1)))
        async with asyncio.timeout(PATIENCE_S):
            while self.connection is None:
                connection = Connection(self._version, lambda _: None)
                self._traffic.connections.append(connection)
                connection.on_packet = partial(self._on_packet, connection)
                node = self._chance.choice(self._traffic.nodes)
                await connection.open(node, self.name, clean=False, session_expiry=600)
                if self.connection is None:
                    connection.abort()
                    await asyncio.sleep(0.05)
        if former is not None:
            former.abort()

    def _on_connack(self, connection: Connection, connack: Reply) -> None:
        if connack.present != self._is_known:
            self._traffic.verdict.broken(time.monotonic(), "session present", f"{connack.present} for {self.name}")
        self.connection, self._is_known = connection, True
        for packet_id, message in self._unfinished.items():
            if packet_id in self._released:
                connection.acknowledge(PUBREL, packet_id)
            else:
                connection.publish(message._replace(duplicate=True))

    def _on_packet(self, connection: Connection, packet: Message | Reply) -> None:
        if isinstance(packet, Message):
            if packet.qos == 1 or packet.id not in self._received:
                self.got.add(key := _key(packet))
                self._traffic.record(self.name, "got", packet.topic, *key)
            if packet.qos == 2:
                self._received.add(packet.id)
            connection.acknowledge(PUBACK if packet.qos == 1 else PUBREC, packet.id)
        elif packet.kind == CONNACK and not packet.reason:
            self._on_connack(connection, packet)
        elif packet.kind == PUBREL:
            self._received.discard(packet.id)
            connection.acknowledge(PUBCOMP, packet.id)
        elif packet.kind == PUBREC:
            self._released.add(packet.id)
            connection.acknowledge(PUBREL, packet.id)
        elif packet.kind in (PUBACK, PUBCOMP):
            self._released.discard(packet.id)
            message = self._unfinished.pop(packet.id)
            self._traffic.record(self.name, "done", message.topic, *_key(message))
        self._is_subscribed |= isinstance(packet, Reply) and packet.kind == SUBACK

    async def subscribe(self) -> None:
        await self.connect()
        assert self.connection is not None
        self.connection.subscribe(self._qos, *_FILTERS)
        assert await until(lambda: self._is_subscribed)
        self._traffic.record(self.name, "wants", PREFIX)

    async def hop(self) -> None:
        """Change the node often while the run lasts, and later only if the connection ends."""
        while True:
            if self.connection is not None:
                stay_s = None if self._traffic.is_over else self._chance.choice((0, 0.02, 0.1, 0.3, 1.0))
                await asyncio.wait([self.connection.closed], timeout=stay_s)
            await self.connect()

    async def publish(self) -> None:
        numbers, chance = count(), random.Random(f"{self._traffic.seed} {self.name} messages")
        while not self._traffic.is_over:
            for _ in range(min(chance.randint(1, 4), _WINDOW - len(self._unfinished))):
                topic, payload, retain = self._traffic.message(self.name, number := next(numbers), chance)
                message = Message(topic, payload.encode(), self._qos, retain, id=number % 60_000 + 1)
                self._unfinished[message.id] = message
                if self.connection is not None:
                    self.connection.publish(message)
            await asyncio.sleep(self._traffic.pause_s)
        await until(lambda: not self._unfinished)


def _key(message: Message) -> tuple[str, int]:
    return message.topic.split("/")[1], int(message.payload.split()[0])


async def _publish_wamp(traffic: Traffic, node: NodeProcess, kind: str, qos: int) -> None:
    """Publish at one node. Each session counts as another publisher."""
    chance = random.Random(f"{traffic.seed} {node.name} {kind}")
    while not traffic.is_over:
        with contextlib.suppress(OSError, ConnectionEndedError):
            session, topics, answers = await join_at(*address_of(node), PATIENCE_S), list[str](), []
            name = f"{kind}{session.id}-{qos}"
            while not (traffic.is_over or session.ended.done()):
                topic, payload, retain = traffic.message(name, len(topics), chance)
                options = {"acknowledge": True, "retain": retain, **({"_mqtt": {"qos": 2}} if qos == 2 else {})}
                topics.append(topic)
                answers.append(session.request(PUBLISH, options, topic.replace("/", "."), [payload]))
                await asyncio.sleep(chance.choice((0, traffic.pause_s)))
            for number, result in enumerate(await asyncio.gather(*answers, return_exceptions=True)):
                traffic.record(name, "done" if isinstance(result, list) else "failed", topics[number], name, number)
            session.drop()
        await asyncio.sleep(0.1)


async def _collect(readers: Sequence[Hopper], lasts: set[tuple[str, int]]) -> None:
    """Wait until all have these messages, or until nothing arrives any more. A busy machine may need minutes."""
    before = -1
    while before < (before := sum(len(each.got) for each in readers)):
        if await until(lambda: all(each.got >= lasts for each in readers), _LAST_S):
            return


async def _hop(traffic: Traffic, started: Future[None]) -> None:
    kinds, nodes = [(4, 1), (4, 2), (5, 1), (5, 2)], traffic.nodes
    publishers = [Hopper(traffic, f"publisher{version}", version, qos) for version, qos in kinds]
    subscribers = [Hopper(traffic, f"reader{n}", *kind) for n, kind in enumerate([*kinds[1:], (5, 2)] * traffic.load)]
    sleepers = [Hopper(traffic, f"sleeper{version}", version, 2) for version in (4, 5)]
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [connection.abort() for connection in traffic.connections])
        await asyncio.gather(*(each.subscribe() for each in (*subscribers, *sleepers)))
        for each in sleepers:
            assert each.connection is not None
            each.connection.abort()
        started.set_result(None)
        async with asyncio.TaskGroup() as tasks:
            hopping = [tasks.create_task(each.hop()) for each in (*publishers, *subscribers)]
            await asyncio.gather(
                *(each.publish() for each in publishers),
                *(_publish_wamp(traffic, node, "mixed", 2 - n % 2) for n, node in enumerate(nodes)),
                *(_publish_wamp(traffic, node, "plain", 2) for node in nodes[1:]),  # no stored event orders these
            )
            hopping += [tasks.create_task(each.hop()) for each in sleepers]
            lasts = {each.sender: each.number for each in traffic.run.messages(PREFIX) if each.done}
            await _collect([*subscribers, *sleepers], set(lasts.items()))
            for task in hopping:
                task.cancel()


class Hops(Feature):
    """`Traffic` through all faults. With a proxy, the link between b and c is slow, except while a node rejoins.

    Far from its leader, a node gets no lease while the log grows without a pause (protocol rule 13).
    """

    def __init__(self, load: int, mutant: str = "") -> None:
        """A `mutant` removes one wait from the nodes. The run then fails unless a promise is broken."""
        self._load, self._mutant = load, mutant

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            accept_mqtt(node, durable_sessions=False)  # only a session in memory moves between nodes
            if self._mutant:
                node.prefix[:] = [sys.executable, str(Path(__file__).parents[1] / "mqtt_mutants.py")]
                node.environment["MUTANT"] = self._mutant

    def attend(self, stage: Stage) -> Iterator[None]:
        traffic = Traffic(list(stage.cluster), stage.seed, self._load)
        _set(stage, _SLOW)
        with contextlib.ExitStack() as stack:
            with stage.cluster.clients.inside():
                stack.enter_context(traffic.flowing())
            yield
        stage.total("messages", len(traffic.run.messages(PREFIX)))
        stage.total("connections", len(traffic.connections))
        violations = traffic.verdict.violations
        for kind, number in Counter(each.kind for each in violations).items():
            stage.total(f"violations, {kind}", number)
        if not self._mutant:
            stage.broken(*(f"{each.kind}: {each.text}" for each in violations))
        elif not violations:
            stage.broken(f"nobody noticed the mutant {self._mutant}")

    def watch(self, trial: Trial) -> Watching:
        yield Phase.BROKEN
        if trial.step.kind == "drain":
            assert not gauge("offline_sessions", trial.node), "the command waits for the kept sessions too"
        elif trial.step.kind == "restart":
            trial.node.exit_status()
            _set(trial, FAIR)
            yield Phase.HEALED
            _set(trial, _SLOW)


def _set(stage: Stage, weather: Weather) -> None:
    if stage.cluster.proxy:
        stage.cluster.proxy.set(weather, "b", "c")
