"""Without `mqtt.realm`, MQTT clients join the only realm, also after a reload."""

from __future__ import annotations

import pytest

from tests.support.mqtt_node import MqttNode
from wampha.config.rules import rules_of
from wampha.config.schema import Settings


@pytest.mark.parametrize(("names", "joined"), [(["renamed"], "renamed"), (["added", "realm1"], "realm1")])
def test_the_default_follows_a_renamed_realm_and_survives_an_added_one(names: list[str], joined: str) -> None:
    node = MqttNode()
    realms = [{"name": name, "roles": [{"name": "user"}]} for name in names]
    listener = {"endpoint": "tcp:1883", "protocols": ["mqtt"]}
    settings = Settings.model_validate({"realms": realms, "listeners": [listener]})
    node.core.router.reconfigure(*rules_of(settings, ()))
    node.extension.prepare(settings)()
    node.connect("lamp")
    assert [each.realm for each in node.core.router.open_sessions()] == [joined]
