"""Filters, subscription options, retained messages and the properties of messages."""

from __future__ import annotations

from itertools import permutations

from tests.conformance.mqtt.scene import AS_PUBLISHED, IF_NEW, NO_LOCAL, NO_RETAINED, payloads
from tests.support.mqtt import SUBACK, UNSUBACK, Message, Reply

ALIAS_INVALID = 0x94
# A filter, and the topics that it matches. N is the scene's name.
MATCHES = {
    "N/a": "N/a",
    "N/+": "N/ N/a N/ab",
    "N/+/b": "N//b N/a/b",
    "N/a/#": "N/a N/a/ N/a/b N/a/b/c",
    "N/+/+/#": "N//b N/a/ N/a/b N/a/b/c",
    "N/#": "N N/ N//b N/a N/a/ N/a/b N/a/b/c N/ab",
    "+/N/#": "/N b/N/a",
    "+/N": "/N",
    "$test/N/#": "$test/N $test/N/a",
}
TOPICS = sorted({topic for topics in MATCHES.values() for topic in topics.split()} | {"Nx/a"})

# ---- filters


def test_filters_match_live_and_retained_messages(scene):
    def matched(subscriber):
        return sorted(each.topic.replace(scene.name, "N") for each in scene.received(subscriber, publisher))

    publisher = scene.connect()
    live = {text: scene.subscriber(text.replace("N", scene.name)) for text in MATCHES}
    for topic in TOPICS:
        publisher.publish(topic.replace("N", scene.name), "x", 1, True)
    for text, topics in MATCHES.items():
        assert matched(live[text]) == topics.split(), text
        assert matched(scene.subscriber(text.replace("N", scene.name))) == topics.split(), text


def test_a_leading_wildcard_skips_dollar_topics(scene):
    subscriber, publisher = scene.subscriber("#", f"+/{scene.name}", options=0), scene.connect()
    for topic in (f"$test/{scene.name}", f"test/{scene.name}"):
        publisher.publish(topic, "x", 1)
    topics = {each.topic for each in scene.received(subscriber, publisher) if scene.name in each.topic}
    assert topics == {f"test/{scene.name}"}


def test_topics_are_never_normalized(scene):
    levels = ("a", "A", "\ufeffa", "a ", "a b", "a%20b", "a.b", "a/b", "a//b", "%", "", "*", "\xe9", "e\u0301", "😀")
    topics = [f"{scene.name}/{level}" for level in levels]
    subscriber, publisher = scene.connect(), scene.connect()
    for topic in topics:
        subscriber.subscribe(topic)
        for other in topics:
            publisher.publish(other, other)
        assert scene.received(subscriber, publisher) == [Message(topic, topic.encode())]
        subscriber.unsubscribe(topic)


def test_payloads_arrive_unchanged(scene):
    sent = [b' {"a": 1.0e0,  "a": 2}\n', b'{"a":1e999}', b'["\\u0000AAAA"]', b'["\\ud800"]', b"[NaN]", b"[1,", b"007"]
    sent += [b"[%d]" % 2**70, b"[" * 500 + b"]" * 500, b"\0AAAA", b"\xef\xbb\xbfa", bytes(range(256)), b"x" * 60_000]
    subscriber, publisher = scene.subscriber(f"{scene.name}/+"), scene.connect()
    for number, payload in enumerate(sent):
        assert publisher.publish(f"{scene.name}/{number}", payload, 1, True) == 0
    assert payloads(scene.received(subscriber, publisher)) == sent
    assert sorted(payloads(scene.retained(f"{scene.name}/+"))) == sorted(sent)


# ---- SUBSCRIBE and UNSUBSCRIBE


def test_suback_answers_each_filter_in_order(scene):
    client, publisher, wanted = scene.connect(), scene.connect(), (2, 0, 1)
    client.send(scene.subscribe_packet(*((f"{scene.name}/{qos}", qos) for qos in wanted), packet_id=0xBEEF))
    assert client.reply(SUBACK) == Reply(SUBACK, 0xBEEF, wanted)
    for qos in wanted:
        publisher.publish(f"{scene.name}/{qos}", qos=2)
    assert tuple(each.qos for each in scene.received(client, publisher)) == wanted


def test_a_message_has_the_lower_qos(scene):
    subscribers, publisher = [scene.subscriber(options=qos) for qos in (0, 1, 2)], scene.connect()
    for qos in (0, 1, 2):
        publisher.publish(scene.topic, qos=qos)
    got = [[each.qos for each in scene.received(subscriber, publisher)] for subscriber in subscribers]
    assert got == [[0, 0, 0], [0, 1, 1], [0, 1, 2]]


def test_overlapping_filters_give_the_highest_qos(scene):
    for low, high in permutations(("/x", "/+", "/#", "/+/#"), 2):
        client = scene.subscriber(scene.name + low, options=0)
        client.subscribe(scene.name + high, options=2)
        client.publish(scene.topic, qos=2)
        assert max(each.qos for each in scene.received(client, client)) == 2
        client.disconnect()


def test_the_same_filter_replaces_its_subscription(scene):
    publisher = scene.connect()
    publisher.publish(scene.topic, "old", 1, True)
    client = scene.subscriber(options=0)
    client.subscribe(scene.topic, options=1)
    publisher.publish(scene.topic, "new", 1)
    assert [each[1:4] for each in scene.received(client, publisher)] == [
        (b"old", 0, True),
        (b"old", 1, True),
        (b"new", 1, False),
    ]


def test_a_replacement_loses_no_message(scene):
    client, publisher, sent = scene.subscriber(options=0), scene.connect(), [b"%d" % each for each in range(50)]
    for payload in sent:
        client.send(scene.subscribe_packet((scene.topic, 0)))
        publisher.publish(scene.topic, payload)
        client.reply(SUBACK)
    assert payloads(scene.received(client, publisher)) == sent


def test_unsubscribe_removes_exactly_its_filters(scene):
    a, b, c, below = (f"{scene.name}/{level}" for level in ("a", "b", "c", "c/#"))
    client, publisher = scene.subscriber(a, b, c, below), scene.connect()
    client.send(scene.unsubscribe_packet(a, below, f"{scene.name}/+", packet_id=0xBEEF))
    assert client.reply(UNSUBACK) == Reply(UNSUBACK, 0xBEEF, (0, 0, 0x11) if scene.version == 5 else ())
    assert client.unsubscribe(a) == ((0x11,) if scene.version == 5 else ())
    for topic in (a, b, c, f"{c}/d"):
        publisher.publish(topic)
    assert [each.topic for each in scene.received(client, publisher)] == [b, c]


def test_no_local_omits_own_messages(scene5):
    client = scene5.resume()
    client.subscribe(scene5.topic, options=NO_LOCAL)
    other = scene5.subscriber(options=NO_LOCAL)
    for _ in range(2):
        client.publish(scene5.topic, "own")
        assert other.message().payload == b"own"
        other.publish(scene5.topic, "other")
        assert payloads(scene5.received(client, other)) == [b"other"]
        client.pending()
        client = scene5.resume()


def test_messages_have_their_subscription_identifiers(scene5):
    def identifiers():
        found = scene5.received(client, publisher)
        return sorted(number for each in found for number in (each.properties or {}).get("subscription_id", ()))

    client, publisher = scene5.connect(), scene5.connect()
    publisher.publish(scene5.topic, "x", 1, True)
    for text, number in (("/x", 1), ("/#", 2**28 - 1), ("/y", 3)):
        client.subscribe(scene5.name + text, subscription_id=number)
    assert identifiers() == [1, 2**28 - 1]
    publisher.publish(scene5.topic)
    assert identifiers() == [1, 2**28 - 1]
    client.subscribe(scene5.topic, options=NO_RETAINED)
    publisher.publish(scene5.topic)
    assert identifiers() == [2**28 - 1]


# ---- retained messages


def test_the_last_retained_message_outlives_its_session(scene):
    for qos in (2, 1, 0):
        watcher, publisher = scene.subscriber(), scene.connect()
        publisher.publish(scene.topic, f"qos {qos}", qos, True)
        publisher.publish(scene.topic, "not retained", 1)
        publisher.publish(scene.topic, "", 1)
        publisher.disconnect()
        live = [watcher.message() for _ in range(3 if qos == 2 else 4)]
        assert [each.retain for each in live[-3:]] == [False] * 3
        assert [each[1:4] for each in scene.retained(scene.topic)] == [(b"qos %d" % qos, qos, True)]


def test_an_empty_retained_message_is_delivered_and_deletes(scene):
    watcher, publisher = scene.subscriber(), scene.connect()
    for payload in ("x", ""):
        publisher.publish(scene.topic, payload, 1, True)
    assert payloads(scene.received(watcher, publisher)) == [b"x", b""]
    assert scene.retained(scene.topic) == []


def test_a_filter_gets_all_retained_messages(scene4):
    publisher, topics = scene4.connect(), [f"{scene4.name}/{number:04}/config" for number in range(1200)]
    publisher.send(*(scene4.publish_packet(b"{}", topic=topic, retain=True) for topic in topics))
    publisher.publish(scene4.topic, "{}", 1, True)
    assert sorted(each.topic for each in scene4.retained(f"{scene4.name}/#")) == [*topics, scene4.topic]


def test_retain_handling_selects_when_they_are_sent(scene5):
    scene5.connect().publish(scene5.topic, "x", 1, True)
    for options, counts in ((0, [1, 1]), (IF_NEW, [1, 0]), (NO_RETAINED, [0, 0])):
        client = scene5.connect()
        for count in counts:
            client.subscribe(scene5.topic, options=options)
            assert [each.retain for each in scene5.received(client)] == [True] * count


def test_retain_as_published_keeps_the_flag(scene5):
    keeping, plain, publisher = scene5.subscriber(options=AS_PUBLISHED), scene5.subscriber(), scene5.connect()
    for retain in (True, False):
        publisher.publish(scene5.topic, "x", retain=retain)
        assert (keeping.message().retain, plain.message().retain) == (retain, False)


# ---- properties


def test_properties_arrive_unchanged(scene5):
    given = {
        "payload_format": 1,
        "content_type": "text/plain; é",
        "response_topic": "reply/a b.c",
        "correlation_data": b"\0\xff",
        "user": [("z", "1"), ("a", ""), ("z", "1"), ("", "\ufeff")],
    }
    live, old, publisher = scene5.subscriber(), scene5.subscriber(version=4), scene5.connect()
    offline = scene5.resume()
    offline.subscribe(scene5.topic, options=2)
    offline.disconnect()
    for qos in (0, 1, 2):
        publisher.publish(scene5.topic, "x", qos, True, **given)
        assert (live.message().properties, old.message().payload) == (given, b"x")
    assert scene5.resume().message().properties == scene5.subscriber().message().properties == given


def test_a_client_can_use_every_announced_alias(scene5):
    subscriber, client = scene5.subscriber(f"{scene5.name}/+"), scene5.connect()
    aliases = range(1, client.connack.properties["topic_alias_maximum"] + 1)
    for shift in (0, 1):
        topics = [f"{scene5.name}/{alias + shift}" for alias in aliases]
        for names in (topics, [""] * len(topics)):
            for alias, topic in zip(aliases, names, strict=True):
                client.publish(topic, topic_alias=alias)
            assert scene5.received(subscriber, client) == [Message(topic) for topic in topics]


def test_an_alias_outside_the_range_closes(scene5):
    for alias in (0, scene5.connect().connack.properties["topic_alias_maximum"] + 1):
        scene5.closes(scene5.publish_packet(properties={"topic_alias": alias}), ALIAS_INVALID)


def test_a_clients_aliases_end_with_its_connection(scene5):
    scene5.resume().publish(scene5.topic, qos=1, topic_alias=1)
    scene5.closes(scene5.publish_packet(topic="", properties={"topic_alias": 1}), ALIAS_INVALID, client=scene5.resume())


def test_the_servers_aliases_stay_within_the_clients_limit(scene5):
    publisher, topics = scene5.connect(), [f"{scene5.name}/{level}" for level in "abcabc"]
    for limit in (2, 2, 0, None):
        client, known = scene5.resume(**({} if limit is None else {"topic_alias_maximum": limit})), {}
        client.subscribe(f"{scene5.name}/+")
        for topic in topics:
            publisher.publish(topic)
            message = client.message()
            alias = (message.properties or {}).get("topic_alias")
            assert alias is None or 0 < alias <= (limit or 0)
            assert (message.topic or known[alias]) == topic
            known[alias] = topic


def test_the_server_uses_aliases(scene5):
    client = scene5.subscriber(topic_alias_maximum=1)
    for topic in (scene5.topic, ""):
        client.publish(scene5.topic)
        assert client.message() == Message(topic, properties={"topic_alias": 1})
