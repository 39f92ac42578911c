"""Bridges of Mosquitto, and the topics that have a meaning at other brokers. `make test-bridge` runs a real bridge."""

from __future__ import annotations

import pytest
from twisted.logger import capturedLogs

from tests.support.mqtt import CONNACK, Client, Message, connect_packet
from tests.support.mqtt_node import MqttNode
from wampha.extensions.mqtt import conventions
from wampha.routing.rules.permissions import ACTIONS, Permission

STATE = "$SYS/broker/connection/host.site/state"
NO_LOCAL, AS_PUBLISHED = 4, 8


def with_level(node: MqttNode, version: int, level: int, **options) -> Client:
    client, data = node.client(version), bytearray(connect_packet("host.site", version, **options))
    data[10 if version == 3 else 8] = level
    client.send(data)
    client.connack = client.reply(CONNACK)
    return client


def bridge(node: MqttNode, version: int) -> Client:
    """Connect and subscribe as Mosquitto does."""
    will = Message(STATE, b"0", 1, True)
    client = with_level(node, version, version if version == 5 else version | 0x80, will=will)
    assert client.connack.reason == 0
    assert client.subscribe("site/#", options=1 | (NO_LOCAL | AS_PUBLISHED if version == 5 else 0)) == (1,)
    return client


def heard(client: Client) -> list[tuple[bytes, bool]]:
    return [(each.payload, each.retain) for each in client.pending()]


@pytest.mark.parametrize("version", [3, 4, 5])
def test_a_bridge_gets_no_echo_and_the_publisher_s_retain_flag(version):
    node = MqttNode()
    site, centre = bridge(node, version), node.connect()
    centre.subscribe("site/#")
    for qos, retain in ((0, False), (0, False), (1, False), (1, True)):
        site.publish("site/up", "up", qos, retain)
    assert heard(centre) == [(b"up", False)] * 4
    centre.publish("site/plain", "plain", 1)
    centre.publish("site/down", "down", 1, True)
    assert heard(site) == [(b"plain", False), (b"down", True)]
    assert heard(bridge(node, version)) == [(b"down", True)]


def test_no_local_alone_withholds_no_retained_message():
    with MqttNode().connect("a") as client:
        client.subscribe("a", options=NO_LOCAL)
        client.publish("b", "own", 1, True)
        client.subscribe("b", options=NO_LOCAL)
        assert heard(client) == [(b"own", True)]


@pytest.mark.parametrize("level", [0x80, 0x83, 0x85, 0x86])
def test_other_levels_are_refused(level):
    assert with_level(MqttNode(), 4, level).connack.reason == 1


@pytest.mark.parametrize("dots", ["escaped", "separator"])
@pytest.mark.parametrize("version", [4, 5])
def test_a_bridge_reports_its_state(version, dots):
    node = MqttNode(options={"dots": dots} if dots == "separator" else {})
    watcher, everything = node.connect(), node.connect()
    watcher.subscribe("$SYS/#")
    everything.subscribe("#")
    with bridge(node, version) as site:
        assert site.publish(STATE, "1", 1, True) == 0
    assert [watcher.message().payload for _ in "10"] == [b"1", b"0"]
    assert everything.pending() == []
    for topic in ("$SYS/broker/connection/a/b/state", "$SYS/broker/connection/a/state/b", "$SYS/broker/uptime"):
        assert watcher.publish(topic, qos=1) == 0x87


@pytest.mark.parametrize("version", [4, 5])
def test_a_bridge_needs_no_permission_for_its_state(version):
    node = MqttNode(permissions=[Permission(uri="site.", match="prefix", allow=frozenset(ACTIONS))])
    site = bridge(node, version)
    assert site.publish(STATE, "1", 1, True) == (0x87 if version == 5 else 0)
    assert site.publish("site/up", "x", 1) == 0
    assert [each["request"] for each in node.audited("mqtt_refused")] == ["will", "PUBLISH"]
    node.connect("device", will=Message("forbidden"), reason=0x87)


def test_prefixes_of_other_brokers_are_ordinary_topics_with_one_warning():
    conventions._warn_once.cache_clear()
    node = MqttNode()
    filters = ("$queue/x", "$share/group/x", "$exclusive/x", "$queue", "$queues/x", "a/$queue/x")
    with capturedLogs() as logs:
        assert node.connect().subscribe(*filters) == (0, 0, 0, 0, 0, 0)
        assert node.connect(version=4).subscribe(*filters) == (0, 0, 0, 0, 0, 0)
    assert [each["prefix"] for each in logs if "prefix" in each] == ["$queue/", "$exclusive/"]


def test_a_delayed_message_is_refused_unless_a_backend_handles_it():
    node = MqttNode()
    device, backend = node.connect(), node.connect()
    backend.subscribe("#")
    assert device.publish("$delayed/5/lamp", "on", 1) == 0x90
    backend.subscribe("$delayed/#")
    assert device.publish("$delayed/5/lamp", "on", 1) == 0
    assert heard(backend) == [(b"on", False)]
