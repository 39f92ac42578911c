"""The form of packets, and the end of a connection that breaks it."""

from __future__ import annotations

from tests.conformance.mqtt.scene import MALFORMED, NO_LOCAL, PROTOCOL_ERROR
from tests.support.mqtt import (
    AUTH,
    CONNACK,
    CONNECT,
    DISCONNECT,
    PINGREQ,
    PINGRESP,
    PUBACK,
    PUBCOMP,
    PUBLISH,
    PUBREC,
    PUBREL,
    SUBACK,
    UNSUBACK,
    Message,
    field,
    packet,
    properties,
)

BAD_STRINGS = (b"a\xc3(", b"a\xed\xa0\x80", b"a\xc0\xaf", b"a\0b")  # cut off, a surrogate, too long, U+0000
TOPIC_INVALID, FILTER_INVALID = 0x90, 0x8F


def raw_connect(scene, flags, *fields, name="MQTT", level=None):
    head = field(name) + bytes((level or scene.version, flags, 0, 0)) + properties(scene.version)
    return packet(CONNECT, head + b"".join(fields))


def test_the_first_packet_is_connect(scene):
    for data in (packet(PINGREQ), scene.publish_packet(), scene.subscribe_packet(("a", 0))):
        assert scene.refuses(data + scene.connect_packet()) is None


def test_a_second_connect_closes(scene):
    scene.closes(scene.connect_packet())


def test_another_protocol_name_closes(scene):
    scene.refuses(raw_connect(scene, 2, field("a"), name="MQTX"))


def test_another_protocol_level_is_refused(scene):
    for name, level in (("MQTT", 2), ("MQTT", 6), ("MQIsdp", 4)):
        client = scene.open()
        client.send(raw_connect(scene, 2, field("a"), name=name, level=level))
        assert [(each.kind, each.reason) for each in client.until_closed()] == [(CONNACK, 1)]


def test_the_reserved_connect_flag_closes(scene):
    scene.refuses(raw_connect(scene, 3, field("a")))


def test_will_qos_3_closes(scene):
    scene.refuses(scene.connect_packet(will=Message(scene.topic, qos=3)))


def test_will_options_without_a_will_close(scene):
    for flags in (0x08, 0x10, 0x20):
        scene.refuses(raw_connect(scene, 2 | flags, field("a")))


def test_the_fields_of_connect_match_its_flags(scene):
    will = properties(scene.version) + field("topic")
    scene.refuses(raw_connect(scene, 2))
    for flags, tail in (
        (0x04, b""),
        (0x04, will),
        (0x00, will + field("payload")),
        (0x80, b""),
        (0x00, field("joe")),
        (0xC0, field("joe")),
        (0x80, field("joe") + field("secret")),
    ):
        scene.refuses(raw_connect(scene, 2 | flags, field("a"), tail))


def test_a_password_needs_a_user_name(scene4):
    scene4.refuses(scene4.connect_packet(password="secret"))


def test_invalid_connect_properties_close(scene5):
    for given in ({"receive_maximum": 0}, {"maximum_packet_size": 0}, {"session_expiry": [1, 1]}, {"topic_alias": 1}):
        scene5.refuses(scene5.connect_packet(**given))


def test_invalid_strings_in_connect_close(scene):
    for bad in BAD_STRINGS:
        for options in ({"client_id": bad}, {"username": bad}, {"will": Message(bad, b"x")}):
            scene.refuses(scene.connect_packet(**options))


def test_invalid_strings_in_topics_close(scene):
    for bad in BAD_STRINGS:
        for data in (scene.publish_packet(topic=bad), scene.subscribe_packet((bad, 0)), scene.unsubscribe_packet(bad)):
            scene.closes(data)


def test_invalid_strings_in_properties_close(scene5):
    for bad in BAD_STRINGS:
        for given in ({"content_type": bad}, {"response_topic": bad}, {"user": (bad, "v")}, {"user": ("k", bad)}):
            scene5.closes(scene5.publish_packet(properties=given))


def _with_flags(data):
    return [bytes((data[0] ^ bit,)) + data[1:] for bit in (1, 2, 4, 8)]


def test_reserved_flags_of_requests_close(scene):
    for data in (scene.subscribe_packet(("a", 0)), scene.unsubscribe_packet("a"), packet(PUBREL, b"\0\1", 2)):
        for changed in _with_flags(data):
            scene.closes(changed)


def test_reserved_flags_of_other_packets_close(scene):
    for data in (packet(PINGREQ), *(packet(kind, b"\0\1") for kind in (PUBACK, PUBREC, PUBCOMP))):
        for changed in _with_flags(data):
            scene.closes(changed)
    for changed in _with_flags(scene.connect_packet()):
        scene.refuses(changed)


def test_reserved_flags_of_disconnect_are_a_violation(scene):
    watcher = scene.subscriber()
    for changed in _with_flags(packet(DISCONNECT)):
        reason = scene.closes(changed, client=scene.connect(will=Message(scene.topic, b"will")))
        assert reason == (MALFORMED if scene.version == 5 else None)
        assert watcher.message().payload == b"will"


def test_packet_identifier_0_closes(scene):
    scene.closes(scene.publish_packet(qos=1, id=0))
    scene.closes(scene.publish_packet(qos=2, id=0))
    scene.closes(scene.subscribe_packet(("a", 0), packet_id=0))
    scene.closes(scene.unsubscribe_packet("a", packet_id=0))


def test_qos_3_closes(scene):
    scene.closes(scene.publish_packet(qos=3))


def test_dup_with_qos_0_closes(scene):
    scene.closes(scene.publish_packet(duplicate=True))


def test_an_invalid_topic_name_closes(scene):
    for topic in ("", "a/+", "a/#", "a+b"):
        scene.closes(scene.publish_packet(topic=topic), TOPIC_INVALID)
        scene.refuses(scene.connect_packet(will=Message(topic, b"x")))


def test_a_wildcard_in_the_response_topic_closes(scene5):
    scene5.closes(scene5.publish_packet(properties={"response_topic": "a/#"}))


def test_a_subscription_identifier_in_publish_closes(scene5):
    scene5.closes(scene5.publish_packet(properties={"subscription_id": 1}))


def test_an_invalid_filter_closes(scene):
    for text in ("", "a#", "a/#/b", "#/", "a+", "a/+b", "++"):
        scene.closes(scene.subscribe_packet((text, 0)), FILTER_INVALID)
        scene.closes(scene.unsubscribe_packet(text), FILTER_INVALID)


def test_a_request_without_filters_closes(scene):
    scene.closes(scene.subscribe_packet())
    scene.closes(scene.unsubscribe_packet())


def test_invalid_subscription_options_close(scene):
    for options in (3, 0x30, 0x40, 0x80) if scene.version == 5 else (3, 4, 8, 0x10, 0x20, 0x40, 0x80):
        scene.closes(scene.subscribe_packet(("a", options)))


def test_an_invalid_shared_subscription_closes(scene5):
    for pair in (("$share/g/a", NO_LOCAL), ("$share//a", 0), ("$share/g", 0), ("$share/+/a", 0)):
        scene5.closes(scene5.subscribe_packet(pair))


def test_a_packet_that_clients_never_send_closes(scene):
    for data in (packet(0), packet(CONNACK, b"\0\0"), packet(SUBACK, b"\0\1\0"), packet(UNSUBACK, b"\0\1")):
        scene.closes(data)


def test_auth_without_a_method_closes(scene5):
    for flags in (0, 1):
        scene5.closes(packet(AUTH, b"\x19" + properties(5, {"authentication_method": "x"}), flags))


def test_an_undefined_reason_code_closes(scene5):
    for kind in (PUBACK, PUBREC, PUBREL, PUBCOMP):
        scene5.closes(packet(kind, b"\0\1\x05", 2 * (kind == PUBREL)))


def test_a_packet_above_the_announced_size_closes(scene5):
    client = scene5.connect()
    size = client.connack.properties["maximum_packet_size"]
    overhead = len(scene5.publish_packet(bytes(100_000), 1)) - 100_000
    assert client.publish(scene5.topic, b"x" * (size - overhead), qos=1) == 0
    scene5.closes(scene5.publish_packet(bytes(size), 1)[:100], 0x95, client=client)


def test_the_reason_code_names_the_kind_of_violation(scene5):
    """The codes are those of Mosquitto 2.1. A packet with an impossible length gets no answer."""
    for data, reason in (
        (scene5.publish_packet(qos=3), MALFORMED),
        (packet(PUBLISH, field("a") + b"\2\x7f\0"), MALFORMED),
        (packet(PUBLISH, field("a") + b"\1\1x"), MALFORMED),
        (scene5.publish_packet(properties={"maximum_qos": 1}), PROTOCOL_ERROR),
        (scene5.publish_packet(properties={"content_type": ["a", "a"]}), PROTOCOL_ERROR),
        (scene5.subscribe_packet(("a", 0), subscription_id=0), MALFORMED),
        (b"\0\x80\x80\x80\x80", PROTOCOL_ERROR),
        (b"\x30\x80\x80\x80\x80\1", None),
        (packet(PINGREQ, b"\0"), None),
    ):
        assert scene5.closes(data) == reason, data
    for options, reason in (({"client_id": "\1"}, 0x85), ({"username": "\1"}, None), ({"topic_alias": 1}, 0x82)):
        assert scene5.refuses(scene5.connect_packet(**options)) == reason


def test_a_message_has_the_shortest_form(scene):
    subscriber, publisher = scene.subscriber(), scene.connect()
    overhead = len(scene.publish_packet()) - 2
    for length in (overhead, 127, 128, 16_383, 16_384):
        data = scene.publish_packet(b"x" * (length - overhead))
        publisher.send(data)
        assert subscriber.read(len(data)) == data


def test_a_padded_length_is_accepted(scene4):
    client, data = scene4.connect(), scene4.publish_packet(qos=1)
    client.send(bytes((data[0], data[1] | 0x80, 0)) + data[2:])
    client.reply(PUBACK)


def test_packets_may_arrive_in_any_pieces(scene):
    data = scene.connect_packet() + scene.subscribe_packet((scene.topic, 0)) + scene.publish_packet(b"x" * 200)
    for size in (1, len(data)):
        client = scene.open()
        for at in range(0, len(data), size):
            client.send(data[at : at + size])
        assert client.next().kind == CONNACK
        client.reply(SUBACK)
        assert client.message().payload == b"x" * 200


def test_each_ping_is_answered(scene):
    client = scene.connect()
    client.send(packet(PINGREQ) * 3)
    assert client.read(6) == packet(PINGRESP) * 3
