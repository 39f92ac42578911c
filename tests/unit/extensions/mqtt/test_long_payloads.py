"""All subscribers share one copy of a long payload (protocol rule 606)."""

from __future__ import annotations

import tracemalloc

import pytest

from tests.support.mqtt_node import MqttNode
from wampha.limits import KIB

PAYLOAD = b"".join(b"%07d," % number for number in range(200 * KIB // 8))


@pytest.mark.parametrize("qos", [0, 1, 2])
def test_subscribers_of_any_kind_get_the_same_copy(qos):
    node = MqttNode()
    clients = [node.connect("", version, websocket=websocket) for version in (4, 5) for websocket in (False, True)]
    for client in clients:
        client.subscribe("image", options=qos)
    node.connect().publish("image", PAYLOAD, 2)
    node.rest()
    assert len({id(client.socket.transport.writes[-1]) for client in clients}) == 1
    for client in clients:
        message = client.message()
        assert (message.topic, message.payload, message.qos) == ("image", PAYLOAD, qos)


def test_a_long_packet_respects_the_clients_maximum_packet_size():
    node = MqttNode()
    size = 1 + 3 + len(b"..image") + 1 + len(PAYLOAD)  # type, length, topic, length of the properties, payload
    fitting, small = (node.connect(maximum_packet_size=bytes_max) for bytes_max in (size, size - 1))
    for client in (fitting, small):
        client.subscribe("image")
    node.connect().publish("image", PAYLOAD, 1)
    assert (len(fitting.pending()), len(small.pending())) == (1, 0)


def test_unacknowledged_copies_of_a_retained_message_take_memory_once():
    node = MqttNode()
    node.connect().publish("image", PAYLOAD, 1, retain=True)
    clients = [node.connect() for _ in range(10)]
    tracemalloc.start()
    try:
        for client in clients:
            client.subscribe("image", options=1)
            assert client.message(acknowledge=False).payload == PAYLOAD
        assert tracemalloc.get_traced_memory()[0] < 4 * len(PAYLOAD)
    finally:
        tracemalloc.stop()
    assert len(PAYLOAD) < node.extension.gauges()["mqtt_queued_bytes"] < 2 * len(PAYLOAD)
    for client in clients:
        client.close()
    node.pass_time(0.1)
    assert node.extension.gauges()["mqtt_queued_bytes"] == 0
