"""The status names a message whose receivers keep leaving before they acknowledge it."""

from __future__ import annotations

import pytest

from tests.unit.extensions.mqtt.durable import KEPT, durable, member, publish, returned, subscriber, taken


def named(node):
    tallies = node.core.counters.problems.disruptions.fresh()
    return [share for each in tallies if each.reason.kind == "mqtt_message_crashes_clients" for share in each.shares]


def test_the_members_of_a_group_count_together_and_the_message_stays():
    node = durable()
    member(node, "first", **KEPT).close()
    publish(node, "broken", "good", topic="jobs")
    for name in "abc":
        assert not named(node)
        with member(node, name, **KEPT) as client:
            assert client.message(acknowledge=False).payload == b"broken"
    (share,) = named(node)
    assert share.uri == "jobs"
    assert share.cause == "a message of 6 bytes went unacknowledged 3 times in the group 'g', last by the client id 'c'"
    assert taken(node, returned(node, "first")) == ["broken", "good"]


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_device_that_restarts_without_closing_counts(is_durable):
    node = durable(durable_sessions=is_durable)
    subscriber(node)
    publish(node, "broken")
    for _ in range(3):
        returned(node).message(acknowledge=False)
    assert [each.uri for each in named(node)] == ["cmd"]


def test_a_fleet_that_leaves_at_once_and_a_device_that_makes_progress_do_not_count():
    node = durable()
    devices = [subscriber(node, name=name) for name in "abcd"]
    publish(node, *range(6))
    for device in devices:
        device.close()
    for _ in range(4):
        with returned(node, "a") as device:
            device.message()
    assert not named(node)


@pytest.mark.parametrize("is_clean", [False, True])
def test_a_retained_message_counts_unless_its_reader_says_goodbye(is_clean):
    node = durable()
    publish(node, "broken", retain=True)
    for _ in range(3):
        with subscriber(node, clean=True, session_expiry=0) as client:
            client.message(acknowledge=False)
            if is_clean:
                client.disconnect()
    assert ["retained" in each.cause for each in named(node)] == ([] if is_clean else [True])
