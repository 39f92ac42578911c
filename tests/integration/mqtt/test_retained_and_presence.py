"""Retained messages that expire or find no room, and the presence of kept sessions."""

from __future__ import annotations

import pytest

from tests.integration.mqtt.libraries import stored
from tests.support.mqtt import connect
from tests.support.nodes import ALL_RIGHTS, START_S, eventually

TOPICS_MAX = 20
KEPT = {"clean": False, "session_expiry": 600}


def configure(node):
    node.settings["limits"] = {"retained_topics_max": TOPICS_MAX, "presence_users_max": 2}
    realm = node.settings["realms"][0]
    realm["presence"] = [{"uri": "room.*", "leave_s": 0.2}]
    rights = [{"uri": "room.*", "allow": {"subscribe": True, "publish": True, "presence": True}}]
    realm["roles"] = [{**ALL_RIGHTS, "permissions": [*ALL_RIGHTS["permissions"], *rights]}]
    users = {name: {"ticket": "secret", "role": "anonymous"} for name in ("ann", "bob", "cy")}
    node.settings["listeners"][0]["auth"]["ticket"] = {"principals": users}


@pytest.fixture(scope="module")
def site(deploy):
    return deploy(configure)


def test_expired_messages_leave_all_nodes_and_make_room(site):
    with connect(site.b.port) as sender:
        for number in range(TOPICS_MAX - 1):
            assert sender.publish(f"t/{number}", "x", 1, True, message_expiry=1) == 0
        assert sender.publish("t/lasting", "x", 1, True, message_expiry=600) == 0
        eventually(lambda: all(stored(each) == ["t.lasting"] for each in site.nodes), START_S, "expiry", site.log)
        sender.publish("t/new", "x", 1, True)
        assert stored(site.c) == ["t.lasting", "t.new"]
        for topic in ("t/lasting", "t/new"):
            sender.publish(topic, "", 1, True)


def test_a_full_store_is_a_problem_and_refuses_acknowledged_messages(site):
    with connect(site.a.port) as newer, connect(site.b.port, version=4) as older, connect(site.c.port) as watcher:
        for number in range(TOPICS_MAX):
            newer.publish(f"t/{number}", "x", 1, True)
        watcher.subscribe("t/live/#")
        assert [newer.publish(f"t/live/{qos}", "live", qos, True) for qos in (2, 1, 0)] == [0x97, 0x97, 0]
        assert watcher.message().topic == "t/live/0"
        older.publish("t/live/0", "live", 0, True)
        assert watcher.message().topic == "t/live/0"
        with pytest.raises(EOFError):
            older.publish("t/live/1", "live", 1, True)
        assert watcher.pending() == []
        assert len(stored(site.c)) == TOPICS_MAX
        eventually(lambda: "retained_events_full" in str(site.b.status()["problems"]), START_S, "a problem", site.log)
        for number in range(TOPICS_MAX):
            newer.publish(f"t/{number}", "", 1, True)


def test_a_kept_session_is_present_only_while_it_is_connected(site):
    def login(node, name):
        return connect(node.port, name, username=name, password="secret", **KEPT)

    def wait_for(*names):
        def listed():
            return sorted(watcher.call("wampha.presence.list", ["room.1"])[0][0]["users"])

        eventually(lambda: listed() == list(names), START_S, f"the users {names}", lambda: str(listed()))

    with site.c.session() as watcher:
        with login(site.a, "ann") as ann, login(site.a, "bob") as bob:
            assert ann.subscribe("room/1", options=1) == bob.subscribe("room/1", options=1) == (1,)
            wait_for("ann", "bob")
            ann.disconnect()
        wait_for()
        with login(site.b, "ann") as ann, login(site.b, "cy") as cy:
            assert ann.connack.present and cy.subscribe("room/1") == (0,)
            wait_for("ann", "cy")
            with login(site.b, "bob") as bob:  # the lists are full, which must not cost the session
                cy.publish("room/1", "hello", 1)
                assert bob.connack.present and bob.message().payload == b"hello"
                wait_for("ann", "cy")
        wait_for()
        site.reload(lambda node: node.settings["realms"][0]["presence"][0].update(leave_s=0.3))
        with login(site.a, "bob"):
            wait_for("bob")
