"""A trace context passes between WAMP's details and MQTT's user properties."""

from __future__ import annotations

import pytest

from tests.support.mqtt import Message
from tests.support.mqtt_node import MqttNode
from tests.unit.extensions.mqtt.durable import returned, subscriber
from wampha.limits import KIB, Limits
from wampha.messages.payload import Payload
from wampha.routing.storage.retention import details_of

PARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
CONTEXT = {"_traceparent": PARENT, "_tracestate": "a=1", "_baggage": "b=2"}
PAIRS = [("traceparent", PARENT), ("tracestate", "a=1"), ("baggage", "b=2")]


@pytest.fixture(params=[False, True], ids=["in memory", "durable"])
def node(request):
    return MqttNode(options={"durable_sessions": request.param})


def command(node, **options):
    node.core.join().publish("cmd", Payload.of(["on"]), **options)
    node.rest()


def pairs(client):
    message = client.message()
    assert message.payload == b"on"
    return [tuple(each) for each in (message.properties or {}).get("user", ())]


def retained_details(node, topic):
    node.pass_time(0.2)
    details = details_of(node.core.ledger.tables.kept.of("realm1").retained.of(topic)[0].event)
    return {name: value for name, value in details.items() if name in CONTEXT}


def test_a_wamp_event_gives_its_context_to_connected_and_returning_devices(node):
    device = subscriber(node)
    for options in ({}, {"acknowledge": True}):
        command(node, **options, **CONTEXT)
        assert pairs(device) == PAIRS
    device.disconnect()
    command(node, acknowledge=True, _mqtt={"user_properties": [["own", "1"]]}, **CONTEXT)
    assert pairs(returned(node)) == [("own", "1"), *PAIRS]


@pytest.mark.parametrize("value", [f"{PARENT}\n", "\0", 70_000 * "x", 7], ids=["line break", "NUL", "huge", "number"])
def test_a_bad_context_costs_a_message_nothing_else(node, value):
    device = subscriber(node)
    command(node, _mqtt={"user_properties": [["own", "1"]]}, **dict.fromkeys(CONTEXT, value))
    assert pairs(device) == [("own", "1")]


def test_a_device_with_small_packets_gets_the_message_without_the_context(node):
    device = subscriber(node, maximum_packet_size=64)
    command(node, **CONTEXT)
    assert pairs(device) == []
    device.disconnect()
    command(node, acknowledge=True, _mqtt={"user_properties": [["own", "1"]]}, **CONTEXT)
    assert pairs(returned(node, maximum_packet_size=64)) == [("own", "1")]


def test_user_properties_become_details_and_reach_other_devices_unchanged(node):
    given = [("baggage", "b=2"), ("x", "y"), ("TraceParent", PARENT), ("tracestate", "a=1"), ("baggage", "bad")]
    device = subscriber(node)
    assert node.connect().publish("cmd", "on", 1, retain=True, user=given) == 0
    assert pairs(device) == given
    assert retained_details(node, "cmd") == CONTEXT


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_message_that_just_fits_is_still_retained(is_durable):
    node = MqttNode(Limits(kept_event_bytes_max=64 * KIB), {"durable_sessions": is_durable})
    given = [("traceparent", PARENT), ("baggage", "b=" + 4000 * "x")]
    assert node.connect().publish("big", 60_000 * "x", 1, retain=True, user=given) in (0, 0x10)
    assert retained_details(node, "big") == {}


def test_a_will_continues_no_trace(node):
    node.connect("device", will=Message("gone", b"x", retain=True, properties={"user": PAIRS})).close()
    assert retained_details(node, "gone") == {}
