"""QoS 1 and 2 in both directions, their order, and flow control."""

from __future__ import annotations

from tests.conformance.mqtt.brokers import LOGIN
from tests.conformance.mqtt.scene import payloads
from tests.support.mqtt import PUBACK, PUBCOMP, PUBREC, PUBREL, Message, Reply, packet

# ---- from the client


def test_qos_1_is_acknowledged_and_its_identifier_is_free_again(scene):
    subscriber, client = scene.subscriber(), scene.connect()
    for duplicate in (False, True):
        client.send(scene.publish_packet(b"x", 1, id=0xBEEF, duplicate=duplicate))
        assert client.reply(PUBACK) == Reply(PUBACK, 0xBEEF)
    assert [each.duplicate for each in scene.received(subscriber, client)] == [False, False]


def test_puback_reports_a_topic_without_subscribers(scene5):
    client = scene5.connect()
    for reason in (0x10, 0):
        client.send(scene5.publish_packet(qos=1))
        assert client.reply(PUBACK).reason == reason
        scene5.subscriber()


def test_qos_0_is_not_acknowledged(scene):
    client = scene.subscriber()
    client.publish(scene.topic, "x")
    assert client.next() == Message(scene.topic, b"x")
    assert client.pending() == []


def test_qos_2_is_delivered_once_until_its_release(scene):
    subscriber, client = scene.subscriber(), scene.connect()
    for payload in (b"first", b"second"):
        for duplicate in (False, True):
            client.send(scene.publish_packet(payload, 2, id=0xBEEF, duplicate=duplicate))
            assert client.reply(PUBREC) == Reply(PUBREC, 0xBEEF)
        client.acknowledge(PUBREL, 0xBEEF)
        assert client.reply(PUBCOMP) == Reply(PUBCOMP, 0xBEEF)
    assert payloads(scene.received(subscriber, client)) == [b"first", b"second"]


def test_qos_2_is_delivered_once_across_reconnects(scene):
    subscriber = scene.subscriber()
    scene.resume().send(scene.publish_packet(b"x", 2))
    for _ in range(2):
        client = scene.resume()
        client.send(scene.publish_packet(b"x", 2, duplicate=True))
        assert client.reply(PUBREC) == Reply(PUBREC, 1)
    for _ in range(2):
        client = scene.resume()
        client.acknowledge(PUBREL, 1)
        assert client.reply(PUBCOMP).id == 1
    assert subscriber.message().payload == b"x"
    assert scene.received(subscriber, client) == []


def test_a_refused_qos_2_message_frees_its_identifier(scene5):
    topic = f"allowed/{scene5.topic}"
    subscriber, client = scene5.subscriber(topic), scene5.connect(**LOGIN)
    for name, reason in (("forbidden/a", 0x87), (topic, 0)):
        client.send(scene5.publish_packet(qos=2, topic=name))
        assert client.reply(PUBREC).reason == reason
    client.acknowledge(PUBREL, 1)
    assert subscriber.message().topic == topic


def test_messages_and_acknowledgements_keep_their_order(scene):
    subscriber, client, numbers = scene.subscriber(), scene.connect(), range(20, 0, -1)
    for qos, kind in ((0, None), (1, PUBACK), (2, PUBREC)):
        client.send(*(scene.publish_packet(b"%d" % each, qos, id=each, retain=each % 3 == 0) for each in numbers))
        for each in numbers if qos else ():
            assert client.reply(kind).id == each
        for each in numbers if qos == 2 else ():
            client.acknowledge(PUBREL, each)
            assert client.reply(PUBCOMP).id == each
        assert payloads(scene.received(subscriber, client)) == [b"%d" % each for each in numbers]


# ---- to the client


def sent_to(scene, client, levels):
    """Subscribe, and return a message for each QoS in `levels`, unacknowledged."""
    client.subscribe(scene.topic, options=2)
    publisher = scene.connect()
    for number, qos in enumerate(levels):
        publisher.publish(scene.topic, str(number), qos)
    return [client.message(acknowledge=False) for _ in levels]


def test_new_messages_have_unused_identifiers(scene):
    (old,) = sent_to(scene, scene.resume(), [1])
    client = scene.resume()
    assert client.message(acknowledge=False).id == old.id
    messages = sent_to(scene, client, [1, 2, 1, 2])
    assert [(each.qos, each.duplicate) for each in messages] == [(1, False), (2, False)] * 2
    assert len({0, old.id, *(each.id for each in messages)}) == 6


def test_unacknowledged_messages_are_repeated_in_order_after_a_reconnect(scene):
    client = scene.resume()
    messages = sent_to(scene, client, [1, 2, 1, 2, 1, 0])[:-1]
    client.acknowledge(PUBACK, messages.pop(2).id)
    assert client.pending() == []
    for _ in range(2):
        client = scene.resume()
        assert [client.message(acknowledge=False) for _ in messages] == [m._replace(duplicate=True) for m in messages]
        assert client.pending() == []


def test_pubrel_is_repeated_in_place_of_its_message(scene):
    client = scene.resume()
    identifiers = [each.id for each in sent_to(scene, client, [2, 2, 2])]
    for each in identifiers:
        client.acknowledge(PUBREC, each)
    for _ in range(2):
        assert [client.reply(PUBREL) for _ in identifiers] == [Reply(PUBREL, each) for each in identifiers]
        assert client.pending() == []
        client = scene.resume()
    for _ in identifiers:
        client.acknowledge(PUBCOMP, client.reply(PUBREL).id)
    client.disconnect()
    assert scene.received(scene.resume()) == []


def test_a_failure_code_ends_the_delivery(scene5):
    client = scene5.resume(receive_maximum=2)
    for message in sent_to(scene5, client, [1, 2]):
        client.acknowledge(PUBACK if message.qos == 1 else PUBREC, message.id, 0x80)
    for message in sent_to(scene5, client, [1, 1]):
        client.acknowledge(PUBACK, message.id)
    client.disconnect()
    assert scene5.received(scene5.resume()) == []


def test_the_wrong_kind_of_acknowledgement_closes(scene):
    for qos, kind in ((1, PUBREC), (1, PUBCOMP), (2, PUBACK), (2, PUBCOMP)):
        client = scene.connect()
        (message,) = sent_to(scene, client, [qos])
        scene.closes(packet(kind, message.id.to_bytes(2)), client=client)


def test_a_delivery_is_completed_after_unsubscribe(scene):
    client = scene.resume()
    first, second = sent_to(scene, client, [2, 1])
    client.unsubscribe(scene.topic)
    client.acknowledge(PUBREC, first.id)
    client.acknowledge(PUBCOMP, client.reply(PUBREL).id)
    client.disconnect()
    assert scene.received(scene.resume()) == [second._replace(duplicate=True)]


# ---- the client's limits


def test_receive_maximum_limits_only_messages(scene5):
    client, publisher = scene5.connect(receive_maximum=2), scene5.connect()
    first, second = sent_to(scene5, client, [1, 2])
    witness = scene5.subscriber()
    for payload in ("third", "fourth"):
        publisher.publish(scene5.topic, payload, 1)
        witness.message()
    client.acknowledge(PUBREC, second.id)
    client.reply(PUBREL)
    assert client.subscribe(f"{scene5.name}/other") == (0,)
    assert client.publish(f"{scene5.name}/unheard", qos=2) == 0
    assert client.pending() == []
    for kind, message, payload in ((PUBACK, first, b"third"), (PUBCOMP, second, b"fourth")):
        client.acknowledge(kind, message.id)
        assert client.message(acknowledge=False).payload == payload
        assert client.pending() == []


def test_a_lower_receive_maximum_applies_to_repeated_messages(scene5):
    messages = sent_to(scene5, scene5.resume(), [1, 1, 1])
    client = scene5.resume(receive_maximum=1)
    for message in messages:
        assert client.message(acknowledge=False).id == message.id
        assert client.pending() == []
        client.acknowledge(PUBACK, message.id)


def test_a_message_above_the_clients_packet_size_is_dropped(scene5):
    publisher = scene5.connect()
    for qos in (0, 1, 2):
        client = scene5.subscriber(maximum_packet_size=100, receive_maximum=1)
        fitting = b"x" * (100 - len(scene5.publish_packet(qos=qos)))
        for payload in (fitting + b"x", fitting):
            publisher.publish(scene5.topic, payload, qos)
        assert payloads(scene5.received(client, publisher)) == [fitting]
