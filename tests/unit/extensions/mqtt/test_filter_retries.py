"""A temporary failure of SUBSCRIBE deletes no filter, and leaves no client without its messages (protocol rule 178)."""

from __future__ import annotations

import pytest

from tests.support.core import auth_for
from tests.support.mqtt import SUBACK
from tests.support.mqtt_node import MqttNode
from tests.support.mqtt_packets import subscribe
from tests.unit.extensions.mqtt.durable import JOBS, KEPT, ON, publish, returned, stalled, successor, taken
from wampha.auth.steps import ProcedureResult
from wampha.extensions.mqtt import subscriber
from wampha.limits import Limits
from wampha.routing.rules.permissions import Authorizer
from wampha.routing.sessions.row_room import RowCapacity

ROLES = {"asked": Authorizer("wampha.x.authorize", 60)}
YES = ProcedureResult(value=True)
NO = ProcedureResult(value=False)
ERROR = ProcedureResult(error="app.no_database")
OUTAGE = ProcedureResult(error="wamp.error.timeout")
both_failures = pytest.mark.parametrize("failure", [ERROR, OUTAGE], ids=["error", "outage"])


class Guard:
    """An authorizer that permits all, except for the subscriptions in `answers`. None there makes it hang."""

    def __init__(self, node, answers):
        self.answers = answers
        self.asked = []
        self.hanging = []
        node.service.listener_auth = auth_for("asked")
        node.core.router.local_procedures.replace("wampha.x.", {"authorize": self._authorize})

    def _authorize(self, call, answer):
        _, uri, action, _ = call.args
        result = YES
        if action == "subscribe":
            self.asked.append(uri)
            result = self.answers.get(uri, YES)
        if result is None:
            self.hanging.append(answer)
        else:
            answer(result)


def guarded(answers, limits=None, options=ON):
    node = MqttNode(limits, options, roles=ROLES)
    return node, Guard(node, answers)


def hears(node, client, topic="cmd"):
    node.pass_time(4, step_s=0.25)
    publish(node, "x", topic=topic)
    return taken(node, client) == ["x"]


def subscriptions(client):
    return sorted(client.socket.transport.protocol.session.session.subscriptions.values())


@both_failures
def test_the_node_asks_again_and_adds_only_the_permitted_filters(failure):
    node, guard = guarded(dict.fromkeys(("cmd.", "secret"), failure))
    publish(node, "retained", topic="cmd/a", retain=True)
    client = node.connect(version=4)
    assert client.subscribe("cmd/#", "secret", options=1) == (0x80, 0x80)
    assert not hears(node, client, "cmd/b")
    assert len(node.audited("mqtt_refused")) == len(node.audited("denied")) == 2 < len(guard.asked)
    guard.answers = {"secret": NO}
    node.pass_time(15, step_s=1)
    assert taken(node, client) == ["retained"]
    guard.answers = {}
    node.pass_time(100, step_s=10)
    assert [hears(node, client, each) for each in ("cmd", "cmd/b", "secret")] == [True, True, False]


def test_a_failed_parent_is_asked_for_alone():
    node, guard = guarded({"cmd": OUTAGE})
    client = node.connect()
    assert client.subscribe("cmd/#") == (0,)
    guard.answers = {}
    assert hears(node, client) and guard.asked == ["cmd.", "cmd", "cmd"]


@both_failures
@pytest.mark.parametrize("text", ["jobs", JOBS])
def test_a_stored_filter_stays(failure, text):
    node, guard = guarded({})
    with node.connect("device", **KEPT) as client:
        client.subscribe(text, options=1)
        guard.answers = {"jobs": failure}
        assert client.subscribe(text, options=1) == (0x80,)
    publish(node, 1, 2, topic="jobs")
    guard.answers = {}
    assert taken(node, returned(node)) == ["1", "2"]


def test_a_later_denial_removes_the_filter():
    node, guard = guarded({})
    client = node.connect("device", **KEPT)
    client.subscribe("cmd", options=1)
    guard.answers = {"cmd": ERROR}
    client.subscribe("cmd", options=1)
    guard.answers = {"cmd": NO}
    assert not hears(node, client) and subscriptions(client) == []


@pytest.mark.parametrize(("failed", "limit"), [("cmd", 100), ("cmd.", 3)], ids=["parent", "near the limit"])
def test_an_outage_at_a_return_costs_no_queued_message(failed, limit):
    node, guard = guarded({}, Limits(session_subscriptions_max=limit))
    with node.connect("device", **KEPT) as client:
        assert client.subscribe("other", "cmd/#", options=1) == (1, 1)
    publish(node, 1)
    guard.answers = {failed: OUTAGE}
    with pytest.raises(EOFError):
        returned(node)
    guard.answers = {}
    assert taken(node, returned(node)) == ["1"]


@both_failures
def test_only_an_authorizers_own_errors_end_the_retries(failure):
    node, guard = guarded({"cmd": failure})
    node.connect().subscribe("cmd")
    node.pass_time(600, step_s=5)
    kinds = [each.reason.kind for each in node.core.counters.problems.disruptions.fresh()]
    assert ("mqtt_filters_given_up" in kinds) == (len(guard.asked) == 9) == (failure is ERROR)
    assert 9 <= len(guard.asked) < 35


def test_a_limit_and_a_new_member_of_a_group_get_no_retry():
    node, guard = guarded({"jobs": OUTAGE}, Limits(realm_topics_max=1))
    assert node.connect().subscribe("a", "b", JOBS) == (0, 0x97, 0x80)
    node.pass_time(10, step_s=1)
    assert guard.asked == ["a", "b", "jobs"]


def test_a_filter_is_added_once_there_is_memory_again():
    node = MqttNode()
    client = node.connect()
    node.core.router.store_room.rows.left = RowCapacity(0, "a")
    node.core.router.store_room.rows.has_reserve = False
    assert client.subscribe("cmd") == (0x97,)
    node.core.router.store_room.rows.left = RowCapacity()
    assert hears(node, client)


def test_a_hanging_retry_delays_no_request_and_unsubscribe_cancels_it():
    node, guard = guarded({"cmd": OUTAGE})
    client = node.connect()
    client.subscribe("cmd")
    guard.answers = {"cmd": None}
    node.pass_time(1.5)
    began = node.reactor.seconds()
    assert client.subscribe("other") == (0,) and client.publish("state", qos=1) == 0 and client.unsubscribe("cmd")
    assert node.reactor.seconds() - began < 0.5
    guard.hanging.pop()(YES)
    assert not hears(node, client)


@pytest.mark.parametrize("unsubscribes", [False, True])
def test_a_retry_outlasts_a_slow_cluster_and_delays_no_request(unsubscribes):
    node = MqttNode()
    client = node.connect()
    client.subscribe("echo")
    with stalled(node):
        client.send(subscribe(["cmd"]))
        node.pass_time(60, step_s=1)
        assert client.reply(SUBACK).reasons == (0x97,)
        began = node.reactor.seconds()
        client.publish("echo")
        assert client.message() and client.unsubscribe("cmd" if unsubscribes else "unknown")
        assert node.reactor.seconds() - began < 0.5 and node.core.counters.values["wants_timed_out"] == 1
    assert hears(node, client) != unsubscribes
    assert subscriptions(client) == (["echo"] if unsubscribes else ["cmd", "echo"])


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_kept_session_continues_its_retries_on_the_next_connection(is_durable):
    node, guard = guarded({"cmd": ERROR}, options={"durable_sessions": is_durable})
    client = node.connect("device", **KEPT)
    client.subscribe("cmd", options=1)
    if is_durable:
        node = successor(node, roles=ROLES)
        guard = Guard(node, {"cmd": ERROR})
    client = returned(node)
    node.pass_time(0.5)
    guard.answers = {}
    assert hears(node, client)
    client.close()
    publish(node, "queued")
    assert taken(node, returned(node)) == ["queued"]


# MQTT: the next connection does not retry the further filters
@pytest.mark.limit("_CARRIED_BYTES_MAX")
def test_the_failed_filters_are_limited(monkeypatch):
    monkeypatch.setattr(subscriber, "_CARRIED_BYTES_MAX", 20)
    node, guard = guarded(dict.fromkeys("abcde", OUTAGE), Limits(session_subscriptions_max=4))
    with node.connect("device", **KEPT) as client:
        for text in "abcde":
            client.subscribe(text)
        node.pass_time(1.5)
    node.pass_time(10, step_s=1)
    assert "".join(guard.asked) == "abcde" + "abcd"
    guard.answers = {}
    client = returned(node)
    node.pass_time(1)
    assert subscriptions(client) == ["a", "b"]
