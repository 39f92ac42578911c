"""`{client_id}` in permissions gives an MQTT client one level, whichever id it chooses."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.support.mqtt_node import MqttNode
from tests.unit.routing.policies import rules
from wampha.config.realms import Role
from wampha.config.rules import role_rules

BOTH = {"publish": True, "subscribe": True}
LEVELS = ("lamp", "a", "a.b", "a/b", "a%2Fb", "*", "", "%", "%2B")


def permit(node: MqttNode, *uris: str) -> MqttNode:
    role = Role.model_validate({"name": "user", "permissions": [{"uri": uri, "allow": BOTH} for uri in uris]})
    first, *others = rules(node.core)
    node.core.router.reconfigure([replace(first, roles={"user": role_rules(role, filtered=False)}), *others])
    node.pass_time(0.2)
    return node


@pytest.mark.parametrize(
    ("dots", "without_topics"), [("literal", ("a/b", "+", "#", "a/#")), ("separator", ("a/b", "+", "#", "a.b"))]
)
def test_an_id_reaches_only_its_own_level(dots: str, without_topics: tuple[str, ...]) -> None:
    node = permit(MqttNode(options={"dots": dots}), "d.{client_id}.*")
    for client_id in dict.fromkeys(("lamp", "a.b", "*", "%", *without_topics)):
        client = node.connect(client_id)
        own = [] if client_id in without_topics else [client_id]
        assert [each for each in LEVELS if client.publish(f"d/{each}/x", qos=1) == 0] == own, client_id
        assert client.subscribe("d/+/x", "d/#", "#") == (0x87,) * 3


def test_an_empty_id_has_only_the_topics_of_the_assigned_one() -> None:
    client = permit(MqttNode(), "d.{client_id}.*").connect("")
    assigned = (client.connack.properties or {})["assigned_client_id"]
    assert client.subscribe(f"d/{assigned}/#", "d//#", "d/+/#") == (0, 0x87, 0x87)


@pytest.mark.parametrize("is_durable", [True, False])
def test_a_kept_session_keeps_its_topics_through_a_reload_and_a_return(is_durable: bool) -> None:
    node, kept = (
        permit(MqttNode(options={"durable_sessions": is_durable}), "d.{client_id}.*"),
        {"clean": False, "session_expiry": 60},
    )
    first = node.connect("lamp", **kept)
    assert first.subscribe("d/lamp/#", options=1) == (1,)
    first.disconnect()
    permit(node, "d.{client_id}.*", "d.lamp.order")
    assert node.connect("backend").publish("d/lamp/order", "on", 1) == 0
    again = node.connect("lamp", **kept)
    assert again.connack.present and again.message().payload == b"on"
    again.disconnect()
    permit(node, "d.{authid}.*")
    forbidden = node.connect("lamp", **kept)
    assert forbidden.connack.present is is_durable, "a session in memory ends with its permission"
