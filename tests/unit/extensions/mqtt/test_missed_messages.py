"""The status shows an offline session that has missed messages, until it returns or ends (protocol rule 581)."""

from __future__ import annotations

import msgspec
import pytest

from tests.support.mqtt_node import MqttNode
from tests.unit.extensions.mqtt.durable import durable, inboxes, publish, returned, subscriber, successor, taken
from tests.unit.extensions.mqtt.full_queues import FLOOD, SMALL, is_notified, shown
from wampha.extensions.mqtt.durable import _State
from wampha.extensions.mqtt.wire.packets import Filter
from wampha.limits import KIB
from wampha.routing.inboxes import missed, sweep

TOO_LARGE = "x" * 70 * KIB
WEEK = {"session_expiry": 7 * 24 * 3600}
GROUP = "$share/g/cmd"

each_queue = pytest.mark.parametrize("topic_filter", ["cmd", GROUP])


def leave(node, topic_filter="cmd", name="device"):
    subscriber(node, topic_filter, name=name, **WEEK).disconnect()


def wait(node, seconds):
    node.pass_time(seconds, seconds)


def miss_by_flood(node):
    publish(node, *FLOOD)


def miss_by_size(node):
    wait(node, 3601)
    publish(node, TOO_LARGE)


@each_queue
@pytest.mark.parametrize("miss", [miss_by_flood, miss_by_size])
def test_a_loss_shows_on_each_later_leader_until_the_device_returns_and_learns_of_it(miss, topic_filter):
    node = durable(SMALL)
    leave(node, topic_filter)
    leave(node, "other", "unaffected")
    publish(node, "small")
    assert shown(node) == []
    miss(node)
    wait(node, 3600)
    assert shown(node) == ["device"]
    node = successor(node)
    assert shown(node) == ["device"]
    assert not is_notified(returned(node, "unaffected"))
    device = returned(node, **WEEK)
    assert is_notified(device)
    assert taken(node, device) == (FLOOD[-3:] if miss is miss_by_flood else ["small"])
    assert shown(node) == []
    device.disconnect()
    assert shown(node) == []
    with returned(node, **WEEK) as device:
        assert not is_notified(device)
    miss(node)
    assert shown(node) == ["device"]


def test_a_trimmed_realm_shows_the_sessions_that_lost_messages():
    node = durable(queues_bytes_max=1024 * KIB)
    leave(node, "cmd", "flooded")
    leave(node, "other", "spared")
    publish(node, "stays", topic="other")
    for _ in range(12):
        publish(node, *FLOOD)
        node.pass_time(0.1)
    assert shown(node) == ["flooded"]


def test_a_loss_before_the_end_of_a_connection_shows_afterwards():
    node = durable(SMALL)
    silent = subscriber(node, receive_maximum=1)
    publish(node, *FLOOD)
    assert shown(node) == []
    silent.close()
    assert shown(node) == ["device"]


def test_a_new_member_has_not_missed_the_earlier_losses_of_its_group():
    node = durable(SMALL)
    leave(node, GROUP)
    publish(node, *FLOOD)
    with returned(node) as device:
        taken(node, device)
    subscriber(node, GROUP, name="new")
    node.pass_time(0.15)
    assert shown(successor(node)) == []


@pytest.mark.parametrize("ending", ["expiry", "clean start", "deletion"])
def test_the_problem_ends_with_the_session(ending):
    node = durable(SMALL)
    subscriber(node).disconnect()
    publish(node, *FLOOD)
    assert shown(node) == ["device"]
    if ending == "expiry":
        wait(node, 601)
    elif ending == "clean start":
        assert not is_notified(node.connect("device", session_expiry=600))
    else:
        node.core.router.inboxes.delete([("realm1", "device", inboxes(node)["device"].holder)], None)
    assert shown(node) == []


def test_the_sweep_skips_a_session_that_is_replaced_between_its_steps(monkeypatch):
    monkeypatch.setattr(sweep, "_STEP", 1)
    node = durable(SMALL)
    leave(node, "cmd", "stays")
    leave(node, GROUP, "replaced")
    miss_by_flood(node)
    assert shown(node) == ["replaced", "stays"]
    store = node.core.router.inboxes
    search = store._sweep._searching()
    next(search)
    node.connect("replaced", **WEEK)  # a clean start
    assert shown(node) == ["stays"]
    assert not any(search)
    assert (store.missed.durable, node.audited("inboxes_expired")) == ({"realm1": ["stays"]}, [])


@pytest.mark.limit("_NAMED_MAX")
def test_many_sessions_are_marked_in_portions_and_only_once(monkeypatch):
    monkeypatch.setattr(missed, "_STEP", 2)
    node = durable(SMALL)
    for number in range(5):
        leave(node, name=f"device{number}")
    miss_by_size(node)
    assert len(shown(node)) == 3
    assert node.core.router.inboxes.missed.status()["missed_sessions"] == 5
    states = [inbox.state for inbox in inboxes(node).values()]
    publish(node, TOO_LARGE)
    shown(node)
    assert all(inbox.state is state for inbox, state in zip(inboxes(node).values(), states, strict=True))


def test_marking_pauses_between_portions_of_sessions_that_need_no_mark(monkeypatch):
    monkeypatch.setattr(missed, "_STEP", 2)
    node = durable(SMALL)
    for number in range(6):
        leave(node, name=f"device{number}")
    miss_by_size(node)
    shown(node)
    marker = node.core.router.inboxes.missed
    marker._unmarked.update({("realm1", name): inbox.holder for name, inbox in inboxes(node).items()})
    assert [len(marker._unmarked) for _ in marker._mark_some()] == [4, 2, 0]


def test_a_mark_changes_nothing_else_in_a_state_of_any_length():
    whole = _State(7, 8, [(9, 10, 1)], [11], True, [Filter("cmd")], 12)
    fields = msgspec.msgpack.decode(msgspec.msgpack.encode(whole))
    read = msgspec.msgpack.Decoder(_State).decode
    for length in range(len(fields) + 1):
        state = msgspec.msgpack.encode(fields[:length])
        assert missed.saved_losses(state) == read(state).losses
        assert read(missed._marked(state)) == msgspec.structs.replace(read(state), losses=missed.MISSED)
    longer = missed._marked(msgspec.msgpack.encode([*fields, "of a later release"]))
    assert msgspec.msgpack.decode(longer)[-1] == "of a later release"


def test_a_full_session_in_memory_ends_by_default_so_its_client_learns_of_the_loss():
    node = MqttNode(SMALL, {"durable_sessions": False})
    leave(node)
    publish(node, *FLOOD)
    assert shown(node) == []
    assert not node.connect("device", clean=False, **WEEK).connack.present
