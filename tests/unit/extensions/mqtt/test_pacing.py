"""A large publisher waits only for an MQTT subscriber that must lose nothing (protocol rule 611)."""

from __future__ import annotations

import pytest

from tests.support.core import ALL
from tests.support.default_rules import limits_with, rules_with
from tests.support.mqtt_node import MqttNode
from wampha.errors import RetryLater
from wampha.limits import KIB, MIB
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permissions
from wampha.routing.rules.slow_policy import SlowPolicy

IMAGE = Payload.of(["x" * (300 * KIB)])


def publisher_waits(node: MqttNode, qos: int) -> bool:
    """Return True if a publisher must wait before it has sent twice the queue of a subscriber that does not read."""
    client = node.connect("reader")
    client.subscribe("images", options=qos)
    client.socket.transport.producer.pauseProducing()
    publisher = node.core.join()
    try:
        for _ in range(7):
            publisher.publish("images", IMAGE)
            node.rest()
    except RetryLater:
        return True
    return False


@pytest.mark.parametrize(
    ("policy", "qos", "waits"),
    [(SlowPolicy.DISCONNECT, 1, True), (SlowPolicy.DISCONNECT, 0, False), (SlowPolicy.DROP_OLDEST, 1, False)],
)
def test_a_publisher_waits_only_for_qos_1_in_a_realm_that_drops_nothing(
    policy: SlowPolicy, qos: int, waits: bool
) -> None:
    node = MqttNode(limits_with(client_queue_bytes_max=MIB))
    node.core.router.reconfigure([rules_with("realm1", {"user": Permissions([ALL])}, slow_clients=policy)])
    assert publisher_waits(node, qos) == waits
