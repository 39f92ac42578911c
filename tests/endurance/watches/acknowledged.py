"""Clients that store events, jobs and MQTT messages at every node during each fault, and later read them again."""

from __future__ import annotations

import random
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import count, cycle
from threading import Event
from typing import Any, Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.checkers.receipts import EVENT, JOB, KINDS, LOST, MQTT, Receipts, check_same_order
from tests.endurance.cluster import FeatureCluster
from tests.endurance.disk_faults import HEAL_S, prepare_disk
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support import mqtt, wampclient
from tests.support.nodes import ALL_RIGHTS
from tests.support.wampclient import AnsweredError, ConnectionEndedError, Session
from wampha.limits import MIB

_TOPICS: Final = {EVENT: "orders", JOB: "jobs.mail", MQTT: "cmd"}
_PROCEDURE: Final = "mail.send"
_TICKET: Final = "only for this test"
_FAILURES: Final = (OSError, EOFError, ConnectionEndedError, AnsweredError)
_PAUSE_S: Final = 0.15  # between two messages of a publisher
_RETRY_S: Final = 0.3
_CALM_S: Final = 1.0  # the publishers run for this long before a fault
_SILENCE_S: Final = 20.0  # a queue that delivers nothing for this long is empty
_FAULTS_PER_CHECK: Final = 7  # queued messages must survive several faults, and a different kind ends each round
_FIRST_POSITION: Final = 1 << 52
_FIRST_MQTT_ERROR: Final = 0x80


class Acknowledged(Feature):
    """No acknowledged message may be lost, and all nodes must have the same ordered history.

    Each node has a subscriber, and a publisher that never repeats a value. A further publisher repeats each event with
    its key at any node, until it is acknowledged.
    """

    def __init__(self, *, on_disk: bool = True) -> None:
        """Without `on_disk`, the nodes turn `limits.acknowledge_on_disk` off, and the run must notice a loss."""
        self._receipts: Final = {kind: Receipts(kind) for kind in KINDS}
        self._received: Final = {JOB: set[str](), MQTT: set[str]()}  # kind -> the values that have left its queue
        self._deliveries: Final[list[list[str]]] = []  # the events of each subscriber's connection since the last check
        self._on_disk: Final = on_disk
        self._numbers: Final = count()
        self._has_lost = False

    def prepare(self, cluster: FeatureCluster) -> None:
        self._cluster = cluster
        history = {"uri": _TOPICS[EVENT], "ordered": True, "limit": 1_000_000, "bytes_max": 256 * MIB}
        queue = {"name": "mail", "uri": _TOPICS[JOB], "call": _PROCEDURE}
        principals = {"writer": {"ticket": _TICKET, "role": ALL_RIGHTS["name"]}}
        for node in cluster:
            prepare_disk(node)
            mqtt.accept_mqtt(node)
            node.settings["listeners"][0]["auth"]["ticket"] = {"principals": principals}
            node.settings["realms"][0] |= {"history": [history], "queues": [queue]}
            if not self._on_disk:
                node.settings["limits"]["acknowledge_on_disk"] = False

    def attend(self, stage: Stage) -> Iterator[None]:
        self._retry(self._subscribe_device)
        yield
        self._check(stage)
        for kind, receipts in self._receipts.items():
            stage.total(f"acknowledged {kind}s", len(receipts.acknowledged()))
        if not self._on_disk and not self._has_lost:
            stage.broken("the checks have noticed no loss, although the nodes do not wait for their disks")

    def watch(self, trial: Trial) -> Watching:
        stop = Event()
        addresses = [node.host.address for node in trial.cluster]
        clients: list[Future[None]] = []
        with ThreadPoolExecutor(2 * len(addresses) + 1) as threads:
            clients.append(threads.submit(self._publish_with_keys, addresses, stop))
            for address in addresses:
                clients.append(threads.submit(_repeat, self._publish, address, stop))
                clients.append(threads.submit(_repeat, self._listen, address, stop))
            try:
                time.sleep(_CALM_S)
                yield Phase.REMOVED
            finally:
                stop.set()
        for client in clients:
            client.result()
        if trial.fault.number % _FAULTS_PER_CHECK == 0:
            self._check(trial)

    # ---- the clients of a fault; each has a thread

    def _publish(self, address: str, stop: Event) -> None:
        with self._session(address) as session, _connect_mqtt(self._connect(address)) as device:
            for kind in cycle(KINDS):
                value = self._new_value(kind)
                if kind != MQTT:
                    session.publish(_TOPICS[kind], [value])
                elif not _is_acknowledged(device, value):
                    return
                self._receipts[kind].on_acknowledged(value, time.monotonic())
                if stop.wait(_PAUSE_S):
                    return

    def _publish_with_keys(self, addresses: list[str], stop: Event) -> None:
        value = self._new_value(EVENT)
        while not stop.wait(_RETRY_S):
            with suppress(*_FAILURES), self._session(random.choice(addresses)) as session:
                while not stop.wait(2 * _PAUSE_S):
                    session.publish(_TOPICS[EVENT], [value], _key=value)
                    self._receipts[EVENT].on_acknowledged(value, time.monotonic())
                    value = self._new_value(EVENT)

    def _listen(self, address: str, stop: Event) -> None:
        with self._session(address) as session:
            session.subscribe(_TOPICS[EVENT])
            self._deliveries.append(values := [])
            while not stop.is_set():
                with suppress(TimeoutError):
                    values.append(session.next(wampclient.EVENT, _RETRY_S)[4][0])

    def _new_value(self, kind: str) -> str:
        value = f"{next(self._numbers):07}"
        self._receipts[kind].on_sent(value, time.monotonic())
        return value

    # ---- the checks

    def _check(self, stage: Stage) -> None:
        violations = [*self._check_events(), *self._check_queue(JOB), *self._check_queue(MQTT)]
        acknowledged = sum(len(receipts.acknowledged()) for receipts in self._receipts.values())
        print(f"     {acknowledged} acknowledged messages: {'; '.join(violations) or 'no violation'}", flush=True)
        if self._on_disk:
            stage.broken(*violations)
        elif any(text.startswith(LOST) for text in violations):
            self._has_lost = True

    def _check_events(self) -> list[str]:
        """Check all events since the start. An event with an unknown outcome may arrive while the nodes are read."""
        receipts = self._receipts[EVENT]
        histories = {node.name: self._retry(self._read_history, node) for node in self._cluster}
        longest = max(histories.values(), key=len)
        values = [value for _, value in longest]
        shortest = min(histories.values(), key=len)
        violations = receipts.check_complete(value for _, value in shortest) + receipts.check_reading(values)
        for name, history in histories.items():
            if history != longest[: len(history)]:
                violations.append(f"the history of {name} differs from that of another node")
        while self._deliveries:
            delivered = self._deliveries.pop()
            violations += receipts.check_reading(delivered) + check_same_order(values, delivered)
        return violations

    def _check_queue(self, kind: str) -> list[str]:
        """Empty a queue. A later connection may get a message again, because a fault can undo its removal."""
        readings: list[list[str]] = []
        self._retry(self._run_jobs if kind == JOB else self._read_device, None, readings)
        receipts = self._receipts[kind]
        violations = receipts.check_complete(self._received[kind])
        for values in readings:
            violations += receipts.check_reading(values)
        return violations

    def _read_history(self, address: str) -> list[tuple[int, str]]:
        """Return the positions and values of the events, oldest first."""
        events: list[tuple[int, str]] = []
        with self._session(address) as session:
            subscription = session.subscribe(_TOPICS[EVENT])
            epoch = session.call("wampha.history.position")[0][0]["epoch"]
            page: dict[str, Any] = {"more": True, "position": _FIRST_POSITION}
            while page["more"]:
                arguments = [subscription, page["position"], epoch]
                page = session.call("wampha.history.resume", arguments, {"remaining": True})[0][0]
                events += [(each["publication"], each["args"][0]) for each in page["events"]]
        return events

    def _run_jobs(self, address: str, readings: list[list[str]]) -> None:
        with self._session(address) as session:
            session.register(_PROCEDURE)
            readings.append(self._drain(JOB, lambda: session.answer_invocation([], timeout_s=_SILENCE_S)[4][1]))
            session.leave()

    def _subscribe_device(self, address: str) -> None:
        with self._device(address) as device:
            assert device.subscribe(_TOPICS[MQTT], options=1) == (1,)
            device.disconnect()

    def _read_device(self, address: str, readings: list[list[str]]) -> None:
        with self._device(address) as device:
            device.socket.settimeout(_SILENCE_S)
            readings.append(self._drain(MQTT, lambda: str(device.message().payload, "utf-8")))
            device.disconnect()

    def _drain(self, kind: str, take: Callable[[], str]) -> list[str]:
        """Take values until all acknowledged ones have arrived, or until the queue is silent."""
        owed = self._receipts[kind].acknowledged() - self._received[kind]
        values = []
        with suppress(TimeoutError):
            while owed:
                value = take()
                values.append(value)
                self._received[kind].add(value)
                owed.discard(value)
        return values

    # ---- connections

    def _retry[Result](self, work: Callable[..., Result], node: HostNode | None = None, *args: Any) -> Result:
        """Call `work` with the address of this node or of any, until it succeeds. A busy node may lose its lease."""
        deadline = time.monotonic() + HEAL_S
        while True:
            try:
                return work((node or random.choice(list(self._cluster))).host.address, *args)
            except _FAILURES:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_RETRY_S)

    def _connect(self, address: str) -> socket.socket:
        with self._cluster.clients.inside():
            return socket.create_connection((address, CLIENT_PORT), wampclient.WAIT_S)

    def _session(self, address: str) -> Session:
        """Log in with a name, because an event's key counts only for that name."""
        connected = self._connect(address)
        return Session(CLIENT_PORT, "rawsocket", details={"authid": "writer"}, connected=connected, ticket=_TICKET)

    def _device(self, address: str) -> mqtt.Client:
        return _connect_mqtt(self._connect(address), "lamp", clean=False, session_expiry=86_400)


def _connect_mqtt(connected: socket.socket, name: str = "", **options: Any) -> mqtt.Client:
    """Raise ConnectionRefusedError if the node refuses the client, as one without a lease does."""
    try:
        return mqtt.connect(connected, name, **options)
    except AssertionError as error:
        raise ConnectionRefusedError(str(error)) from None


def _is_acknowledged(device: mqtt.Client, value: str) -> bool:
    """Publish with QoS 1. Return False if the node answers with an error, or with DISCONNECT."""
    device.send(mqtt.publish_packet(device.version, mqtt.Message(_TOPICS[MQTT], value.encode(), 1, id=1)))
    reply = device.next()
    return isinstance(reply, mqtt.Reply) and reply.kind == mqtt.PUBACK and reply.reason < _FIRST_MQTT_ERROR


def _repeat(client: Callable[[str, Event], None], address: str, stop: Event) -> None:
    while not stop.is_set():
        with suppress(*_FAILURES):
            client(address, stop)
        stop.wait(_RETRY_S)
