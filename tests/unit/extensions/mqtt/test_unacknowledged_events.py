"""A WAMP event that has its QoS only from `_mqtt` is queued, like an acknowledged one (protocol rules 222, 586)."""

from __future__ import annotations

import pytest

from tests.support.core import ALL
from tests.support.disruptions import disruption_counts
from tests.support.mqtt_node import MqttNode
from tests.unit.extensions.mqtt.durable import ON, durable, returned, stalled, subscriber, successor, taken
from tests.unit.extensions.mqtt.full_queues import (
    FLOOD,
    LARGE,
    SMALL,
    each_limit,
    each_queue,
    is_notified,
    shown,
    small_node,
)
from tests.unit.routing.meta.keyed import ROUTER
from wampha.messages.model import Error
from wampha.messages.payload import Payload
from wampha.state.commands import ExtendedHistorySpec


def send(node, *texts, qos=1):
    backend = node.core.join()
    for text in texts:
        backend.publish("cmd", Payload.of([text]), _mqtt={"qos": qos})
        node.pass_time(0.15)


@pytest.mark.parametrize("is_durable", [False, True])
def test_both_kinds_of_sessions_get_the_same_events_once_and_in_order(is_durable):
    node = MqttNode(options={"durable_sessions": is_durable})
    subscriber(node).disconnect()
    connected = subscriber(node, name="connected")
    backend = node.core.join()
    options = [{"_mqtt": {"qos": qos}} for qos in (1, 0, 2, True, [1])]
    options += [{}, {"acknowledge": True}, {"_mqtt": 1}, {"_mqtt": {"qos": 1}}]
    for number, each in enumerate(options):
        backend.publish("cmd", Payload.of([str(number)]), **each)
    assert taken(node, connected) == [*"012345678"]
    assert taken(node, returned(node)) == [*"0268"]


@each_queue
def test_the_event_survives_its_node(topic_filter):
    node = durable()
    subscriber(node, topic_filter).disconnect()
    send(node, "on")
    other = successor(node)
    assert taken(other, returned(other)) == ["on"]


def test_a_full_queue_shows_its_loss():
    node = durable(SMALL)
    subscriber(node).disconnect()
    send(node, *FLOOD)
    assert shown(node) == ["device"]


@each_limit
@each_queue
def test_a_large_event_is_delivered_and_the_offline_session_shows_its_loss(limit, topic_filter):
    node = small_node(limit)
    subscriber(node, topic_filter).disconnect()
    connected = subscriber(node, name="connected")
    send(node, "first", LARGE, "last")
    assert taken(node, connected) == ["first", LARGE, "last"]
    connected.disconnect()
    assert shown(node) == ["device"]
    assert disruption_counts(node.core.counters) == {"mqtt_messages_unqueued": 1}
    device = returned(node)
    assert is_notified(device)
    assert taken(node, device) == ["first", "last"]


@each_limit
def test_a_group_whose_member_gets_a_large_event_has_lost_nothing(limit):
    node = small_node(limit)
    subscriber(node, "$share/g/cmd").disconnect()
    connected = subscriber(node, "$share/g/cmd", name="connected")
    send(node, LARGE)
    assert taken(node, connected) == [LARGE]
    assert shown(node) == []
    assert node.core.counters["inbox_events_dropped"] == 0


@pytest.mark.parametrize("retain", [False, True])
@pytest.mark.parametrize("is_durable", [False, True])
def test_a_testament_with_a_qos_is_queued(is_durable, retain):
    node = MqttNode(options=ON if is_durable else {"durable_sessions": False}, permissions=(ALL, *ROUTER))
    subscriber(node).disconnect()
    connected = subscriber(node, name="connected")
    backend = node.core.join()
    options = {"_mqtt": {"qos": 1}, "retain": retain}
    backend.ask("wamp.session.add_testament", "cmd", ["off"], {}, publish_options=options)
    node.pass_time(0.3)
    backend.goodbye()
    assert taken(node, connected) == ["off"]
    assert taken(node, returned(node)) == ["off"]


def test_a_full_store_lets_the_event_pass_and_the_offline_session_shows_its_loss():
    node = durable()
    subscriber(node).disconnect()
    connected = subscriber(node, name="connected")
    send(node, "first")
    node.core.router.store_room.refusal = "The store is full."
    send(node, "unqueued")
    node.core.router.store_room.refusal = ""
    send(node, "last")
    assert taken(node, connected) == ["first", "unqueued", "last"]
    connected.disconnect()
    assert shown(node) == ["device"]
    assert node.core.counters["events_not_kept"] == 1
    assert taken(node, returned(node)) == ["first", "last"]


def test_a_plain_testament_is_not_queued():
    node = MqttNode(options=ON, permissions=(ALL, *ROUTER))
    subscriber(node).disconnect()
    backend = node.core.join()
    backend.ask("wamp.session.add_testament", "cmd", ["off"], {})
    node.pass_time(0.3)
    backend.goodbye()
    assert taken(node, returned(node)) == []


@pytest.mark.parametrize(
    ("topic", "options"), [("cmd", {"acknowledge": True}), ("cmd", {"retain": True}), ("logged", {})]
)
def test_a_full_store_refuses_an_event_that_needs_more_than_a_queue(topic, options):
    node = MqttNode(options=ON, histories=[ExtendedHistorySpec("exact", "logged", 9, 10**6)])
    connected = subscriber(node, topic)
    backend = node.core.join()
    node.core.router.store_room.refusal = "The store is full."
    backend.publish(topic, Payload.of(["refused"]), _mqtt={"qos": 1}, **options)
    assert taken(node, connected) == []
    assert [type(each) for each in backend.take()] == [Error] * ("acknowledge" in options)


def test_a_full_store_does_not_concern_a_plain_event_behind_a_queued_one():
    node = durable()
    connected = subscriber(node)
    backend = node.core.join()
    with stalled(node):
        backend.publish("cmd", Payload.of(["queued"]), _mqtt={"qos": 1})
        node.core.router.store_room.refusal = "The store is full."
        backend.publish("cmd", Payload.of(["plain"]))
    assert sorted(taken(node, connected)) == ["plain", "queued"]
    assert node.core.counters["events_not_kept"] == 0
