"""CONNECT, CONNACK, kept sessions and wills."""

from __future__ import annotations

import string

import pytest

from tests.conformance.mqtt.brokers import IS_DURABLE, LOGIN
from tests.conformance.mqtt.scene import AS_PUBLISHED, FAILURE, payloads
from tests.support.mqtt import (
    CONNACK,
    DISCONNECT,
    PINGREQ,
    PUBACK,
    PUBCOMP,
    PUBREC,
    PUBREL,
    SUBACK,
    UNSUBACK,
    Message,
    Reply,
    packet,
)
from tests.support.skips import NOT_SHARED

TAKEN_OVER = 0x8E

# ---- CONNECT and CONNACK


def test_connect_with_all_fields_gets_one_connack_first(scene):
    topic = f"allowed/{scene.topic}"
    watcher, client = scene.subscriber(topic), scene.open()
    client.send(scene.connect_packet(will=Message(topic, b"will"), **LOGIN), packet(PINGREQ))
    connack = client.next()
    assert (connack.kind, connack.reason, connack.present) == (CONNACK, 0, False)
    assert client.read(2) == b"\xd0\0"
    client.close()
    assert watcher.message() == Message(topic, b"will")


def test_connack_announces_no_restriction_and_nothing_unasked(scene5):
    announced = scene5.connect(keep_alive=60).connack.properties
    assert announced.pop("shared_available", 1) == IS_DURABLE  # the only restriction
    assert announced == {"topic_alias_maximum": 10, "maximum_packet_size": 2_000_000, "receive_maximum": 20}


def test_the_required_client_ids_are_accepted(scene):
    characters = string.digits + string.ascii_letters
    for client_id in ("0", characters[:23], characters[23:46], characters[46:]):
        scene.connect(client_id).disconnect()


def test_clients_without_an_id_are_distinct(scene):
    clients = [scene.connect("") for _ in range(4)]
    assert [each.pending() for each in clients] == [[]] * 4


def test_an_assigned_client_id_names_the_session(scene5):
    first, second = (scene5.connect("", session_expiry=600) for _ in range(2))
    assigned = first.connack.properties["assigned_client_id"]
    assert assigned != second.connack.properties["assigned_client_id"]
    first.disconnect()
    assert scene5.connect(assigned, clean=False).connack.present


def test_a_kept_session_needs_a_client_id(scene4):
    assert scene4.connect("", clean=False, reason=2).until_closed() == []


def test_a_refused_client_is_closed_and_has_no_effect(scene):
    topic = f"allowed/{scene.topic}"
    watcher, holder, client = scene.subscriber(topic), scene.resume(**LOGIN), scene.open()
    wrong = scene.connect_packet(clean=False, username=LOGIN["username"], password="wrong", will=Message(topic, b"x"))
    client.send(wrong, scene.publish_packet(b"x", topic=topic))
    (connack,) = client.until_closed()
    assert (connack.kind, connack.present) == (CONNACK, False)
    assert connack.reason in ((0x86, 0x87) if scene.version == 5 else (4, 5))
    assert scene.received(watcher) == holder.pending() == []


def test_an_unknown_authentication_method_is_refused(scene5):
    assert scene5.refuses(scene5.connect_packet(authentication_method="unknown")) in (0x87, 0x8C)


def test_a_second_connection_closes_the_first(scene):
    first, second = scene.connect(scene.name), scene.connect(scene.name)
    assert first.until_closed() == ([Reply(DISCONNECT, 0, (TAKEN_OVER,))] if scene.version == 5 else [])
    assert second.pending() == []


def test_nothing_after_disconnect_is_handled(scene):
    watcher, client = scene.subscriber(), scene.connect(scene.name)
    client.send(scene.publish_packet(b"before"), packet(DISCONNECT), scene.publish_packet(b"after"), packet(PINGREQ))
    assert client.until_closed() == []
    assert watcher.message().payload == b"before"
    assert scene.received(watcher, scene.connect(scene.name)) == []


def test_a_client_may_publish_and_leave_without_waiting(scene):
    watcher, client = scene.subscriber(), scene.open()
    client.send(scene.connect_packet(), scene.publish_packet(b"x", retain=True), packet(DISCONNECT))
    client.close()
    assert watcher.message().payload == b"x"


# ---- kept sessions


def test_a_kept_session_has_its_subscriptions_and_missed_messages(scene):
    client, publisher = scene.resume(), scene.connect()
    assert not client.connack.present
    client.subscribe(scene.topic, options=2)
    for leave in ("disconnect", "close"):
        getattr(client, leave)()
        for qos in (1, 2):
            publisher.publish(scene.topic, leave, qos)
        assert not scene.connect(clean=False).connack.present
        client = scene.resume()
        assert client.connack.present
        assert [(each.payload.decode(), each.qos) for each in scene.received(client)] == [(leave, 1), (leave, 2)]
        client.pending()  # the node has read the acknowledgements
    publisher.publish(scene.topic, "live")
    assert client.message().payload == b"live"


def test_a_clean_start_discards_the_session(scene):
    old, publisher = scene.resume(), scene.connect()
    old.subscribe(scene.topic, options=1)
    old.disconnect()
    publisher.publish(scene.topic, "queued", 1)
    client = scene.connect(scene.name)
    publisher.publish(scene.topic, "live", 1)
    assert not client.connack.present
    assert scene.received(client, publisher) == []
    client.disconnect()
    assert not scene.resume().connack.present


def test_a_session_that_is_not_kept_ends_with_a_takeover(scene):
    scene.connect(scene.name).subscribe(scene.topic)
    client, publisher = scene.resume(), scene.connect()
    publisher.publish(scene.topic)
    assert (client.connack.present, scene.received(client, publisher)) == (False, [])


def test_disconnect_can_end_a_session_but_not_keep_one(scene5):
    scene5.resume().disconnect(session_expiry=0)
    client = scene5.resume(session_expiry=0)
    assert not client.connack.present
    assert scene5.closes(packet(DISCONNECT, b"\0\5\x11\0\0\0\x3c"), client=client)
    assert not scene5.resume().connack.present


def test_a_session_continues_in_another_version(scene5):
    client = scene5.resume()
    client.subscribe(scene5.topic, options=1, subscription_id=7)
    client.disconnect()
    scene5.connect().publish(scene5.topic, "x", 1, content_type="text/plain")
    assert scene5.resume(version=4).message()._replace(id=0) == Message(scene5.topic, b"x", 1)


def test_mqtt_3_1_has_sessions_and_every_qos(scene3):
    client = scene3.resume()
    client.send(bytes((0x8A,)) + scene3.subscribe_packet((scene3.topic, 2))[1:])  # with DUP
    assert client.reply(SUBACK).reasons == (2,)
    client.disconnect()
    publisher = scene3.connect()
    for qos in (1, 2):
        publisher.publish(scene3.topic, "x", qos)
    client = scene3.resume()
    assert not client.connack.present  # this version lacks the flag
    assert [client.message().qos for _ in range(2)] == [1, 2]
    scene3.connect("", reason=2)


# ---- wills


def test_a_will_is_published_once_when_the_connection_is_lost(scene):
    watcher = scene.subscriber()
    for qos in (0, 1, 2):
        scene.resume(will=Message(scene.topic, b"\xffwill", qos)).close()
        assert watcher.message()._replace(id=0) == Message(scene.topic, b"\xffwill", qos)
    scene.resume().close()
    assert scene.received(watcher, scene.connect(scene.name)) == []
    assert scene.retained(scene.topic) == []


def test_a_violation_publishes_the_will(scene):
    watcher = scene.subscriber()
    scene.closes(scene.publish_packet(qos=3), client=scene.connect(will=Message(scene.topic, b"will")))
    assert watcher.message().payload == b"will"


def test_disconnect_discards_the_will(scene):
    watcher = scene.subscriber()
    for start in (scene.resume, lambda **options: scene.connect(scene.name, **options)):
        start(will=Message(scene.topic, b"will")).disconnect()
        assert scene.received(watcher, scene.connect(scene.name)) == []


def test_disconnect_can_ask_for_the_will(scene5):
    watcher = scene5.subscriber()
    scene5.connect(will=Message(scene5.topic, b"will")).disconnect(4)
    assert watcher.message().payload == b"will"


def test_a_will_can_be_retained(scene):
    watcher = scene.subscriber()
    for payload, expected in ((b"offline", [(b"offline", 1, True)]), (b"", [])):
        scene.connect(will=Message(scene.topic, payload, 1, True)).close()
        assert watcher.message()._replace(id=0) == Message(scene.topic, payload, 1)
        assert [each[1:4] for each in scene.retained(scene.topic)] == expected


def test_the_old_will_precedes_the_new_connections_messages(scene):
    watcher, will = scene.subscriber(), Message(scene.topic, b"offline", 1, True)
    scene.resume(will=will)
    client = scene.resume(will=will)
    client.publish(scene.topic, "online", 1, True)
    assert payloads(scene.received(watcher, client)) == [b"offline", b"online"]
    assert payloads(scene.retained(scene.topic)) == [b"online"]


def test_a_will_keeps_its_properties(scene5):
    given = {"content_type": "a", "response_topic": "b", "correlation_data": b"\xff", "payload_format": 1}
    will = Message(scene5.topic, b"will", 0, True, {**given, "user": [("z", "1"), ("a", "2"), ("z", "0")]})
    watcher = scene5.subscriber(options=AS_PUBLISHED)
    scene5.connect(will=will).close()
    assert watcher.message() == will


def test_a_reconnect_cancels_a_delayed_will(scene5):
    watcher, will = scene5.subscriber(), Message(scene5.topic, b"will", properties={"will_delay": 500})
    scene5.resume(will=will).disconnect(4)
    scene5.resume(will=will)
    scene5.resume().disconnect(session_expiry=0)
    assert scene5.received(watcher, scene5.connect(scene5.name)) == []


def test_the_end_of_a_session_publishes_a_delayed_will(scene5):
    watcher, will = scene5.subscriber(), Message(scene5.topic, b"will", properties={"will_delay": 500})
    scene5.connect(will=will).close()
    assert watcher.message() == Message(scene5.topic, b"will")
    scene5.resume(will=will).disconnect(4)
    scene5.connect(scene5.name)
    assert watcher.message() == Message(scene5.topic, b"will")


# ---- refused requests


def test_a_forbidden_message_is_acknowledged_and_dropped(scene):
    topic = f"forbidden/{scene.topic}"
    watcher, client = scene.subscriber(topic), scene.connect(**LOGIN)
    assert [client.publish(topic, "x", qos) for qos in (0, 1, 2)] == (
        [0, 0x87, 0x87] if scene.version == 5 else [0] * 3
    )
    assert client.pending() == scene.received(watcher) == []


def test_a_forbidden_filter_fails_in_its_place(scene):
    client = scene.connect(**LOGIN)
    client.send(scene.subscribe_packet(("allowed/a", 1), ("forbidden/a", 1), ("allowed/b", 2)))
    assert client.reply(SUBACK).reasons == (1, 0x87 if scene.version == 5 else FAILURE, 2)


def test_a_group_shares_its_messages_or_is_refused(scene):
    members, shared = [scene.connect(), scene.connect()], f"$share/group/{scene.topic}"
    reasons = [member.subscribe(shared, options=qos)[0] for qos, member in enumerate(members)]
    if not IS_DURABLE:
        assert set(reasons) == {0x9E if scene.version == 5 else FAILURE}
        return
    publisher, sent = scene.connect(), [b"%d" % number for number in range(6)]
    for payload in sent:
        publisher.publish(scene.topic, payload, 1)
    shares = [[member.message() for _ in range(3)] for member in members]
    assert [{each.qos for each in share} for share in shares] == [{0}, {1}]
    assert sorted(payloads(shares[0] + shares[1])) == sent


def test_a_message_that_a_member_refuses_goes_to_no_other(scene5):
    if not IS_DURABLE:
        pytest.skip(NOT_SHARED)
    first = scene5.subscriber(shared := f"$share/group/{scene5.topic}", options=1)
    scene5.connect().publish(scene5.topic, "refused", 1)
    first.acknowledge(PUBACK, first.message(acknowledge=False).id, FAILURE)
    second = scene5.subscriber(shared, options=1)
    first.unsubscribe(shared)
    scene5.connect().publish(scene5.topic, "next", 1)
    assert second.message().payload == b"next"


@pytest.mark.parametrize(("limit", "value"), [("maximum_packet_size", 24), ("request_problem_information", 0)])
def test_limited_answers_have_no_properties(scene5, limit, value):
    client = scene5.connect(**LOGIN, **{limit: value})
    assert not {"reason_string", "user"} & set(client.connack.properties)
    for data, kind in (
        (scene5.publish_packet(qos=1, topic="forbidden/a"), PUBACK),
        (scene5.publish_packet(qos=2, topic="forbidden/a"), PUBREC),
        (packet(PUBREC, b"\0\7"), PUBREL),
        (packet(PUBREL, b"\0\7", 2), PUBCOMP),
        (scene5.subscribe_packet(("forbidden/a", 0)), SUBACK),
        (scene5.unsubscribe_packet("forbidden/b"), UNSUBACK),
        (scene5.publish_packet(properties={"topic_alias": 0}), DISCONNECT),
    ):
        client.send(data)
        assert client.reply(kind).properties is None
