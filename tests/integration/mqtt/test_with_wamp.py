"""MQTT and WAMP clients exchange messages across nodes (docs/reference/mqtt.md)."""

from __future__ import annotations

import json

import pytest

from tests.fuzz.corpus import kept
from tests.fuzz.mqtt import payload_seeds
from tests.support.mqtt import DISCONNECT, Message, Reply, accept_mqtt, connect
from tests.support.nodes import START_S, Cluster, eventually
from tests.support.wampclient import EVENT

MAPPINGS = [
    {"uri": "raw.*", "type": "passthrough"},
    {"uri": "native.*", "type": "native"},
    {"uri": "coded.*", "type": "dynamic", "decoder": "codec.decode", "encoder": "codec.encode"},
]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("mqtt"))
    for node in cluster:
        accept_mqtt(node, payloads=MAPPINGS)
        node.settings["cluster"]["election_timeout_s"] = 1.0
    try:
        yield tuple(cluster.start())
        cluster.check_logs()
    finally:
        cluster.end()


@pytest.mark.parametrize(
    ("topic", "payload", "uri", "arguments"),
    [
        ("value/Living room/1.5", b'{"on": true} ', "value.Living%20room.1%2E5", [[{"on": True}]]),
        ("/value//text", b"21.5", "%.value.%.text", [["21.5"]]),
        ("value/broken", b'{"a": 1}, {"b": 2}', "value.broken", [['{"a": 1}, {"b": 2}']]),
        ("value/empty", b"", "value.empty", [[""]]),
        ("value/binary", b"\xff\0", "value.binary", [[b"\xff\0"]]),
        ("raw/x", b"text", "raw.x", [b"text"]),
        ("native/x", b'{"kwargs": {"b": 2}, "args": [1]}', "native.x", [[1], {"b": 2}]),
    ],
)
def test_wamp_gets_the_arguments_and_mqtt_the_same_bytes(nodes, topic, payload, uri, arguments):
    a, b, c = nodes
    with connect(a.port, version=4) as device, connect(b.port) as other, c.session("rawsocket", "cbor") as backend:
        other.subscribe(topic)
        backend.subscribe(uri)
        device.publish(topic, payload)
        assert other.message() == Message(topic, payload)
        assert backend.next(EVENT)[4:] == arguments


@pytest.mark.parametrize(
    ("arguments", "payload"),
    [
        ([], b""),
        ([["ON"]], b"ON"),
        ([[{"a": [1]}]], {"a": [1]}),
        ([[7]], 7),
        ([[[1], [2]]], [[1], [2]]),
        ([[], {"a": 1}], {"a": 1}),
        ([[1], {"a": 1}], {"args": [1], "kwargs": {"a": 1}}),
    ],
)
@pytest.mark.parametrize("serializer", ["json", "msgpack"])
def test_a_wamp_event_becomes_one_payload(nodes, arguments, payload, serializer):
    with connect(nodes[0].port) as device, nodes[1].session("websocket", serializer) as backend:
        device.subscribe("command/+")
        backend.publish("command.lamp", *arguments)
        got = device.message().payload
        assert (got if isinstance(payload, bytes) else json.loads(got)) == payload


@pytest.mark.parametrize("topic", ["value/exact", "raw/exact", "native/exact"])
def test_another_node_gives_mqtt_subscribers_the_exact_bytes_live_and_retained(nodes, topic):
    inputs = [each[1:] for each in (*payload_seeds(), *kept("mqtt-payload")) if each[1:] and b"exclude" not in each]
    with connect(nodes[0].port) as device, connect(nodes[1].port) as live, connect(nodes[2].port, version=4) as late:
        live.subscribe(topic)
        late.subscribe(topic)
        for payload in inputs:
            if device.publish(topic, payload, 1, retain=True) == 0:
                assert live.message().payload == late.message().payload == payload
                late.subscribe(topic)
                assert late.message() == Message(topic, payload, retain=True)
        device.publish(topic, "", 1, retain=True)


def test_an_acknowledged_event_has_qos_1(nodes):
    with connect(nodes[0].port) as device, nodes[1].session() as backend:
        device.subscribe("qos/#", options=2)
        backend.connection.send([16, 1000, {}, "qos.plain", ["x"]])
        backend.publish("qos", ["x"], acknowledge=True)
        backend.publish("qos.two", ["x"], _mqtt={"qos": 2, "content_type": "text/plain"})
        got = [device.message() for _ in range(3)]
        assert [(each.topic, each.qos) for each in got] == [("qos/plain", 0), ("qos", 1), ("qos/two", 2)]
        assert got[2].properties == {"content_type": "text/plain"}


def test_the_users_procedures_convert_payloads(nodes):
    a, b, c = nodes
    with connect(a.port) as device, connect(b.port) as other, c.session("rawsocket", "cbor") as codec:
        codec.register("codec.decode")
        codec.register("codec.encode")
        other.subscribe("coded/#")
        device.publish("coded/x", b"\1\2")
        assert codec.answer_invocation([{"args": [258]}])[4] == ["coded.x", "coded/x", b"\1\2"]
        assert codec.answer_invocation([b"258"])[4] == ["coded/x", "coded.x", [258], None]
        assert other.message() == Message("coded/x", b"258")


def test_a_retained_will_precedes_the_next_connections_messages(nodes):
    a, b, c = nodes
    will = Message("lamp/status", b"offline", retain=True)
    with connect(c.port) as watcher, connect(a.port, "lamp", will=will) as first:
        watcher.subscribe("lamp/status")
        with connect(b.port, "lamp", will=will) as second:
            second.publish("lamp/status", "online", 1, retain=True)
            assert first.until_closed() == [Reply(DISCONNECT, reasons=(0x8E,))]
            assert [watcher.message().payload for _ in range(2)] == [b"offline", b"online"]
            second.disconnect()
        watcher.subscribe("lamp/#")
        assert watcher.pending() == [Message("lamp/status", b"online", retain=True)]
        watcher.publish("lamp/status", "", 1, retain=True)
        assert watcher.message() == Message("lamp/status")
        watcher.subscribe("lamp/#")
        assert watcher.pending() == []


@pytest.mark.parametrize("qos", [1, 2])
def test_a_cluster_retains_a_large_message(nodes, qos):
    topic = f"large/{qos}"
    with connect(nodes[0].port) as new, connect(nodes[0].port, version=4) as old, connect(nodes[1].port) as watcher:
        for publisher, large in ((new, b"x" * 200_000), (old, b"y" * 200_000)):
            assert publisher.publish(topic, large, qos, retain=True) == 0
            watcher.subscribe(topic, options=2)
            assert watcher.message()[:4] == (topic, large, qos, True)
            watcher.unsubscribe(topic)
        new.publish(topic, "", 1, retain=True)


def test_a_kept_session_follows_its_client(nodes):
    a, b, c = nodes
    with connect(c.port) as sender:
        with connect(a.port, "sleeper", 4, clean=False) as device:
            assert not device.connack.present
            device.subscribe("sleeper/#", options=2)
            sender.publish("sleeper/0", "unacknowledged", 1)
            first = device.message(acknowledge=False)
        for number, node in enumerate((b, b, c, a)):
            sender.publish("sleeper/1", str(number), 1)
            with connect(node.port, "sleeper", 4, clean=False) as device:
                assert device.connack.present
                if not number:
                    assert device.message() == first._replace(duplicate=True)
                assert device.message().payload == str(number).encode()
                assert device.pending() == []
                device.disconnect()


def test_a_rolling_restart_keeps_sessions_and_their_messages(fresh_cluster):
    cluster = fresh_cluster()
    for node in cluster:
        accept_mqtt(node)
        node.settings["cluster"]["election_timeout_s"] = 1.0
    a, b, _ = cluster.start()
    with connect(a.port, "sleeper", 4, clean=False) as device:
        device.subscribe("mail", options=1)
        device.disconnect()
    for node in cluster:
        with node.session() as backend:
            backend.publish("mail", [node.name], acknowledge=True)
        node.stop()
        node.launch().wait_until_serving()
        eventually(lambda node=node: node.status()["ready"], START_S, "a ready node", node.log)
    with connect(b.port, "sleeper", 4, clean=False) as device:
        assert device.connack.present
        assert [each.payload for each in device.pending()] == [b"a", b"b", b"c"]
