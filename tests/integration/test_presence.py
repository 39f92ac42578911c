"""Presence with real nodes, workers, a client library and the last release without it (docs/build/presence.md)."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.integration.libraries import AUTOBAHN_JS, HERE, converse
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, Cluster, NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.presence import FEED, FOUR, Roster
from tests.support.wampclient import EVENT, HELLO, ROLES, SUBSCRIBE, Connection, Session, connect

TOPIC: Final = "room.lobby"
AUTHENTICATE: Final = 5


def configure(node: NodeProcess, *, presence: bool = True, leave_s: float = 4) -> None:
    allow = {**FOUR, "presence": True} if presence else FOUR
    roles = [{"name": name, "permissions": [{"uri": "*", "allow": allow}]} for name in (ALL_RIGHTS["name"], "user")]
    entries = {"presence": [{"uri": "room.*", "leave_s": leave_s}]} if presence else {}
    node.settings["realms"] = [{"name": REALM, "roles": roles, **entries}]
    principals = {name: {"ticket": f"ticket of {name}", "role": "user"} for name in ("ann", "bob", "cy")}
    node.settings["listeners"][0]["auth"]["ticket"] = {"principals": principals}
    node.settings.get("cluster", {})["election_timeout_s"] = 1.0


def tab(stack: ExitStack, node: NodeProcess, name: str) -> Connection:
    """Log in, and subscribe to the topic."""
    connection = stack.enter_context(connect(node.port, "websocket", "json"))
    hello = [HELLO, REALM, {"roles": ROLES, "authmethods": ["ticket"], "authid": name}]
    for message in (hello, [AUTHENTICATE, f"ticket of {name}", {}], [SUBSCRIBE, 1, {}, TOPIC]):
        connection.send(message)
        connection.receive(START_S)
    return connection


class Watcher:
    def __init__(self, stack: ExitStack, node: NodeProcess, serializer: str = "json") -> None:
        self.session: Final[Session] = stack.enter_context(node.session("rawsocket", serializer))
        self.session.subscribe(FEED + TOPIC)
        self.roster: Final = Roster()

    def until(self, holds: Callable[[set[str]], Any]) -> set[str]:
        while self.roster.users is None or not holds(self.roster.users):
            self.roster.apply(self.session.next(EVENT, START_S)[4][0])
        return self.roster.users


def test_a_standalone_node_lists_its_users(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    node = NodeProcess(tmp_path, "a", port, client_settings(port))
    configure(node, leave_s=0)
    with node.serving(), ExitStack() as stack:
        ann, watcher = tab(stack, node, "ann"), Watcher(stack, node)
        assert watcher.session.call("wampha.presence.list", [TOPIC]) == [
            [{"count": 1, "users": ["ann"], "more": False}]
        ]
        assert watcher.until(bool) == {"ann"}
        ann.close()
        watcher.until(lambda users: not users)


@pytest.mark.javascript
def test_a_user_who_fails_over_from_a_dead_node_never_leaves(fresh_cluster: Callable[[], Cluster]) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        configure(node)
    cluster["c"].settings["node"]["workers"] = 2
    a, b, c = cluster.start()
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        for node, name in ((a, "ann"), (a, "bob"), (a, "cy"), (c, "cy"), (c, "cy")):
            tab(stack, node, name)
        watchers = [Watcher(stack, node, "cbor") for node in (b, c, c, c)]
        watchers[0].until(lambda users: len(users) == 3)
        seen = pool.submit(converse, (AUTOBAHN_JS[0], str(HERE / "js/autobahn_presence.js")), b.port)
        for watcher in watchers:
            (script,) = watcher.until(lambda users: len(users) == 4) - {"ann", "bob", "cy"}
        a.kill()
        watchers.append(Watcher(stack, b, "msgpack"))
        assert "ann" in watchers[-1].until(bool)
        tab(stack, c, "ann")
        for watcher in watchers:
            assert watcher.until(lambda users: "bob" not in users) >= {"ann", "cy"}
            assert set(watcher.roster.left) <= {"bob", script}
        everybody = sorted(("ann", "bob", "cy", script))
        assert seen.result()["lists"] == [["ann", "bob", "cy"], everybody, [e for e in everybody if e != "bob"]]
