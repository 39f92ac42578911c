"""The permissions that a topic filter needs."""

from __future__ import annotations

from tests.support.mqtt_node import MqttNode
from wampha.routing.rules.permissions import Permission


def test_a_filter_is_granted_without_its_forbidden_parent_and_logs_no_denial():
    node = MqttNode(permissions=[Permission(uri="home.", match="prefix", allow=frozenset(("subscribe",)))])
    with node.connect() as client:
        assert client.subscribe("home/#") == (0,)
        assert node.audited("denied") == []
        assert client.subscribe("home") == (0x87,)
        assert len(node.audited("denied")) == 1
