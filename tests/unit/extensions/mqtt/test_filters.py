"""The permissions that a topic filter needs."""

from __future__ import annotations

import pytest

from tests.support.mqtt_node import MqttNode
from wampha.extensions.mqtt.subscriber import Subscriber
from wampha.routing.rules.permissions import Permission


def test_a_filter_is_granted_without_its_forbidden_parent_and_logs_no_denial():
    node = MqttNode(permissions=[Permission(uri="home.", match="prefix", allow=frozenset(("subscribe",)))])
    with node.connect() as client:
        assert client.subscribe("home/#") == (0,)
        assert node.audited("denied") == []
        assert client.subscribe("home") == (0x87,)
        assert len(node.audited("denied")) == 1


def test_a_message_visits_only_the_sessions_whose_filters_with_both_wildcards_match():
    node = MqttNode()
    with node.connect("one") as one, node.connect("two") as two, node.connect("sender") as sender:
        one.subscribe("fleet/+/d1/#")
        two.subscribe("fleet/+/d2/#", "fleet/+/all/#")
        node.rest()
        (subscription,) = node.core.router.subscriptions("realm1")
        assert [len(subscription.receiving(f"fleet.x.{each}")) for each in ("d1", "all", "d3")] == [1, 1, 0]
        one.subscribe("fleet/#")
        node.rest()
        for topic in ("fleet/x/d2", "fleet/x/all/y", "fleet/x/d3"):
            sender.publish(topic, b"")
        assert [len(each.pending()) for each in (one, two)] == [3, 2]


@pytest.mark.limit("_NARROWED_MAX")  # the session compares the rest itself
def test_filters_beyond_those_that_the_broker_indexes_still_match():
    node, deep = MqttNode(), "x/" * 12
    with node.connect("one") as one, node.connect("sender") as sender:
        for number in range(10):
            one.subscribe(f"fleet/+/d{number}/{deep}#")
            node.rest()
            for topic in (f"fleet/x/d{number}/{deep}y", f"fleet/x/d{number}/{deep[:-2]}y"):
                sender.publish(topic, b"")
            assert one.message().topic == f"fleet/x/d{number}/{deep}y"
        assert not one.pending()


@pytest.mark.parametrize("text", ["#", "+/+/+", "+/session/#"])
def test_the_events_of_the_router_visit_no_session_whose_filter_starts_with_a_wildcard(text, monkeypatch):
    node, visits = MqttNode(), []
    with node.connect("watcher") as watcher:
        watcher.subscribe(text)
        monkeypatch.setattr(Subscriber, "append", lambda _, message: visits.append(message.uri))
        with node.connect("device") as device:
            device.subscribe("a")
        node.core.router.announce("wampha.link.on_gap", [])
        node.pass_time(0.2)
        assert visits == []
        watcher.subscribe("wamp/session/+")
        node.connect("other").close()
        node.pass_time(0.2)
        assert visits == ["wamp.session.on_join", "wamp.session.on_leave"]


@pytest.mark.parametrize("text", ["fleet/+/d1/#", "+/x/d1"])
def test_a_single_filter_without_options_needs_no_selection_and_checks_each_topic(text, monkeypatch):
    node = MqttNode()
    monkeypatch.delattr(Subscriber, "select")
    monkeypatch.setattr(Subscriber, "_narrow", lambda *_: None)
    with node.connect("one") as one, node.connect("sender") as sender:
        one.subscribe(text)
        for topic in ("fleet/x/d1", "fleet/x/d2", "fleet/x/d1", "$fleet/x/d1", "fleet/x/d1"):
            sender.publish(topic, b"")
        assert [each.topic for each in one.pending()] == 3 * ["fleet/x/d1"]
