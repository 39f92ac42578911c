"""A message that is too large to keep still reaches connected subscribers (docs/reference/mqtt.md)."""

from __future__ import annotations

import pytest

from tests.support.default_rules import limits_with
from tests.support.disruptions import disruption_counts, largest_share
from tests.unit.extensions.mqtt.durable import durable, inboxes, subscriber, taken
from wampha.limits import KIB, Limits
from wampha.messages.model import Published
from wampha.messages.payload import Payload
from wampha.state.stored_event import OVERHEAD_BYTES

LIMITS = Limits(kept_event_bytes_max=64 * KIB, standalone_event_bytes_max=0)
ONLY_WITH_ITS_TOPIC = 64 * KIB - OVERHEAD_BYTES - 10  # the payload alone would fit


@pytest.mark.parametrize("size", [ONLY_WITH_ITS_TOPIC, 200 * KIB])
@pytest.mark.parametrize(("version", "qos"), [(4, 1), (5, 0), (5, 1), (5, 2)])
@pytest.mark.parametrize("retain", [False, True])
def test_each_kind_of_connected_subscriber_gets_it_once(retain, version, qos, size):
    node, topic, large = durable(LIMITS), "zigbee2mqtt/bridge/devices", "x" * size
    readers = [
        subscriber(node, topic),
        subscriber(node, topic, name="passing", clean=True, session_expiry=0),
        subscriber(node, f"$share/g/{topic}", name="member"),
    ]
    with node.connect("bridge", version, clean=False) as publisher:
        assert publisher.publish(topic, "old", 1, retain) == 0
        assert [taken(node, each) for each in readers] == [["old"]] * 3
        assert publisher.publish(topic, large, qos, retain) == (0x97 if retain and qos and version == 5 else 0)
        assert [[*map(len, taken(node, each))] for each in readers] == [[size]] * 3
        publisher.subscribe(topic)
        assert publisher.pending() == []


def test_a_message_that_was_not_retained_ends_its_exchange():
    node = durable(Limits(retained_topics_max=1))
    reader = subscriber(node, "b")
    node.connect().publish("a", "fills the store", 1, True)
    for _ in range(2):  # with the same identifier
        with node.connect("lamp", clean=False, session_expiry=60) as device:
            device.subscribe("b")
            assert device.publish("b", "on", 2, True) == 0x97
        assert taken(node, reader) == ["on"]


@pytest.mark.parametrize("retain", [False, True])
def test_its_loss_is_counted_for_an_offline_session(retain):
    node = durable(LIMITS)
    subscriber(node).disconnect()
    with node.connect() as publisher:
        assert publisher.publish("cmd", "x" * 200 * KIB, 1, retain) == 0x97
    assert len(inboxes(node)) == 1
    assert node.core.counters["inbox_events_dropped"] == 1


@pytest.mark.parametrize("limit", ["kept_event_bytes_max", "client_queue_bytes_max"])
@pytest.mark.parametrize(("topic_filter", "name"), [("#", "laptop"), ("$share/printers/cmd", "printers")])
def test_an_absent_subscriber_fails_no_publication_and_the_status_names_it(limit, topic_filter, name):
    node = durable(limits_with(**{"kept_event_bytes_max": 128 * KIB, limit: 64 * KIB}))
    backend = node.core.join()
    device = subscriber(node, topic_filter, name="laptop")
    large = Payload.of(["x" * 70 * KIB])
    backend.publish("cmd", large, acknowledge=True)
    assert len(taken(node, device)) == 1
    assert disruption_counts(node.core.counters) == {}
    device.disconnect()
    backend.publish("cmd", large, acknowledge=True)
    node.pass_time(0.15)
    assert [type(each) for each in backend.take()] == [Published, Published]
    share = largest_share(node.core.counters, "mqtt_messages_unqueued")
    assert (share.count, share.uri) == (1, "cmd")
    assert name in share.cause
    assert f"{len(large.data)} bytes needs a higher limits.{limit}" in share.cause


@pytest.mark.limit("report_unqueued_events")
@pytest.mark.parametrize("reports", [False, True])
@pytest.mark.parametrize("limit", ["kept_event_bytes_max", "client_queue_bytes_max"])
def test_a_wamp_publisher_learns_that_an_offline_session_misses_it(limit, reports):
    node = durable(Limits(report_unqueued_events=reports, **{limit: 64 * KIB}))
    backend = node.core.join()
    online = subscriber(node, name="online")

    def answer_to(text):
        backend.publish("cmd", Payload.of([text]), acknowledge=True)
        assert taken(node, online) == [text]
        return backend.one()

    large = "x" * 70 * KIB
    assert type(answer_to(large)) is Published
    subscriber(node).disconnect()
    if reports:
        answer = answer_to(large)
        assert (answer.error, answer.payload.kwargs()) == ("wamp.error.payload_size_exceeded", {"outcome": "published"})
    else:
        assert type(answer_to(large)) is Published
    assert type(answer_to("small")) is Published
