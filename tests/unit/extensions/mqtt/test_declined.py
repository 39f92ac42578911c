"""A group gives each message to a member that can take it (rule 578)."""

from __future__ import annotations

import pytest

from tests.support.disruptions import disruption_counts, largest_share
from tests.support.mqtt import PUBACK
from tests.unit.extensions.mqtt.durable import (
    KEPT,
    durable,
    inboxes,
    member,
    publish,
    stalled,
    subscriber,
    successor,
    taken,
)
from wampha.messages.payload import Payload

NOTE = "mqtt_group_messages_waiting"
SMALL = {"maximum_packet_size": 200}


def large(count):
    return [f"{number:0300}" for number in range(count)]


def taken_by(node, *members):
    """Let the members acknowledge all that they get for some seconds. Return the sorted payloads of each."""
    found = [[] for _ in members]
    for _ in range(8):
        node.pass_time(0.3, step_s=0.15)
        for payloads, client in zip(found, members, strict=True):
            payloads.extend(taken(node, client))
    return [sorted(payloads) for payloads in found]


@pytest.mark.parametrize("qos", [0, 1])
@pytest.mark.parametrize("options", [{}, KEPT], ids=["clean", "persistent"])
def test_each_message_reaches_one_member_that_can_take_it(options, qos):
    node = durable()
    members = [member(node, name, **SMALL, **options) for name in "ab"]
    members.append(member(node, "c", 4))
    small = [f"s{number:02}" for number in range(20)]
    publish(node, *large(20), *small, topic="jobs", qos=qos)
    first, second, third = taken_by(node, *members)
    assert sorted(first + second + third) == large(20) + small
    assert first and second
    assert disruption_counts(node.core.counters) == {}
    assert node.core.router.inboxes.table("realm1").queue_bytes == 0


def test_outside_a_group_such_a_message_is_dropped_and_counted():
    node = durable()
    limited = subscriber(node, **SMALL)
    publish(node, *large(1), "small")
    assert taken_by(node, limited) == [["small"]]
    assert node.core.counters["mqtt_messages_dropped"] == 1


def test_a_member_acknowledges_its_messages_before_it_returns_the_others():
    node = durable()
    limited = member(node, "a", **SMALL)
    publish(node, "small", *large(1), topic="jobs")
    pending = limited.message(acknowledge=False)
    other = member(node, "b")
    assert taken_by(node, other) == [[]]
    limited.acknowledge(PUBACK, pending.id)
    assert taken_by(node, limited, other) == [[], large(1)]


def test_an_unacknowledged_message_of_another_filter_does_not_delay_the_return():
    node = durable()
    limited = member(node, "a", **SMALL)
    limited.subscribe("news", options=1)
    publish(node, "unacknowledged", topic="news")
    limited.message(acknowledge=False)
    publish(node, *large(1), topic="jobs")
    assert taken_by(node, member(node, "b")) == [large(1)]


def test_a_member_can_leave_after_it_has_returned_its_messages():
    node = durable()
    limited = member(node, "a", **SMALL)
    publish(node, *large(1), topic="jobs")
    other = member(node, "b")
    assert taken_by(node, other) == [large(1)]
    limited.disconnect()
    publish(node, "first", "second", topic="jobs")
    assert taken_by(node, other) == [["first", "second"]]


def test_without_such_a_member_messages_wait_and_block_no_others():
    node = durable()
    limited = member(node, "a", receive_maximum=2, **SMALL)
    publish(node, *large(30), "small", topic="jobs")
    assert taken_by(node, limited) == [["small"]]
    node.pass_time(600, step_s=60)
    cause = largest_share(node.core.counters, NOTE).cause
    assert "'a' cannot take 30 message(s) of the group 'g'" in cause
    assert taken_by(node, limited, member(node, "b")) == [[], large(30)]
    count = largest_share(node.core.counters, NOTE).count
    node.pass_time(600, step_s=60)
    assert largest_share(node.core.counters, NOTE).count == count == 4


@pytest.mark.parametrize("is_returning", [False, True])
def test_waiting_messages_survive_their_members_node(is_returning):
    node = durable()
    limited = member(node, "a", **SMALL, **KEPT)
    publish(node, *large(3), topic="jobs")
    assert taken(node, limited) == []
    if is_returning:
        member(node, "b")
        node.pass_time(0.25)
    other = successor(node)
    assert taken_by(other, member(other, "c")) == [large(3)]


def test_a_slow_log_doubles_no_message():
    node = durable()
    limited = member(node, "a", **SMALL)
    publish(node, *large(1), "first", topic="jobs")
    assert taken(node, limited) == ["first"]
    other = member(node, "b")
    with stalled(node):
        node.pass_time(1)
    publish(node, "second", "third", topic="jobs")
    first, second = taken_by(node, limited, other)
    assert sorted(first + second) == [*large(1), "second", "third"]


@pytest.mark.limit("_DECLINED_MAX")
def test_above_the_limit_the_oldest_waiting_messages_are_dropped(monkeypatch):
    monkeypatch.setattr("wampha.extensions.mqtt.declined._DECLINED_MAX", 5)
    node = durable()
    limited = member(node, "a", receive_maximum=2, **SMALL)
    publish(node, *large(12), "small", topic="jobs")
    assert taken_by(node, limited) == [["small"]]
    assert node.core.counters["mqtt_messages_dropped"] == 7
    assert taken_by(node, member(node, "b")) == [large(12)[7:]]


def test_no_message_is_dropped_while_a_busy_member_can_take_it(monkeypatch):
    monkeypatch.setattr("wampha.extensions.mqtt.declined._DECLINED_MAX", 5)
    node = durable()
    limited = member(node, "a", receive_maximum=2, **SMALL)
    busy = member(node, "b", receive_maximum=2)
    publish(node, *large(16), topic="jobs")
    assert taken_by(node, limited) == [[]]
    assert taken_by(node, limited, busy) == [[], large(16)]


def test_a_waiting_message_expires():
    node = durable()
    limited = member(node, "a", **SMALL)
    publish(node, *large(1), topic="jobs", message_expiry=1)
    assert taken_by(node, limited) == [[]]
    assert not any(each.count for each in inboxes(node).values())
    assert node.core.counters["inbox_events_expired"] == 1


@pytest.mark.parametrize("option", ["exclude", "eligible"])
def test_the_lists_of_a_publisher_choose_among_the_members(option):
    node = durable()
    members = [member(node, name) for name in "ab"]
    listed = inboxes(node)["a" if option == "exclude" else "b"].holder
    backend = node.core.join()
    for number in "1234":
        backend.publish("jobs", Payload.of([number]), acknowledge=True, **{option: [listed]})
    assert taken_by(node, *members) == [[], [*"1234"]]
