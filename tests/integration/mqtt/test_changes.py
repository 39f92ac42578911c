"""MQTT sessions in memory through reloads, expiring logins, an older member and workers (protocol rules 170-179)."""

from __future__ import annotations

import json
import threading
import time
from contextlib import ExitStack

import pytest

from tests.endurance.watches.hops import Traffic
from tests.support.mqtt import DISCONNECT, Client, Message, accept_mqtt, connect, connect_packet
from tests.support.mqtt_cluster import drain, gauge, mqtt_cluster
from tests.support.nodes import START_S, eventually
from tests.support.plugins import reload
from tests.support.provider import Provider

KEPT = {"clean": False, "session_expiry": 600}
USERS = ("permission", "role", "user", "nothing")  # each is named after what the reload takes from it
STATES = ("online", "offline", "handed")


def configure(node, provider, *, is_reduced=False):
    def role(name):
        allow = {"subscribe": not (is_reduced and name == "permission")}
        limits = {"session_messages_per_s": 0.1, "session_messages_burst": 2}  # it must not delay a return
        return {
            "name": name,
            "permissions": [{"uri": "mail", "match": "prefix", "allow": allow}],
            "limits": limits if is_reduced else {},
        }

    (realm,), auth = node.settings["realms"], node.settings["listeners"][0]["auth"]
    realm["roles"] = [realm["roles"][0], *(role(name) for name in USERS if not (is_reduced and name == "role"))]
    principals = {name: {"ticket": name, "role": name} for name in USERS}
    if is_reduced:
        principals["role"]["role"] = "nothing"
        del principals["user"]
    auth["ticket"] = {"principals": principals, "tokens": ["users"]}
    node.settings["tokens"] = {"users": {"issuer": provider.url, "audience": "wampha", "role": "nothing"}}


@pytest.fixture(scope="module")
def provider():
    with Provider() as started:
        yield started


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, provider):
    with mqtt_cluster(tmp_path_factory.mktemp("changes"), election_timeout_s=1.5) as cluster:
        for node in cluster:
            accept_mqtt(node, durable_sessions=False)
            configure(node, provider)
        yield cluster.start()


def log_in(node, user, state, **options):
    return connect(node.port, f"{user}-{state}", username=user, password=user, **KEPT, **options)


def test_a_reload_ends_the_sessions_that_lose_a_permission_a_role_or_their_user(nodes, provider):
    a, b, c = nodes
    with ExitStack() as stack:
        clients = {}
        for user in USERS:
            for state in STATES:
                client = clients[user, state] = stack.enter_context(log_in(a if state == "handed" else b, user, state))
                assert client.subscribe("mail", "mail/1", "mail/2", "mail/3", options=1) == (1,) * 4
                if state != "online":
                    client.disconnect()
        drain(a)
        with connect(c.port) as sender:
            sender.publish("mail", "secret", 1)
        assert gauge("offline_sessions", *nodes) == 2 * len(USERS)
        for node in nodes:
            configure(node, provider, is_reduced=True)
            file = node.log_path.with_suffix(".yaml")
            assert "reloaded" in reload(node, file, json.dumps(node.settings).encode())
        for user in USERS[:3]:
            assert clients[user, "online"].until_closed()[-1].kind == DISCONNECT
        eventually(lambda: gauge("offline_sessions", *nodes) == 2, START_S, "the end of the offline sessions")
        assert gauge("connected_sessions", *nodes) == 1
        for state in STATES:
            log_in(c, "user", state, reason=0x86).close()
            for user in ("permission", "role", "nothing"):
                with log_in(c, user, state) as client:
                    assert client.connack.present == (user == "nothing")
                    assert len(client.pending()) == (user == "nothing")
                    client.disconnect(session_expiry=0)


def test_an_expired_token_closes_the_connection_and_leaves_the_kept_session(nodes, provider):
    a, b, c = nodes
    with connect(a.port, "bearer", username="-", password=provider.token(lifetime_s=2.5), **KEPT) as client:
        client.subscribe("mail", options=1)
        assert [each.reason for each in client.until_closed()] == [0xA0]
    with connect(c.port) as sender:
        sender.publish("mail", "later", 1)
    drain(a)
    connect(b.port, "bearer", username="-", password=provider.token(lifetime_s=-1), reason=0x86, **KEPT).close()
    with connect(b.port, "bearer", username="-", password=provider.token(), **KEPT) as client:
        assert client.connack.present
        assert client.message().payload == b"later"


def test_a_drain_waits_for_a_slow_hand_over_and_the_sessions_still_share_a_message(nodes):
    a, b, c = nodes
    for number in range(20):
        with connect(a.port, f"sharer{number}", **KEPT) as client:
            client.subscribe("firmware", options=1)
    with connect(a.port) as sender:
        sender.publish("firmware", bytes(100_000), 1)
    c.pause()
    threading.Timer(5.0, c.resume).start()  # later than the drain's limit for other sessions
    with Client(a.port) as claiming:  # the drain finds its claim under way
        claiming.send(connect_packet("sharer0", **KEPT))
        drain(a)
    assert 100_000 < gauge("queued_bytes", *nodes) < 300_000
    for number in range(20):
        with connect(b.port, f"sharer{number}", **KEPT) as client:
            assert client.connack.present
            assert len(client.message().payload) == 100_000


def test_sessions_move_between_the_workers_of_a_standalone_node(fresh_node):
    node = fresh_node()
    accept_mqtt(node, durable_sessions=False)
    node.settings["node"]["workers"] = 2
    node.launch().wait_until_serving()
    with (traffic := Traffic([node], seed=2)).flowing():
        time.sleep(2)
    assert traffic.verdict.violations == []
    with connect(node.port) as watcher, ExitStack() as stack:
        watcher.subscribe("status")
        for number in range(8):
            device = stack.enter_context(connect(node.port, "lamp", will=Message("status", b"offline", retain=True)))
            device.publish("status", "online", 1, True)
            assert [watcher.message().payload for _ in range(2 if number else 1)] == [b"offline", b"online"][
                not number :
            ]
