"""The starts of Home Assistant, Tasmota, ESPHome and zigbee2mqtt, replayed from their sources with default limits."""

from __future__ import annotations

import json

import pytest

from tests.support.mqtt import Message, accept_mqtt, connect
from tests.support.nodes import NodeProcess, client_settings, free_ports

COMPONENTS = [f"kind{number}" for number in range(32)]  # such as sensor and light


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    (number,) = free_ports(1)
    node = NodeProcess(tmp_path_factory.mktemp("home"), "home", number, client_settings(number))
    accept_mqtt(node)
    with node.serving():
        yield number


def test_tasmota_gets_commands_at_its_three_topics(port):
    will = Message("tele/tasmota_12AB34/LWT", b"Offline", 1, retain=True)
    filters = ("cmnd/tasmota_12AB34/#", "cmnd/tasmotas/#", "cmnd/DVES_12AB34_fb/#")
    with connect(port) as hub:
        hub.subscribe("tele/+/LWT", "tasmota/discovery/#")
        # It sends its default login even if the user has set none.
        with connect(port, "DVES_12AB34", 4, will=will, username="DVES_USER", password="DVES_PASS") as plug:
            plug.publish(will.topic, "Online", retain=True)
            plug.publish("cmnd/tasmota_12AB34/POWER", "")
            assert [plug.subscribe(each) for each in filters] == [(0,)] * 3
            plug.publish("tasmota/discovery/A4CF1212AB34/config", '{"ip":"192.0.2.7"}', retain=True)
            assert [hub.message().payload for _ in range(2)] == [b"Online", b'{"ip":"192.0.2.7"}']
            for each in filters:
                hub.publish(each.replace("#", "POWER"), "ON")
                assert plug.message() == Message(each.replace("#", "POWER"), b"ON")
        assert hub.message().payload == b"Offline"


def test_esphome_replaces_its_own_connection_after_a_reboot(port):
    will = Message("garage/status", b"offline", retain=True)
    options = {"clean": False, "will": will, "keep_alive": 15}
    with connect(port, "garage-a4cf12ab34cd", 4, **options) as before:
        assert before.subscribe("esphome/discover", "esphome/ping/garage", options=2) == (2, 2)
        before.publish("esphome/discover/garage", '{"name":"garage"}', 2, retain=True)
        with connect(port, "garage-a4cf12ab34cd", 4, **options) as after:
            assert after.connack.present and before.until_closed() == []
            after.publish(will.topic, "online", retain=True)
            after.subscribe(will.topic)
            assert after.message().payload == b"online"


def test_home_assistant_finds_the_devices_of_zigbee2mqtt(port):
    """With MQTT 5.0, Home Assistant drops a message that lacks the identifier of the subscription."""
    configs = {f"homeassistant/{COMPONENTS[each % 32]}/0x{each:016x}/state/config" for each in range(1500)}
    devices = json.dumps([{"definition": "x" * 5000}] * 100).encode()
    will = Message("zigbee2mqtt/bridge/state", b'{"state":"offline"}', 1, retain=True)
    with connect(port, "mqttjs_1a2b3c4d", 4, will=will) as bridge, connect(port, "4fJ0mYh2Qw9XkT1bN7cR5z") as hub:
        bridge.publish("zigbee2mqtt/bridge/devices", devices, retain=True)
        for topic in configs:
            bridge.publish(topic, json.dumps({"name": "x" * 800}), retain=True)
        bridge.publish(will.topic, '{"state":"online"}', 1, retain=True)
        filters = [f"homeassistant/{kind}/{levels}/config" for levels in ("+", "+/+") for kind in COMPONENTS]
        for number, each in enumerate(filters, 2):
            assert hub.subscribe(each, subscription_id=number) == (0,)
        found = {each.topic: each.properties["subscription_id"] for each in (hub.message() for _ in configs)}
        assert found == {each: [34 + COMPONENTS.index(each.split("/")[1])] for each in configs}
        states = [f"zigbee2mqtt/Living room {number}" for number in range(499)]
        assert hub.subscribe(*states, "zigbee2mqtt/bridge/devices", subscription_id=1) == (0,) * 500
        assert hub.message() == Message("zigbee2mqtt/bridge/devices", devices, 0, True, {"subscription_id": [1]})
        hub.subscribe("zigbee2mqtt/#", options=0x20, subscription_id=99)
        bridge.publish(states[7], '{"state":"ON"}')
        assert sorted(hub.message().properties["subscription_id"]) == [1, 99]
