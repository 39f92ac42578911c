"""Before MQTT 5.0, a refused message is acknowledged only if it is forbidden or invalid (rule 576)."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from tests.support.core import ALL, auth_for
from tests.support.disruptions import disruption_counts, largest_share
from tests.support.mqtt import PUBACK, PUBREC, Message, publish_packet
from tests.support.mqtt_node import MqttNode, held_bytes
from tests.unit.extensions.mqtt.durable import allowing, stalled, subscriber, taken
from wampha.auth.steps import ProcedureResult
from wampha.extensions.mqtt.unanswered import RECOUNT_S
from wampha.limits import KIB, Limits
from wampha.messages.payload import Payload
from wampha.routing.access.policy_reload import NO_PERMISSIONS
from wampha.routing.rules.permissions import Authorizer

NOTE = "mqtt_messages_unanswered"
ACKNOWLEDGEMENTS = {1: PUBACK, 2: PUBREC}
INVALID = {
    "reserved topic": Message("wamp/a"),
    "long topic": Message("x" * 1100),
    "payload type": Message("native", b"no JSON"),
    "misspelt receiver list": Message("native", b'{"args": [1], "eligible_authids": ["ann"]}'),
    "null receiver list": Message("native", b'{"args": [1], "eligible_authid": null}'),
    "payload check": Message("checked/no"),
    "own error of a check": Message("checked/own"),
    "standard error of a check": Message("checked/standard"),
    "decoder": Message("coded/own", b"x"),
}
LASTING = {
    "too large to queue": Message("cmd", bytes(70 * KIB)),
    "too large to check": Message("checked/large"),
    "too large for a decoder": Message("coded/large", b"x"),
    "too many elements": Message("native", b'{"args": [%b1]}' % (b"1," * 1000)),
    "failing check": Message("checked/failing"),
}
RESULTS = {  # by the last level of the topic
    "no": ProcedureResult(False),
    "own": ProcedureResult(error="app.bad_reading"),
    "standard": ProcedureResult(error="wamp.error.invalid_payload"),
    "large": ProcedureResult(error="wamp.error.payload_size_exceeded"),
    "failing": ProcedureResult(error="wamp.error.unavailable", is_lasting=True),
}


def node_with_refusals(**options):
    permissions = [ALL, replace(ALL, uri="checked.", match="prefix", payload="wampha.x.judge")]
    coded = {"uri": "coded.*", "type": "dynamic", "decoder": "wampha.x.judge", "encoder": "nobody.encode"}
    options = {"payloads": [{"uri": "native", "type": "native"}, coded], **options}
    limits = Limits(client_queue_bytes_max=64 * KIB, message_elements_max=1000)
    node = MqttNode(limits, options, permissions=permissions)
    node.core.router.local_procedures.replace("wampha.x.", {"judge": judge})
    return node


def judge(call, done):
    """Answer as a payload check or a decoder. The second argument is the URI or the topic."""
    done(RESULTS[re.split("[./]", call.args[1])[-1]])


def packet(message, qos, packet_id=100):
    return publish_packet(4, message._replace(qos=qos, id=packet_id))


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.parametrize("cause", LASTING)
def test_a_lasting_refusal_gets_no_answer_and_later_messages_pass(cause, qos):
    node = node_with_refusals()
    reader = subscriber(node, "#", name="reader")
    for _ in range(2):  # its library repeats the message
        with node.connect("device", 4, clean=False) as device:
            device.send(packet(LASTING[cause], qos), packet(LASTING[cause], qos))
            device.publish("cmd", "next", qos)  # it fails if another acknowledgement comes first
        assert taken(node, reader) == ["next"]
    assert "'device' waits for 2 acknowledgement(s)" in largest_share(node.core.counters, NOTE).cause


@pytest.mark.parametrize("qos", [1, 2])
@pytest.mark.parametrize("cause", INVALID)
def test_an_invalid_message_is_acknowledged_and_reported(cause, qos):
    node = node_with_refusals()
    reader = subscriber(node, "#", name="reader")
    device = node.connect("device", 4)
    device.publish(INVALID[cause].topic, INVALID[cause].payload, qos)
    device.publish("cmd", "next", qos)
    assert taken(node, reader) == ["next"]
    assert [each["reason"] for each in node.audited("mqtt_refused")] in (["0x90"], ["0x99"])
    assert NOTE not in disruption_counts(node.core.counters)


@pytest.mark.parametrize("cause", INVALID)
def test_a_client_connects_without_its_invalid_will(cause):
    node = node_with_refusals()
    node.connect("device", 4, will=INVALID[cause])
    assert [each["request"] for each in node.audited("mqtt_refused")] == ["will"]


@pytest.mark.parametrize("topic", ["a/+", "a/\1", ""])
def test_a_topic_that_mqtt_forbids_closes_one_connection_and_is_then_acknowledged(topic):
    node = MqttNode()
    with node.connect("device", 4) as device:
        device.send(packet(Message(topic), 1))
        assert device.until_closed() == []
    with node.connect("device", 4) as device:
        device.send(packet(Message(topic), 1))
        assert device.reply(PUBACK).id == 100


@pytest.mark.parametrize("cause", LASTING)
def test_mqtt_5_gets_a_reason_code(cause):
    node = node_with_refusals()
    reader = subscriber(node, "#", name="reader")
    assert node.connect().publish(LASTING[cause].topic, LASTING[cause].payload, 1) == 0x83
    assert taken(node, reader) == []
    assert NOTE not in disruption_counts(node.core.counters)


@pytest.mark.parametrize("cause", LASTING)
def test_with_repeat_max_s_it_is_acknowledged_and_dropped(cause):
    node = node_with_refusals(repeat_max_s=600)
    reader = subscriber(node, "#", name="reader")
    node.connect("device", 4).publish(LASTING[cause].topic, LASTING[cause].payload, 1)
    assert taken(node, reader) == []


@pytest.mark.parametrize("qos", [1, 2])
def test_an_oversized_packet_closes_one_connection_and_then_gets_no_answer(qos):
    node = MqttNode(options={"packet_bytes_max": KIB})
    large = packet(Message("a", bytes(3 * KIB)), qos)
    with node.connect("device", 4) as device:
        device.send(large)
        assert device.until_closed() == []
    with node.connect("device", 4) as device:
        device.send(large)
        device.publish("a", "next", qos)
    assert "mqtt.packet_bytes_max" in largest_share(node.core.counters, NOTE).cause


@pytest.mark.parametrize("qos", [1, 2])
def test_a_forbidden_message_is_acknowledged(qos):
    node = MqttNode(permissions=allowing("open"))
    node.connect("device", 4).publish("closed", "x", qos)
    assert NOTE not in disruption_counts(node.core.counters)


def test_a_session_that_a_reload_is_ending_has_no_message_acknowledged():
    node = MqttNode()
    device = node.connect("device", 4)
    (session,) = node.core.router.session_manager.sessions.values()
    session.permissions = NO_PERMISSIONS
    device.send(packet(Message("a"), 1))
    assert device.pending() == []  # it fails if PUBACK comes first


def test_an_authorizers_wrong_answer_drops_no_message():
    node = MqttNode(roles={"asked": Authorizer("authorize", 60)})
    node.service.listener_auth = auth_for("asked")
    backend = node.core.join()
    backend.register("authorize")
    device = node.connect("device", 4)
    device.send(packet(Message("a"), 1))
    node.rest()
    backend.result(backend.take()[-1].request, Payload.of(["perhaps"]))
    assert device.pending() == []
    assert "the authorizer has failed" in largest_share(node.core.counters, NOTE).cause


def test_a_repetition_with_qos_2_shares_the_refusal_of_its_pending_first_copy():
    node = node_with_refusals()
    subscriber(node, name="reader")
    device = node.connect("device", 4)
    large = packet(LASTING["too large to queue"], 2)
    with stalled(node):
        device.send(packet(Message("cmd"), 1, 1), large, large)
        node.rest()
    assert device.reply(PUBACK).id == 1
    assert device.pending() == []


def test_the_note_is_renewed_as_long_as_the_connection_lasts():
    node = node_with_refusals()
    with node.connect("device", 4) as device:
        device.send(packet(LASTING["failing check"], 1))
        node.pass_time(3 * RECOUNT_S, step_s=RECOUNT_S)
    node.pass_time(3 * RECOUNT_S, step_s=RECOUNT_S)
    share = largest_share(node.core.counters, NOTE)
    assert (share.count, share.uri) == (4, "checked/failing")


def test_unanswered_messages_take_no_memory():
    node = node_with_refusals()
    device = node.connect("device", 4, clean=False)
    packets = [packet(LASTING["failing check"], 2, number) for number in range(1, 401)]
    device.send(*packets[:100])
    node.rest()
    assert held_bytes(node, lambda: device.send(*packets[100:])) < 10_000
