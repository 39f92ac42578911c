"""The limits on what an MQTT client can make grow, and on the work for one read."""

from __future__ import annotations

from itertools import count

import pytest

from tests.support.mqtt import CONNACK, DISCONNECT, PINGREQ, SUBACK, Message, Reply, connect_packet, packet, variable
from tests.support.mqtt_node import MqttNode
from tests.support.mqtt_packets import publish, subscribe, unsubscribe
from wampha.extensions.mqtt.connection import MqttConnection
from wampha.extensions.mqtt.topics import Patterns
from wampha.extensions.mqtt.wire.strings import STRING_BYTES_MAX
from wampha.limits import KIB, Limits
from wampha.messages.model import Publish
from wampha.messages.payload import Payload
from wampha.routing.pubsub.subscription_events import SubscriptionEvents


@pytest.mark.limit("mqtt.packet_bytes_max")
def test_a_packet_is_refused_by_its_length_alone():
    node = MqttNode(options={"packet_bytes_max": KIB})
    with node.connect() as client:
        client.publish("a", bytes(KIB - 7))
        assert client.pending() == []
        client.send(b"\x30" + variable(KIB - 2))
        assert client.until_closed() == [Reply(DISCONNECT, reasons=(0x95,))]


@pytest.mark.parametrize("websocket", [False, True])
def test_an_idle_client_is_rarely_checked_and_yet_closed_in_time(monkeypatch, websocket):
    node, checks, check = MqttNode(), [], MqttConnection._check_keep_alive
    monkeypatch.setattr(MqttConnection, "_check_keep_alive", lambda *args: checks.append(check(*args)))
    with node.connect(keep_alive=20, websocket=websocket) as client:
        node.pass_time(10, 0.1)
        client.socket.transport.protocol.dataReceived(b"\x82")  # the start of a packet or frame
        node.pass_time(29.5, 0.1)
        assert node.core.router.sessions() == 1 and len(checks) == 2
        node.pass_time(2, 0.1)
        assert node.core.router.sessions() == 0


def test_a_closing_client_times_out_before_its_keep_alive():
    node = MqttNode()
    with node.connect(keep_alive=600, websocket=True) as client:
        node.pass_time(2, 0.1)
        client.send(packet(PINGREQ, b"invalid"))
        node.pass_time(Limits().goodbye_timeout_s + 2, 0.1)
        assert node.core.counters.values["close_timeouts"] == 1


@pytest.mark.limit("_CONNECT_BYTES_MAX")  # MQTT: the connection ends with a reason code
def test_connect_has_a_lower_limit_with_room_for_its_longest_fields():
    node, longest = MqttNode(), "x" * STRING_BYTES_MAX
    with node.client() as client:
        client.send(
            connect_packet(longest, will=Message(longest, longest.encode()), username=longest, password=longest)
        )
        assert client.reply(CONNACK).reason != 0x95
    with node.client() as client:
        client.send(b"\x10" + variable(384 * KIB))
        client.until_closed()
    assert "393216" in node.audited("mqtt_refused")[-1]["cause"]


@pytest.mark.limit("_CACHED_MAX")
def test_the_caches_of_topics_are_limited(monkeypatch):
    monkeypatch.setattr("wampha.names.uri_cache._CACHED_MAX", 10)
    with MqttNode().connect() as client:
        client.subscribe("#")
        for number in range(25):
            client.publish(f"topic/{number}")
            assert client.message().topic == f"topic/{number}"
        names = client.socket.transport.protocol.session.group
        assert len(names.published) <= 10 and len(names._delivered) <= 10


@pytest.mark.limit("STRING_BYTES_MAX")
def test_the_longest_uri_is_the_longest_topic_and_longer_properties_are_left_out():
    node = MqttNode(Limits(uri_bytes_max=STRING_BYTES_MAX))
    with node.connect() as client:
        client.subscribe("#")
        options = {"_mqtt": {"content_type": "x" * (STRING_BYTES_MAX + 1)}}
        node.core.join().receive(Publish(1, options, "x" * STRING_BYTES_MAX, Payload.of(["x"])))
        assert client.message() == Message("x" * STRING_BYTES_MAX, b"x")


@pytest.mark.limit("mqtt.kept_sessions_max")
@pytest.mark.parametrize("version", [4, 5])
def test_a_session_in_memory_above_the_limit_is_refused(version):
    node = MqttNode(options={"kept_sessions_max": 2, "durable_sessions": False})
    kept = {"clean": False, "session_expiry": 60}
    node.connect("offline", **kept).disconnect()
    online = node.connect("online", **kept)
    with node.client(version) as client:
        client.send(connect_packet("further", version, **kept))
        assert client.until_closed() == []
    assert "raise mqtt.kept_sessions_max" in node.audited("mqtt_refused")[-1]["cause"]
    assert [each.kind for each in node.core.counters.problems.current()] == ["mqtt_sessions_full"]
    node.connect("passing", version).disconnect()
    online.disconnect()
    assert [node.connect(name, **kept).connack.present for name in ("offline", "online")] == [True, True]
    node.connect("online", session_expiry=60).disconnect(session_expiry=0)  # a clean start keeps its place
    assert not node.connect("further", version, **kept).connack.present


def test_a_slow_subscriber_skips_deleted_retained_messages_and_gets_live_ones_last():
    node = MqttNode()
    with node.connect() as publisher, node.connect() as client:
        for name in "abc":
            publisher.publish(name, "old", 1, retain=True)
        client.socket.transport.full()
        client.send(subscribe(["#"]))
        node.pass_time(0.1)
        publisher.publish("a", "new", 1, retain=True)
        publisher.publish("b", "", 1, retain=True)
        client.socket.transport.drained()
        assert [client.message()[:2] for _ in range(4)] == [("a", b"old"), ("c", b"old"), ("a", b"new"), ("b", b"")]


@pytest.mark.limit("mqtt.unanswered_subscriptions")
def test_a_session_has_a_limited_number_of_unanswered_subscriptions():
    node = MqttNode()
    with node.connect() as client:
        node.core.ledger.hold = True
        client.send(subscribe(f"topic/{number}" for number in range(1000)))
        node.rest()
        (session,) = node.core.router.session_manager.sessions.values()
        assert len(session.pending_requests) <= 200
        node.core.ledger.hold = False
        node.core.ledger.commit()
        assert client.reply(SUBACK).reasons == (0,) * 1000


def test_packets_that_take_long_pause_their_connection():
    node = MqttNode()
    with node.connect() as client:
        node.service.clock.now = map((0.01).__mul__, count()).__next__
        client.send(b"\x62\2\0\1" * 100)  # PUBREL
        assert len(client.socket.taken()) < 4 * 10
        node.rest()
        assert len(client.socket.taken()) > 4 * 90


@pytest.mark.slow
@pytest.mark.parametrize(
    ("clients", "filters", "qos"), [(1, [f"+/{number}/#" for number in range(256)], 0), (10, ["a/+"], 1)]
)
def test_costly_deliveries_pause_their_publisher(clients, filters, qos):
    node = MqttNode()
    subscribers = [node.connect() for _ in range(clients)]
    for each in subscribers:
        each.subscribe(*filters, options=qos)
    with node.connect() as publisher:
        publisher.send(publish("a/1", qos=qos) * 1500)
        assert node.core.counters.snapshot()["publications"] < 750
        node.rest()
        assert node.core.counters.snapshot()["publications"] == 1500


@pytest.mark.limit("_PACKET_BYTES_MAX")
def test_a_message_above_the_clients_maximum_packet_size_is_dropped():
    node = MqttNode()
    with node.connect(maximum_packet_size=100) as small, node.connect(maximum_packet_size=2**32 - 1) as large:
        for client in (small, large):
            client.subscribe("a")
        large.publish("a", bytes(100))
        assert (len(large.pending()), small.pending()) == (1, [])
    assert "Maximum Packet Size" in node.audited("mqtt_undelivered")[0]["cause"]


@pytest.mark.limit("_RETAIN_HANDLING_MAX")
def test_retain_handling_has_three_values():
    with MqttNode().connect() as client:
        assert client.subscribe("a", options=0x20) == (0,)
        client.send(subscribe(["a"], 0x30))
        assert client.until_closed()[0].kind == DISCONNECT


@pytest.mark.limit("mqtt.topic_aliases_max")
def test_topic_aliases_are_limited_in_both_directions():
    with MqttNode(options={"topic_aliases_max": 2}).connect(topic_alias_maximum=100) as client:
        client.subscribe("#")
        for topic in "abc":
            client.publish(topic, topic_alias=2)
        assert [each.properties for each in client.pending()] == [{"topic_alias": 1}, {"topic_alias": 2}, None]
        client.publish("a", topic_alias=3)
        assert client.until_closed() == [Reply(DISCONNECT, reasons=(0x94,))]


@pytest.mark.parametrize("qos", [1, 2])
def test_a_throttled_message_is_published_once(qos):
    node = MqttNode(Limits(session_messages_per_s=10, session_messages_burst=2))
    payloads = [str(number).encode() for number in range(10)]
    with node.connect() as subscriber, node.connect() as publisher:
        subscriber.subscribe("a")
        for payload in payloads:
            assert publisher.publish("a", payload, qos) == 0
        assert node.reactor.seconds() > 0.5, "the publisher was not throttled"
        assert [each.payload for each in subscriber.pending()] == payloads


def test_a_message_that_is_too_large_for_the_client_defines_no_alias():
    with MqttNode().connect(topic_alias_maximum=1, maximum_packet_size=200) as client:
        client.subscribe("a")
        client.publish("a", bytes(300))
        client.publish("a", "small")
        (message,) = client.pending()
        assert (message.topic, message.payload, message.properties) == ("a", b"small", {"topic_alias": 1})


@pytest.mark.limit("mqtt.session_expiry_max_s")
@pytest.mark.parametrize("is_durable", [True, False])
def test_a_session_waits_no_longer_than_the_listener_allows(is_durable):
    node = MqttNode(options={"session_expiry_max_s": 2, "durable_sessions": is_durable})
    for name in "ab":
        node.connect(name, session_expiry=60).disconnect(session_expiry=600)
    node.pass_time(1.5)
    assert node.connect("a", clean=False).connack.present
    node.pass_time(1)
    assert not node.connect("b", clean=False).connack.present


@pytest.mark.limit("mqtt.client_queue_bytes_max")
def test_replaced_retained_messages_count_towards_the_queue_that_keeps_them():
    node = MqttNode(Limits(client_queue_bytes_max=64 * KIB))
    with node.connect() as client, node.connect() as publisher:
        client.socket.transport.full()
        for _ in range(30):
            publisher.publish("a", bytes(20 * KIB), 1, retain=True)
            client.send(subscribe(["a"]), unsubscribe(["a"]))
            node.pass_time(0.1)
    assert "raise limits.client_queue_bytes_max" in node.audited("mqtt_undelivered")[0]["cause"]


def test_a_paused_publisher_continues_only_after_the_next_poll():
    node = MqttNode()
    with node.connect() as subscriber, node.connect() as publisher:
        subscriber.subscribe(*(f"+/{number}/#" for number in range(256)))
        node.pass_time(0.2)
        publisher.send(publish("a/1") * 500)
        before = node.core.counters.snapshot()["publications"]
        node.turn()  # a real reactor runs these timers before it polls again
        assert node.core.counters.snapshot()["publications"] == before < 500


def test_a_local_subscriber_of_all_topics_causes_no_reports_of_subscribes(monkeypatch):
    node, reported = MqttNode(), []
    monkeypatch.setattr(SubscriptionEvents, "_report", lambda *_, begins: reported.append(begins))
    with node.connect() as everything, node.connect() as device:
        everything.subscribe("#")
        device.subscribe("a")
        device.unsubscribe("a")
        assert reported == []
        node.core.replace_deliver(lambda *_: None)  # it cannot write to the next client
        node.core.join().subscribe("", match="prefix")  # shares the route of `#`, and does get meta events
        reported.clear()
        device.subscribe("a")
        device.unsubscribe("a")
        assert reported == [True, False]


def test_subscribers_of_all_topics_do_not_examine_meta_events(monkeypatch):
    node, examined = MqttNode(), []
    with node.connect() as client, node.connect() as explicit:
        client.subscribe("#", "+/+/+")
        explicit.subscribe("wamp/session/on_join")
        monkeypatch.setattr(Patterns, "accepts", lambda _, uri: examined.append(uri))
        node.connect()
        assert explicit.message().topic == "wamp/session/on_join"
        assert examined == []
