"""Nodes and clients with durable MQTT sessions, in this process."""

from __future__ import annotations

from collections import deque
from contextlib import contextmanager

from tests.support.core import Log
from tests.support.mqtt_node import MqttNode
from wampha.routing.rules.permissions import Permission
from wampha.state.commands import Down, Lead

ON = {"durable_sessions": True}
KEPT = {"clean": False, "session_expiry": 600}
JOBS = "$share/g/jobs"


def durable(limits=None, **options):
    return MqttNode(limits, {**ON, **options})


def successor(node, *, lost_entries=0, options=ON, **given):
    """Return another node after the death of this one. With `lost_entries`, all nodes have lost power."""
    entries, log = node.core.log.entries, Log()
    log.entries = entries[: len(entries) - lost_entries]
    log.append(Lead(term := len(log.entries), name := f"{node.core.incarnation.name}x"))
    log.append(Down(node.core.incarnation, term))
    other = MqttNode(node.core.limits, options, name=name, log=log, **given)
    other.core.ledger.tables.kept.inbox_epoch += bool(lost_entries)
    return other


@contextmanager
def stalled(node):
    """Commit nothing inside the block, and everything after it."""
    node.core.ledger.hold = True
    yield
    node.core.ledger.hold = False
    node.core.ledger.commit()


def subscriber(node, *filters, name="device", qos=1, **options):
    client = node.connect(name, **{**KEPT, **options})
    assert set(client.subscribe(*filters or ["cmd"], options=qos)) == {qos}
    return client


def returned(node, name="device", **options):
    client = node.connect(name, **{**KEPT, **options})
    assert client.connack.present
    return client


def publish(node, *payloads, topic="cmd", qos=1, **given):
    with node.connect() as publisher:
        for payload in payloads:
            assert publisher.publish(topic, str(payload), qos, **given) == 0


def taken(node, client):
    """Acknowledge all messages until no more arrive, and return their payloads."""
    found = []
    while True:
        node.pass_time(0.15)
        client._messages = deque(client.pending())
        if not client._messages:
            return found
        while client._messages:
            found.append(client.message().payload.decode())


def inboxes(node):
    table = node.core.router.inboxes.table("realm1")
    return {} if table is None else table.inboxes


def allowing(*uris):
    return [Permission(uri, "prefix", frozenset(("publish", "subscribe"))) for uri in uris]


def member(node, name="", version=5, **options):
    client = node.connect(name, version, **options)
    assert client.subscribe(JOBS, options=2) == (1,)
    return client
