"""A pattern subscription converts its retained events in steps, before SUBSCRIBED."""

from types import SimpleNamespace

import pytest

from tests.support.core import Node
from wampha.messages.model import Subscribed
from wampha.messages.payload import Payload
from wampha.messages.values import Family

TOPICS = 20


@pytest.fixture
def conversions(monkeypatch):
    """Collect the first argument of each payload that is converted."""
    converted = []
    data_in = Payload.data_in

    def counted(payload, family):
        if family != payload.family:
            converted.append(payload.args()[0])
        return data_in(payload, family)

    monkeypatch.setattr(Payload, "data_in", counted)
    return converted


def filled():
    node = Node()
    publisher = node.join()
    for number in range(TOPICS):
        retain(publisher, number, number)
    node.use_up_slices()
    return node, publisher


def retain(publisher, topic, value):
    publisher.publish(f"meter.{topic}", Payload.of([value, "x" * 9000]), retain=True)


def subscribing(node, family=Family.JSON):
    peer = node.join()
    peer.client.group = SimpleNamespace(serializer=SimpleNamespace(family=family))
    peer.subscribe("meter.", match="prefix", get_retained=True)
    return peer


def step_until(node, is_done):
    for _ in range(1000):
        if is_done():
            return
        node.clock.run_iteration(0.001)
    pytest.fail("the subscription makes no progress")


def received(peer):
    subscribed, *events = peer.take()
    assert type(subscribed) is Subscribed
    return [(each.payload.family, each.payload.args()[0]) for each in events]


def test_subscribers_that_wait_together_share_the_steps(conversions):
    node, _ = filled()
    peers = [subscribing(node), subscribing(node)]
    step_until(node, lambda: conversions)
    assert len(conversions) <= 2 and not peers[0].client.sent
    step_until(node, lambda: all(each.client.sent for each in peers))
    assert conversions == list(range(TOPICS))
    assert [received(each) for each in peers] == [[(Family.JSON, number) for number in range(TOPICS)]] * 2


def test_an_event_that_is_replaced_after_its_conversion_is_not_sent(conversions):
    node, publisher = filled()
    peer = subscribing(node)
    step_until(node, lambda: conversions)
    retain(publisher, 0, "newer")
    step_until(node, lambda: peer.client.sent)
    assert [value for _, value in received(peer)] == [*range(1, TOPICS), "newer"]


def test_a_subscriber_with_the_publishers_format_needs_no_conversion(conversions):
    node, _ = filled()
    peer = subscribing(node, Family.MSGPACK)
    step_until(node, lambda: peer.client.sent)
    assert len(received(peer)) == TOPICS
    assert not conversions
