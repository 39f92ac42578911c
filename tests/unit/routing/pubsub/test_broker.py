"""PUBLISH on one node: basic profile, "Publish and Subscribe"."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node, refusal
from wampha.limits import Limits
from wampha.messages.model import Error, Event, Published
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permission

SOMETHING = Payload.of([1, "two"], {"three": 3})


def test_an_event_carries_the_payload_as_it_came(node: Node) -> None:
    subscriber, publisher = node.join(), node.join()
    subscription = subscriber.subscribed("com.topic")
    request = publisher.publish("com.topic", SOMETHING, acknowledge=True)
    event = subscriber.one()
    assert isinstance(event, Event)
    assert (event.subscription, event.details) == (subscription, {})
    assert event.payload is SOMETHING
    assert publisher.one() == Published(request, event.publication)
    assert 1 <= event.publication <= 2**53
    assert node.counters["publications"] == node.counters["events_delivered"] == 1


def test_an_unacknowledged_publish_is_not_answered(node: Node) -> None:
    publisher = node.join()
    publisher.publish("com.topic")
    publisher.publish("com.topic", acknowledge=False)
    assert publisher.take() == []


def test_the_publisher_is_left_out_unless_it_asks(node: Node) -> None:
    publisher, other = node.join(), node.join()
    publisher.subscribed("com.topic")
    other.subscribed("com.topic")
    publisher.publish("com.topic")
    publisher.publish("com.topic", exclude_me=True)
    assert publisher.take() == []
    publisher.publish("com.topic", exclude_me=False)
    assert len(publisher.take()) == 1
    assert len(other.take()) == 3


def test_a_publishers_own_stored_event_does_not_wait_for_the_disk(node: Node) -> None:
    publisher = node.join()
    publisher.subscribed("com.topic")
    publisher.publish("com.topic", exclude_me=False, acknowledge=True, retain=True)
    event, published = publisher.take()
    assert isinstance(event, Event)
    assert isinstance(published, Published)
    assert published.publication == event.publication


@pytest.mark.parametrize(("kept", "on_disk"), [(False, True), (True, False)])
def test_the_publisher_gets_published_before_its_own_event(kept: bool, on_disk: bool) -> None:
    node = Node(limits=Limits(acknowledge_on_disk=on_disk))
    publisher = node.join()
    publisher.subscribed("com.topic")
    publisher.publish("com.topic", exclude_me=False, acknowledge=True, retain=kept)
    published, event = publisher.take()
    assert isinstance(published, Published)
    assert isinstance(event, Event)
    assert published.publication == event.publication


def test_the_event_of_a_pattern_subscription_carries_the_topic(node: Node) -> None:
    exact, prefix, wildcard, publisher = (node.join() for _ in range(4))
    exact.subscribed("com.app.topic")
    prefix.subscribed("com.app", match="prefix")
    wildcard.subscribed("com..topic", match="wildcard")
    publisher.publish("com.app.topic")
    assert exact.one().details == {}
    assert prefix.one().details == wildcard.one().details == {"topic": "com.app.topic"}


def test_a_session_gets_one_event_per_matching_subscription(node: Node) -> None:
    subscriber, publisher = node.join(), node.join()
    ids = [
        subscriber.subscribed("com.app.topic"),
        subscriber.subscribed("com.app", match="prefix"),
        subscriber.subscribed("com..topic", match="wildcard"),
    ]
    publisher.publish("com.app.topic")
    events = subscriber.take()
    assert [event.subscription for event in events] == ids
    assert len({event.publication for event in events}) == 1
    assert len(set(ids)) == 3


def test_passthru_and_custom_options_travel_with_the_payload_and_others_do_not(node: Node) -> None:
    subscriber, publisher = node.join(), node.join()
    subscriber.subscribed("com.topic")
    publisher.publish("com.topic", SOMETHING, ppt_scheme="x_mine", _own=[1], acknowledge=False, retain=True)
    assert subscriber.one().details == {"ppt_scheme": "x_mine", "_own": [1]}


def test_publications_of_one_session_arrive_in_order(node: Node) -> None:
    subscriber, publisher = node.join(), node.join()
    subscriber.subscribed("com.", match="prefix")
    for number in range(50):
        publisher.publish(f"com.topic{number % 3}", Payload.of([number]))
    assert [event.payload.args() for event in subscriber.take()] == [[number] for number in range(50)]


@pytest.mark.parametrize("topic", ["", "a b", "a..b", "a.", "wamp.session.on_join", "#"])
def test_an_acknowledged_publish_to_a_bad_topic_is_refused(node: Node, topic: str) -> None:
    publisher = node.join()
    request = publisher.publish(topic, acknowledge=True)
    assert refusal(publisher.one(), 16, request) == "wamp.error.invalid_uri"
    assert node.counters["requests_refused"] == 1
    assert publisher.client_handler.established


@pytest.mark.limit("uri_bytes_max", "uri_components_max")  # ERROR invalid_uri
@pytest.mark.parametrize("topic", ["a" * 65, "a.b.c.d.e"])
def test_uris_obey_the_configured_limits(topic: str) -> None:
    node = Node(limits=Limits(uri_bytes_max=64, uri_components_max=4))
    peer = node.join()
    for refused in (False, True):
        peer.publish(topic if refused else topic[:-1].rstrip("."), acknowledge=True)
        assert isinstance(peer.one(), Error if refused else Published)
        peer.publish(topic if refused else topic[:-1].rstrip("."))
    assert node.counters["requests_refused"] == node.counters["publishes_refused_silently"] == 1


def test_an_unacknowledged_publish_is_refused_silently_and_counted(node: Node) -> None:
    publisher = node.join()
    publisher.publish("a b")
    assert publisher.take() == []
    assert node.counters["publishes_refused_silently"] == 1
    assert node.counters["publications"] == 0


def test_a_publish_that_the_role_does_not_allow_is_refused() -> None:
    node = Node(permissions=[Permission("com.", "prefix", frozenset({"publish"}))])
    publisher = node.join()
    request = publisher.publish("org.topic", acknowledge=True)
    assert refusal(publisher.one(), 16, request) == "wamp.error.not_authorized"


def test_strict_realms_ask_for_strict_uris() -> None:
    peer = Node(strict_uris=True).join()
    peer.publish("com.Topic", acknowledge=True)
    assert peer.one().error == "wamp.error.invalid_uri"


def test_gaps_in_request_ids_are_tolerated(node: Node) -> None:
    peer = node.join()
    peer._request = 2**53 - 2
    request = peer.subscribe("com.topic")
    assert peer.one().request == request == 2**53 - 1


@pytest.mark.parametrize(("exclude_me", "count"), [(True, 0), (False, 1)])
def test_a_session_that_moves_here_gets_its_earlier_event_only_if_it_asked(exclude_me: bool, count: int) -> None:
    cluster = Cluster("a", "b")
    moved = cluster.subscribed("b", "com.topic")
    other = cluster.subscribed("b", "com.topic")
    publisher = cluster["a"].join()
    realm = cluster["b"].router._realms["realm1"]
    realm.broker.arriving[publisher.session] = next(each for each in realm.sessions if each.id == moved.session)
    publisher.publish("com.topic", exclude_me=exclude_me)
    cluster.settle()
    assert len(moved.take()) == count
    assert len(other.take()) == 1
