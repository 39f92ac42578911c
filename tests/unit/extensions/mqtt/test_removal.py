"""A backend ends the durable sessions of offline devices, and the audit log names what a call deletes."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from tests.support.core import ALL
from tests.support.disruptions import disruption_counts, largest_share
from tests.support.mqtt_node import MqttNode
from tests.unit.extensions.mqtt.durable import KEPT, inboxes, publish, returned, subscriber, taken
from tests.unit.routing.meta.keyed import ROUTER
from wampha.messages.model import Error


@pytest.fixture
def node():
    return MqttNode(options={"durable_sessions": True}, permissions=(ALL, *ROUTER))


def ask(node, procedure, *args, **kwargs):
    backend = node.core.join()
    backend.ask(procedure, *args, **kwargs)
    node.pass_time(0.3)
    answer = backend.one()
    backend.goodbye()
    return answer.error if isinstance(answer, Error) else answer.payload.args()


def offline(node, name):
    """Return the authid and the last session id of a device that has left."""
    subscriber(node, name=name).disconnect()
    node.pass_time(0.3)
    return inboxes(node)[name].user[0], inboxes(node)[name].holder


def test_only_the_keyword_ends_an_offline_device_and_its_queue(node):
    (authid, session), _ = offline(node, "broken"), offline(node, "other")
    publish(node, "old command")
    assert ask(node, "wamp.session.kill_by_authid", authid) == [[]]
    assert ask(node, "wamp.session.kill_by_authid", authid, durable=False) == [[]]
    assert ask(node, "wamp.session.kill_by_authid", authid, durable="yes") == "wamp.error.invalid_argument"
    assert inboxes(node).keys() == {"broken", "other"}
    assert ask(node, "wamp.session.kill_by_authid", authid, durable=True) == [[session]]
    assert inboxes(node).keys() == {"other"}
    replacement = node.connect("broken", **KEPT)
    assert not replacement.connack.present and taken(node, replacement) == []


@pytest.mark.parametrize("call", [("wamp.session.kill_by_authrole", "user"), ("wamp.session.kill_all",)])
def test_each_session_counts_once(node, call):
    offline(node, "offline")
    subscriber(node, name="online")
    assert ask(node, "wamp.session.kill_by_authrole", "admin", durable=True) == [0]
    assert ask(node, *call, durable=True) == [2]
    assert not inboxes(node)


def spared(node):
    return [(each["procedure"], each["target"], each["sessions"]) for each in node.audited("durable_sessions_spared")]


@pytest.mark.parametrize(
    ("call", "target"), [(("wamp.session.kill_by_authrole", "user"), "user"), (("wamp.session.kill_all",), "")]
)
def test_a_kill_without_the_keyword_reports_the_sessions_that_it_spares(node, call, target):
    offline(node, "first")
    offline(node, "second")
    subscriber(node, name="online")
    assert ask(node, *call) == [1]
    assert spared(node) == [(call[0], target, 2)]
    assert largest_share(node.core.counters, "durable_sessions_spared").cause == "it spared 2 session(s)"


def test_a_kill_that_has_the_keyword_or_matches_no_offline_session_reports_nothing(node):
    (authid, _), _ = offline(node, "first"), offline(node, "second")
    ask(node, "wamp.session.kill_by_authid", "nobody")
    ask(node, "wamp.session.kill_by_authid", authid, durable=False)
    ask(node, "wamp.session.kill_by_authid", authid, durable=True)
    assert spared(node) == []
    assert "durable_sessions_spared" not in disruption_counts(node.core.counters)


def test_simultaneous_kills_share_a_search(node):
    authids = [offline(node, name)[0] for name in ("first", "second")]
    durables = node.core.router.inboxes
    with patch.object(durables, "search", wraps=durables.search) as search:
        for authid in authids:
            node.core.join().ask("wamp.session.kill_by_authid", authid)
        node.pass_time(0.3)
    assert search.call_count == 1
    assert spared(node) == [("wamp.session.kill_by_authid", authid, 1) for authid in authids]


def test_steady_kills_share_a_search_of_many_sessions(node):
    authid, _ = offline(node, "first")
    durables = node.core.router.inboxes
    backend = node.core.join()
    with (
        patch("wampha.routing.inboxes.spared._DELAY_S", 1.0),
        patch.object(durables, "search", wraps=durables.search) as search,
    ):
        for _ in range(8):
            backend.ask("wamp.session.kill_by_authid", authid)
            node.pass_time(0.1)
        node.pass_time(1)
    assert search.call_count == 1
    assert spared(node) == [("wamp.session.kill_by_authid", authid, 1)]


def test_the_audit_log_names_the_target_and_no_other_argument(node):
    ask(node, "wamp.session.kill_by_authid", "pump", durable=True, message="private")
    ask(node, "wamp.session.modify_details", 7, {"private": 1})
    ask(node, "wampha.retained.clear", "dev.pump.", {"match": "prefix", "erase": True})
    ask(node, "wampha.history.delete", topic="dev.a", options={"publication": float(2**52)})
    ask(node, "wampha.history.clear", ["private"], "private")
    usual = {"realm", "session", "authid", "authrole", "peer", "procedure"}
    assert [{name: each[name] for name in each.keys() - usual} for each in node.audited("changed")] == [
        {"target": "pump", "durable": True},
        {"target": 7},
        {"target": "dev.pump.", "match": "prefix", "erase": True},
        {"target": "dev.a", "match": "exact", "publication": 2**52},
        {"match": "exact"},
    ]


def test_a_device_that_returns_during_the_kill_keeps_its_session(node):
    offline(node, "device")
    backend, ordered = node.core.join(), node.core.router.testaments.ordered
    with patch.object(ordered, "when_delivered") as when_delivered:
        backend.ask("wamp.session.kill_all", durable=True)
        node.pass_time(0.3)
    returned(node)
    when_delivered.call_args.args[0]()
    node.pass_time(0.3)
    assert (backend.one().payload.args(), [*inboxes(node)]) == ([0], ["device"])
