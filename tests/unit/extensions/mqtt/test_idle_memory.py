"""The memory of an idle MQTT client."""

from __future__ import annotations

import pytest

from tests.support.mqtt import Message
from tests.support.mqtt_node import MqttNode, held_bytes
from wampha.routing.runtime.empty import NO_ITEMS


@pytest.mark.slow
def test_an_idle_client_with_two_filters_takes_little_memory():
    node, transports = MqttNode(), []

    def connect(numbers):
        for number in numbers:
            client = node.connect(f"device{number}", 4)
            client.subscribe("all", f"own/{number}")
            transports.append(client.socket.transport)

    connect(range(40))
    size = held_bytes(node, lambda: connect(range(100, 400))) / 300
    assert node.core.router.sessions() == 340
    assert size < 7500, "about 7,100 bytes, with the simulated socket"


def test_a_session_keeps_the_authextra_of_its_connect():
    node = MqttNode()
    with node.connect("device", will=Message("gone")) as client:
        grant = client.socket.transport.protocol.session.session.grant
        assert dict(grant.authextra) == {"mqtt": {"client_id": "device", "will": True, "will_topic": "gone"}}


@pytest.mark.parametrize("method", ["__setitem__", "setdefault", "update"])
def test_the_shared_empty_dictionary_stays_empty(method):
    with pytest.raises(AssertionError):
        getattr(NO_ITEMS, method)(1, 2)
