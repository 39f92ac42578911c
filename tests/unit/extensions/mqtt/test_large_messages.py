"""A message that is too large for a durable queue is refused before anybody gets it (protocol rule 580)."""

from __future__ import annotations

import pytest

from tests.support.disruptions import disruption_counts, largest_share
from tests.support.mqtt import Message, publish_packet
from tests.unit.extensions.mqtt.durable import durable, inboxes, publish, returned, subscriber, successor, taken
from tests.unit.extensions.mqtt.full_queues import LARGE, each_limit, each_queue, small_node
from wampha.limits import KIB, Limits
from wampha.messages.model import Published
from wampha.messages.payload import Payload
from wampha.state.stored_event import OVERHEAD_BYTES

HOUR_S = 3600
WEEK_S = 7 * 24 * HOUR_S
ONLY_WITH_ITS_TOPIC = "x" * (64 * KIB - OVERHEAD_BYTES - 2)  # the payload alone would fit
TOO_LARGE = "wamp.error.payload_size_exceeded"


def leave(node, topic_filter="cmd", name="laptop"):
    subscriber(node, topic_filter, name=name, session_expiry=WEEK_S).disconnect()


def answer_to(node, text, **options):
    backend = node.core.join()
    backend.publish("cmd", Payload.of([text]), acknowledge=True, **options)
    node.pass_time(0.15)
    return backend.one()


def wait(node, seconds):
    node.pass_time(seconds, seconds)


def passing_reader(node):
    return subscriber(node, name="passing", clean=True, session_expiry=0)


@each_limit
@each_queue
@pytest.mark.parametrize("is_connected", [False, True])
def test_a_refused_event_reaches_no_subscriber_and_replaces_no_retained_one(limit, topic_filter, is_connected):
    node = small_node(limit)
    reader = passing_reader(node)
    device = subscriber(node, topic_filter, name="laptop")
    if not is_connected:
        device.disconnect()
    assert type(answer_to(node, "old", retain=True)) is Published
    assert answer_to(node, LARGE, retain=True).error == TOO_LARGE
    assert answer_to(node, LARGE).error == TOO_LARGE
    assert taken(node, reader) == ["old"]
    assert taken(node, device if is_connected else returned(node, "laptop")) == ["old"]
    assert taken(node, subscriber(node, name="late")) == ["old"]
    assert node.core.counters["inbox_events_dropped"] == 0


@each_limit
@each_queue
def test_the_error_names_the_session_and_only_the_status_names_its_client(limit, topic_filter):
    node = small_node(limit)
    leave(node, topic_filter)
    (message,) = answer_to(node, LARGE).payload.args()
    (session,) = (inbox.holder for inbox in inboxes(node).values() if inbox.holder)
    assert f"session {session}:" in message
    assert f"65536 that limits.{limit} allows" in message
    assert "laptop" not in message
    share = largest_share(node.core.counters, "mqtt_messages_refused")
    assert (share.count, share.uri) == (1, "cmd")
    assert "laptop" in share.cause
    assert f"65536 that limits.{limit} allows" in share.cause


@pytest.mark.parametrize("text", [ONLY_WITH_ITS_TOPIC, LARGE], ids=len)
@pytest.mark.parametrize("qos", [1, 2])
def test_an_mqtt_publisher_is_refused_and_can_go_on(qos, text):
    node = small_node()
    device = subscriber(node)
    with node.connect("bridge", clean=False, session_expiry=60) as publisher:
        assert publisher.publish("cmd", text, qos) >= 0x80
        assert publisher.publish("cmd", "next", qos) == 0
    assert taken(node, device) == ["next"]


@each_limit
def test_subscribers_that_queue_nothing_get_a_large_event(limit):
    node = small_node(limit)
    member = subscriber(node, "$share/g/other", "cmd", name="member", clean=True, session_expiry=0)
    readers = [passing_reader(node), subscriber(node, qos=0), member]
    assert type(answer_to(node, LARGE)) is Published
    assert [taken(node, each) for each in readers] == [[LARGE]] * 3


@each_queue
def test_a_large_message_without_an_acknowledgement_is_delivered(topic_filter):
    node = small_node()
    device = subscriber(node, topic_filter)
    publish(node, LARGE, qos=0)
    assert taken(node, device) == [LARGE]


@each_queue
def test_only_a_session_that_the_event_addresses_causes_a_refusal(topic_filter):
    node = small_node()
    leave(node, topic_filter)
    (inbox,) = (each for each in inboxes(node).values() if each.holder)
    authid, role, *_ = inbox.user
    for options in ({"eligible": [1]}, {"eligible_authid": ["other"]}, {"exclude_authrole": [role]}):
        assert type(answer_to(node, LARGE, **options)) is Published
    assert disruption_counts(node.core.counters) == {}
    for options in ({"exclude": [1]}, {"eligible_authid": [authid]}, {"exclude_authrole": ["other"]}):
        assert answer_to(node, LARGE, **options).error == TOO_LARGE


@each_limit
@each_queue
def test_a_session_that_has_been_away_for_an_hour_stops_nobody_and_the_status_names_it(limit, topic_filter):
    node = small_node(limit)
    leave(node, topic_filter)
    wait(node, HOUR_S - 10)
    assert answer_to(node, LARGE).error == TOO_LARGE
    wait(node, 10)
    reader = passing_reader(node)
    assert type(answer_to(node, LARGE)) is Published
    assert taken(node, reader) == [LARGE]
    assert node.core.counters["inbox_events_dropped"] == 1
    assert "laptop" in largest_share(node.core.counters, "mqtt_messages_unqueued").cause


def test_a_group_stops_nobody_once_its_last_member_has_been_away_for_an_hour():
    node = small_node()
    leave(node, "$share/g/cmd", "first")
    wait(node, HOUR_S / 2)
    leave(node, "$share/g/cmd", "second")
    wait(node, HOUR_S / 2)
    assert answer_to(node, LARGE).error == TOO_LARGE
    wait(node, HOUR_S / 2)
    assert type(answer_to(node, LARGE)) is Published


def test_a_restart_does_not_renew_the_hour():
    node = small_node()
    leave(node)
    other = successor(node)
    wait(other, HOUR_S - 10)
    last = successor(other)
    wait(last, HOUR_S + 1)  # each node's clock starts at the same time
    assert type(answer_to(last, LARGE)) is Published


def test_a_full_queue_refuses_nobody():
    node = small_node("client_queue_bytes_max")
    leave(node)
    texts = [str(number) * 20 * KIB for number in range(6)]
    assert {type(answer_to(node, text)) for text in texts} == {Published}
    assert taken(node, returned(node, "laptop")) == texts[-3:]


@pytest.mark.parametrize("qos", [1, 2])
def test_a_full_retained_store_refuses_a_message_until_it_has_room(qos):
    node = durable(Limits(retained_topics_max=1))
    reader = subscriber(node, "b")
    node.connect().publish("a", "fills the store", 1, True)
    for _ in range(2):  # with the same identifier
        with node.connect("new", clean=False, session_expiry=60) as device:
            assert device.publish("b", "on", qos, True) == 0x97
        with node.connect("old", 4, clean=False) as device, pytest.raises(EOFError):
            device.publish("b", "on", qos, True)
    assert taken(node, reader) == []
    node.connect().publish("a", "", 1, True)
    node.connect("old", 4, clean=False).publish("b", "on", qos, True)
    assert taken(node, reader) == taken(node, subscriber(node, "b", name="late")) == ["on"]


@pytest.mark.parametrize("qos", [1, 2])
def test_an_old_client_gets_no_answer_for_a_message_that_is_too_large_to_retain(qos):
    node = small_node()
    reader = passing_reader(node)
    for _ in range(2):
        with node.connect("old", 4, clean=False) as device:
            device.send(publish_packet(4, Message("cmd", LARGE.encode(), qos, True, id=100)))
            device.publish("cmd", "next", qos)
        assert taken(node, reader) == ["next"]
    assert "kept_event_bytes_max" in largest_share(node.core.counters, "mqtt_messages_unanswered").cause
