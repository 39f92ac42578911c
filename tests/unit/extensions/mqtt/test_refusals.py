"""A refusal makes a client repeat its message only while that can help, and leaves nothing behind."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.support.core import ALL, FakeClock, auth_for
from tests.support.mqtt import DISCONNECT, PUBACK, PUBREC, SUBACK, Message, Reply, connect_packet, publish_packet
from tests.support.mqtt_node import MqttNode, held_bytes
from tests.support.mqtt_packets import subscribe
from wampha.auth.steps import ProcedureResult
from wampha.extensions.mqtt import repeats
from wampha.extensions.mqtt.repeats import Repeats
from wampha.limits import KIB, Limits
from wampha.routing.rules.permissions import Authorizer

ABSENT = {"uri": "absent", "type": "dynamic", "decoder": "nobody.decode", "encoder": "nobody.encode"}
LARGE = Message("a", bytes(3 * KIB), 1, id=7)


def is_acknowledged(node, client_id="device"):
    with node.connect(client_id, 4) as client:
        client.send(publish_packet(4, Message("absent", b"x", 1, id=1)))
        try:
            return bool(client.reply(PUBACK))
        except EOFError:
            return False


def test_by_default_a_message_outlasts_any_outage():
    node = MqttNode(options={"payloads": [ABSENT]})
    for _ in range(15):
        assert not is_acknowledged(node)
        node.pass_time(61, step_s=61)


@pytest.mark.parametrize(("qos", "acknowledgement"), [(1, PUBACK), (2, PUBREC)])
def test_a_temporary_refusal_closes_the_connection_instead_of_acknowledging(qos, acknowledgement):
    node = MqttNode(options={"payloads": [ABSENT]})
    with node.connect("device", 4) as client:
        client.send(publish_packet(4, Message("absent", b"x", qos, id=1)))
        with pytest.raises(EOFError):
            client.reply(acknowledgement)


@pytest.mark.limit("mqtt.repeat_max_s")
def test_a_message_with_a_temporary_refusal_is_dropped_after_the_time_for_repetitions():
    node = MqttNode(options={"payloads": [ABSENT], "repeat_max_s": 600})
    for _ in range(10):
        assert not is_acknowledged(node)
        node.pass_time(61, step_s=61)
    assert not is_acknowledged(node, "other")
    assert is_acknowledged(node)
    assert "nobody.decode" in (cause := node.audited("mqtt_refused")[-1]["cause"]) and "mqtt.repeat_max_s" in cause
    assert not is_acknowledged(node)  # a new message with the same identifier


def test_refusals_that_are_far_apart_are_unrelated():
    clock = FakeClock()
    known = Repeats(clock, 100)
    for pause_s in (700, 3601, 700):
        assert not known.is_overdue("message")
        clock.advance(pause_s)
    assert not known.is_overdue("message")


def test_short_outages_do_not_add_up_for_a_device_that_reuses_its_packet_identifier():
    clock = FakeClock()
    known = Repeats(clock, 600)
    for pause_s in 3 * (1, 1200):  # the message gets through at its third attempt
        assert not known.is_overdue("message")
        clock.advance(pause_s)


# MQTT: the oldest refusal is forgotten, so its message closes one more connection
@pytest.mark.limit("_REFUSED_MESSAGES_MAX")
def test_only_the_latest_refusals_are_remembered(monkeypatch):
    monkeypatch.setattr(repeats, "_REFUSED_MESSAGES_MAX", 2)
    known = Repeats(FakeClock(), 600)
    assert [known.is_repeat(key) for key in "abacab"] == [False, False, True, False, True, False]


@pytest.mark.parametrize("websocket", [False, True])
@pytest.mark.parametrize("step", [1, 1000, 10_000])
@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (LARGE, 0x95),
        (Message("a/+", b"", 1, id=7), 0x81),
        (Message("", b"", 1, properties={"topic_alias": 1}, id=7), 0x82),
        (Message("a", b"", 1, properties={"response_topic": "#"}, id=7), 0x82),
    ],
    ids=["size", "topic", "alias", "property"],
)
def test_a_violation_closes_the_connection_and_its_repetition_is_refused(message, reason, step, websocket):
    node, data = MqttNode(options={"packet_bytes_max": KIB}), publish_packet(5, message)
    for name in ("other", "device"):
        with node.connect(name, websocket=websocket) as client:
            client.send(data)
            assert client.next() == Reply(DISCONNECT, reasons=(reason,))
    with node.client(websocket=websocket) as client:
        data = connect_packet("device") + subscribe(["#"]) + 2 * data + publish_packet(5, Message("next"))
        for at in range(0, len(data), step):
            client.send(data[at : at + step])
        assert client.message() == Message("next")
        assert [client._replies.pop() for _ in range(2)] == 2 * [Reply(PUBACK, 7, (0x83,))]
    assert "has repeated the message" in node.audited("mqtt_refused")[-1]["cause"]


@pytest.mark.limit("mqtt.filter_size")
def test_the_levels_of_a_filter_take_no_memory_of_their_own():
    node = MqttNode()
    with node.connect() as client:
        assert held_bytes(node, lambda: client.subscribe(*(f"a/+/{n}/{'ab/' * 60}#" for n in range(200)))) < 200 * 2000


def test_long_topics_stay_neither_in_aliases_nor_in_waiting_acknowledgements():
    node = MqttNode(options={"in_flight_max": 1})
    with node.connect() as client:
        client.send(*(publish_packet(5, Message("a", b"", 2, id=number)) for number in (1, 2)))  # the second one waits
        topic = "x" * 60_000
        packets = [publish_packet(5, Message(topic, b"", 1, False, {"topic_alias": n}, n + 2)) for n in range(1, 11)]
        assert held_bytes(node, lambda: client.send(*packets)) < 60_000
        assert client.publish("", topic_alias=1) == 0 and "uri_bytes_max" in node.audited("mqtt_refused")[-1]["cause"]


def test_a_filter_that_is_refused_late_leaves_no_subscription():
    node = MqttNode()
    with node.connect() as client:
        client.subscribe(*(f"a/+/{number}/#" for number in range(256)))
        (session,) = node.core.router.session_manager.sessions.values()
        client.publish("a", "old", 1, retain=True)
        client.send(subscribe(["b"]))
        client.reply(SUBACK)
        node.core.ledger.hold = True
        client.send(subscribe(["c", "a/#"]))
        node.rest()
        node.core.ledger.hold = False
        node.core.ledger.commit()
        assert client.reply(SUBACK).reasons == (0, 0x97)
        node.pass_time(0.2)
        assert client.pending() == [] and sorted(session.subscriptions.values()) == ["a.", "b", "c"]


@pytest.mark.parametrize("error", ["app.bad_address", "wamp.error.runtime_error"])
def test_the_log_omits_the_text_of_a_payload_check(error):
    node = MqttNode(permissions=[replace(ALL, payload="wampha.x.check")])
    refusal = ProcedureResult(error=error, text="ann@example.com is no address")
    node.core.router.local_procedures.replace("wampha.x.", {"check": lambda _, answer: answer(refusal)})
    if error.startswith("app"):
        node.connect(version=4, will=Message("a", b"x"))
        requests = ["will", "PUBLISH"]
    else:
        node.connect(version=5, will=Message("a", b"x"), reason=0x83)
        requests = ["will", "CONNECT", "PUBLISH"]
    with node.connect(version=5) as client:
        assert client.publish("a", qos=1) != 0
    assert [each["request"] for each in node.audited("mqtt_refused")] == requests
    assert "example.com" not in str(node.core.audit)


def test_a_will_above_the_limit_is_a_lasting_refusal_and_a_full_realm_is_not():
    node, will = MqttNode(Limits(realm_testaments_max=1)), Message("a", bytes(17_000))
    node.connect(version=5, will=will, reason=0x83)
    with node.client(4) as client:
        client.send(connect_packet("", 4, will=will))
        assert client.until_closed() == []  # MQTT 3.1.1 has no return code for it
    assert "testament_bytes_max" in node.audited("mqtt_refused")[-1]["cause"]
    node.connect(will=Message("a"))
    for version in (4, 5):
        with node.client(version) as client:
            client.send(connect_packet("", version, will=Message("a")))
            assert client.until_closed() == []  # MQTT.js would never reconnect after a CONNACK


def test_an_old_client_connects_without_a_forbidden_will_and_with_repeat_max_s_without_a_large_one():
    forbidding = MqttNode(permissions=[replace(ALL, uri="open.", match="prefix")])
    forbidding.connect(version=4, will=Message("closed/a"))
    dropping = MqttNode(options={"repeat_max_s": 600})
    dropping.connect(version=4, will=Message("a", bytes(17_000)))
    for node in (forbidding, dropping):
        assert [each["request"] for each in node.audited("mqtt_refused")] == ["will"]


def test_there_are_no_shared_subscriptions_without_durable_sessions():
    node = MqttNode(options={"durable_sessions": False})
    assert node.connect().connack.properties["shared_available"] == 0
    assert node.connect().subscribe("$share/group/x") == (0x9E,)
    assert node.connect(version=4).subscribe("$share/group/x") == (0x80,)


@pytest.mark.parametrize("error", ["app.error", "wamp.error.timeout"])
@pytest.mark.parametrize(("options", "is_dropped"), [({}, False), ({"repeat_max_s": 600}, True)])
def test_by_default_an_authorizers_error_drops_no_message(error, options, is_dropped):
    node = MqttNode(options=options, roles={"asked": Authorizer("authorize", 60)})
    node.service.listener_auth = auth_for("asked")
    backend = node.core.join()
    backend.register("authorize")
    node.rest()
    for _ in range(11):
        with node.connect("device", 4) as client:
            client.send(publish_packet(4, Message("a", b"x", 1, id=1)))
            node.rest()
            backend.error(backend.take()[-1].request, error)
            node.rest()
        node.pass_time(61, step_s=61)
    assert ["repeat_max_s" in each["cause"] for each in node.audited("mqtt_refused")].count(True) == is_dropped
