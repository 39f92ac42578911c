"""Clients that store events, jobs and MQTT messages, and in the end check that each acknowledged one is there."""

from __future__ import annotations

from itertools import count
from typing import Any, Final, NamedTuple

from tests.checkers.receipts import EVENT, JOB, KINDS, MQTT, Receipts
from tests.simulation.acknowledged import QUEUE
from tests.simulation.lost_disks.cluster import FragileCluster
from tests.simulation.mqtt_site import Line
from tests.simulation.nodes.wire import ClientProtocol
from tests.support import mqtt
from tests.support.wampclient import INVOCATION, PUBLISH, PUBLISHED, REGISTER, WELCOME, YIELD

_SLEEPER: Final[dict[str, Any]] = {"name": "asleep", "clean": False, "session_expiry": 86_400}
_REQUESTS: Final = {1: EVENT, 2: JOB}  # request id -> the kind that it publishes
_ANSWER_S: Final = 2.0
_DISPATCH_S: Final = 15.0  # after a death, the dispatcher may keep jobs for 10 s, for workers that return


class Publisher(NamedTuple):
    """Two connections, which have sent one message of each kind with this value."""

    value: str
    session: ClientProtocol
    answers: list[Any]  # of the session
    device: mqtt.Client


class Clients:
    """The publishers, and a durable MQTT session that sleeps until the end. No worker takes a job before then."""

    def __init__(self, cluster: FragileCluster) -> None:
        self._receipts: Final = {kind: Receipts(kind) for kind in KINDS}
        self._cluster: Final = cluster
        self._publishers: Final[list[Publisher]] = []
        self._numbers: Final = count(1)
        sleeper = cluster.device(cluster.voters[0], **_SLEEPER)
        sleeper.subscribe("cmd", options=1)
        sleeper.disconnect()

    def publish(self, node: str, wait_s: float = _ANSWER_S) -> None:
        """Send a message of each kind, and wait up to `wait_s` for the answers. `collect` also counts later ones."""
        cluster = self._cluster
        line = cluster.dial(node, Line(cluster))
        session, answers = cluster.session(node, resumable=False)
        if not answers or answers[0][0] != WELCOME or line.transport is None:
            return
        device = mqtt.Client(line)
        device.send(mqtt.connect_packet(""))
        cluster.run(_ANSWER_S, lambda: bool(line.unread))
        connack = line.unread
        value = f"m{next(self._numbers)}"
        for receipts in self._receipts.values():
            receipts.on_sent(value, cluster.time)
        device.send(mqtt.publish_packet(5, mqtt.Message("cmd", value.encode(), 1, id=1)))
        session.send([PUBLISH, 1, {"acknowledge": True, "retain": True}, f"history.{value}", [value]])
        session.send([PUBLISH, 2, {"acknowledge": True}, QUEUE["uri"], [value]])
        self._publishers.append(Publisher(value, session, answers, device))
        cluster.run(wait_s, lambda: len(answers) > len(_REQUESTS) and line.unread != connack)

    def collect(self) -> None:
        """Note the acknowledgements, and close the publishers' connections."""
        for publisher in self._publishers:
            kinds = [_REQUESTS[each[1]] for each in publisher.answers if each[0] == PUBLISHED]
            publisher.device.socket.is_closed = True
            if any(each.kind == mqtt.PUBACK and each.reason == 0 for each in publisher.device.until_closed()):
                kinds.append(MQTT)
            for kind in kinds:
                self._receipts[kind].on_acknowledged(publisher.value, self._cluster.time)
                self._cluster.counts[f"{kind}s"] += 1
            self._cluster.note(f"acknowledged with {publisher.value}: {kinds}")
            publisher.device.close()
            publisher.session.transport.loseConnection()
        self._publishers.clear()

    def check(self, node: str) -> None:
        """Read everything at this node, and record each violation in the cluster."""
        self.collect()
        history, retained = self._cluster.read(node)
        violations = self._receipts[EVENT].check_complete(history & retained)
        for kind, values in ((JOB, self._run_jobs(node)), (MQTT, self._wake_sleeper(node))):
            violations += self._receipts[kind].check_complete(values) + self._receipts[kind].check_reading(values)
        for text in violations:
            self._cluster.violated("G7", text)

    def _run_jobs(self, node: str) -> list[str]:
        session, got = self._cluster.session(node, resumable=False)
        session.send([REGISTER, 1, {}, QUEUE["call"]])
        owed = self._receipts[JOB].acknowledged()
        values: list[str] = []
        while self._cluster.run(0.1 if owed.issubset(values) else _DISPATCH_S, lambda: bool(got)):
            message = got.pop(0)
            if message[0] == INVOCATION:
                values.append(message[4][1])
                session.send([YIELD, message[1], {}])
        return values

    def _wake_sleeper(self, node: str) -> list[str]:
        sleeper = self._cluster.device(node, **_SLEEPER)
        values = []
        self._cluster.run(0.5)
        while messages := sleeper.pending():
            for message in messages:
                values.append(message.payload.decode())
                sleeper.acknowledge(mqtt.PUBACK, message.id)
            self._cluster.run(0.2)
        return values
