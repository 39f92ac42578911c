"""Either session of a takeover may end in any event-loop iteration, while the opening waits for something else."""

from __future__ import annotations

from itertools import count

import pytest

from tests.support.mqtt import Message, connect_packet
from tests.support.mqtt_node import MqttNode
from wampha.extensions.mqtt import moves
from wampha.extensions.mqtt.session import MqttSession
from wampha.extensions.mqtt.session_states import Opening
from wampha.extensions.mqtt.waiting import Waiting
from wampha.routing.sessions.end_reasons import LOGGED_OUT

KEPT = {"clean": False, "session_expiry": 60, "will": Message("will", b"gone", 1)}
QUEUED = [b"%d" % number * 50 for number in range(3)]


def sessions_of(node):
    """Return the holder first."""
    clients = (each.client for each in node.core.router.session_manager.sessions.values())
    return [each for each in clients if isinstance(each, MqttSession) and each.client_id == "device"]


def kill(node, place):
    for session in sessions_of(node)[place:][:1]:
        node.core.router.session_manager.expel([(session.wamp.session, LOGGED_OUT)])


INTERRUPTIONS = {
    "the client leaves": lambda node, client: client.close(),
    "the client connects again": lambda node, client: node.client().send(connect_packet("device", **KEPT)),
    "the new session is killed": lambda node, client: kill(node, 1),
    "the holder is killed": lambda node, client: kill(node, 0),
}


def take_over(iterations, interrupt, is_durable):
    """Interrupt a takeover after so many iterations. Return the node, or None if CONNACK came first."""
    node = MqttNode(options={"durable_sessions": is_durable})
    node.connect("device", **KEPT).subscribe("a/#", options=1)
    with node.connect() as publisher:
        for payload in QUEUED:
            publisher.publish("a", payload, 1)
    client = node.client()
    client.send(connect_packet("device", **KEPT))
    for _ in range(iterations):
        if not node.turn():
            node.reactor.advance(0.005)
    if client.socket.taken():
        return None
    interrupt(node, client)
    node.pass_time(1)
    return node


@pytest.mark.slow
@pytest.mark.parametrize("is_durable", [False, True])
@pytest.mark.parametrize("name", INTERRUPTIONS)
def test_an_interrupted_takeover_causes_no_error_and_loses_no_kept_message(monkeypatch, name, is_durable):
    monkeypatch.setattr(moves, "_PIECE_BYTES", 100)
    wake = Waiting._wake  # a standalone node answers itself at once, unlike another node
    monkeypatch.setattr(Waiting, "_wake", lambda self, *args: self._clock.call_later(0, wake, self, *args) and None)
    for iterations in count():
        node = take_over(iterations, INTERRUPTIONS[name], is_durable)
        if node is None:
            break
        assert [isinstance(each.state, Opening) for each in sessions_of(node)] in ([], [False]), iterations
        if "killed" not in name:
            client = node.connect("device", **KEPT)
            assert [client.message().payload for _ in QUEUED] == QUEUED and not client.pending(), iterations
    assert iterations > (5 if is_durable else 10)
