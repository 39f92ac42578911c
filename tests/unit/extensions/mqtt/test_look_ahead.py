"""A throttled client's pings and acknowledgements pass its waiting messages."""

from __future__ import annotations

import io
from collections import defaultdict
from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.mqtt import PINGREQ, PINGRESP, PUBACK, packet
from tests.support.mqtt_node import MqttNode
from tests.support.mqtt_packets import publish
from tests.unit.extensions.mqtt.durable import KEPT
from wampha.extensions.mqtt import connection, input_budget, look_ahead
from wampha.extensions.mqtt.look_ahead import LookAhead
from wampha.limits import KIB, Limits

PING = packet(PINGREQ)
LIMITS = Limits(session_messages_per_s=2, session_messages_burst=5)


def readings(count):
    return [publish("state", b"%200d" % number) for number in range(count)]


@pytest.mark.parametrize("websocket", [False, True])
def test_each_ping_gets_one_early_answer_and_all_messages_arrive_in_order(websocket):
    node = MqttNode(LIMITS)
    reader, device = node.connect(), node.connect(websocket=websocket)
    reader.subscribe("state")
    data = b"".join(readings(40)) + PING
    for at in range(0, len(data), 333):
        device.send(data[at : at + 333])
    assert device.reply(PINGRESP) and device.pending() == [] and node.reactor.seconds() < 3
    node.pass_time(20, step_s=0.5)
    assert [int(each.payload) for each in reader.pending()] == list(range(40))
    assert device.socket.taken() == b""


@pytest.mark.parametrize(("replies", "expected"), [(0, 5), (40, 2)])
def test_acknowledgements_pass_only_while_the_backlog_shrinks(replies, expected):
    node = MqttNode(LIMITS, {"in_flight_max": 1})
    backend, device = node.connect(), node.connect()
    device.subscribe("cmd", options=1)
    device.send(*readings(60))
    for _ in range(5):
        backend.publish("cmd", qos=1)
    count = 0
    with suppress(TimeoutError):
        while count < 5:
            command = device.message(acknowledge=False)
            count += 1
            device.send(*readings(replies))
            device.acknowledge(PUBACK, command.id)
    assert count == expected


@pytest.mark.parametrize(("text", "is_durable"), [("cmd", False), ("cmd", True), ("$share/g/cmd", True)])
def test_a_message_comes_again_if_its_reply_is_lost_with_the_backlog(text, is_durable):
    node = MqttNode(LIMITS, {"durable_sessions": is_durable})
    is_shared = text != "cmd"
    device = node.connect("device", **({} if is_shared else KEPT))
    device.subscribe(text, options=1)
    device.send(*readings(60))
    node.pass_time(3, step_s=0.5)
    node.connect().publish("cmd", "job", qos=1)
    job = device.message(acknowledge=False)
    device.send(publish("reply"))
    device.acknowledge(PUBACK, job.id)
    node.pass_time(3, step_s=0.5)
    if is_shared:
        successor = node.connect()
        successor.subscribe(text, options=1)
        node.connect("device")
    else:
        successor = node.connect("device", **KEPT)
    assert successor.message().payload == b"job"


@pytest.mark.parametrize(("period_s", "answers"), [(0.5, 0), (5, 1)])
def test_the_pings_of_a_client_that_keeps_falling_behind_wait(period_s, answers):
    node = MqttNode(LIMITS)
    device = node.connect()
    device.send(*readings(60))
    for _ in range(4):
        device.send(*readings(int(6 * period_s)), PING)
        node.pass_time(period_s, step_s=0.5)
    assert device.socket.taken() == packet(PINGRESP) * answers


def test_a_node_without_a_lease_answers_no_ping(monkeypatch):
    node = MqttNode(LIMITS)
    device = node.connect()
    device.send(*readings(40), PING)
    monkeypatch.setattr(LookAhead, "is_catching_up", lambda *_: True)
    monkeypatch.setattr(node.service.lease_gate, "open", lambda: False)
    node.pass_time(3, step_s=0.5)
    assert device.socket.taken() == b""


# MQTT: further input stays in the socket, so a ping there waits
@pytest.mark.limit("_LOOK_AHEAD_BYTES_MAX")
def test_the_node_reads_only_so_far_ahead(monkeypatch):
    socket = io.BytesIO(b"".join(readings(100)))
    monkeypatch.setattr(look_ahead, "_READ_BYTES", 0)
    monkeypatch.setattr(look_ahead, "_LOOK_AHEAD_BYTES_MAX", 4 * KIB)
    monkeypatch.setattr(connection, "read_paused", lambda _, size: socket.read(size))
    node = MqttNode(LIMITS)
    node.connect().send(*readings(10))
    node.pass_time(3)
    assert 3 * KIB < socket.tell() < 5 * KIB


# MQTT: a further throttled connection holds only one ordinary read
@pytest.mark.limit("_ALL_INPUT_BYTES_MAX")
def test_all_connections_share_the_memory_for_reading_ahead(monkeypatch):
    sockets = defaultdict(lambda: io.BytesIO(publish("state", b"1" * 200) * 2000))
    monkeypatch.setattr(input_budget, "_ALL_INPUT_BYTES_MAX", 300 * KIB)
    monkeypatch.setattr(connection, "read_paused", lambda transport, size: sockets[id(transport)].read(size))
    node = MqttNode(LIMITS)
    devices = []
    for name in "aba":  # the third connection replaces the first
        devices.append(node.connect(name))
        devices[-1].send(*readings(10))
        node.pass_time(1, step_s=0.5)
        if name == "b":
            node.connect("b")
    assert [each.tell() / KIB for each in sockets.values()] == pytest.approx([300, 64, 300], abs=3)


def test_a_backlog_that_a_reconnect_discards_is_reported():
    node = MqttNode(LIMITS)
    node.connect("device").send(*readings(20))
    node.connect("device")
    assert "mqtt_backlog_dropped" in [each.reason.kind for each in node.core.counters.problems.disruptions.fresh()]


@settings(max_examples=60)
@given(st.lists(st.sampled_from([PING, publish("a", PING)])), st.binary(), st.integers(1, 20))
def test_a_search_removes_only_whole_pings_from_any_input(packets, junk, step):
    def search(data, handle):
        progress, backlog = LookAhead(input_budget.InputBudget()), b""
        for at in range(0, len(data), step):
            backlog = bytes(progress.search(backlog + data[at : at + step], handle))
        return backlog

    assert search(b"".join(packets), lambda *_: True) == b"".join(each for each in packets if each != PING)
    assert search(junk, lambda *_: False) == junk
