"""The client packages in Node.js, asyncio and Twisted, when nodes die or freeze and when tokens expire."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.followers import AUTH, LIBRARIES, Followers
from tests.chaos.proxy import running
from tests.integration.feeds import publish, seen, switch
from tests.support.nodes import ALL_RIGHTS, START_S, Cluster, NodeProcess, eventually
from tests.support.provider import Provider
from tests.support.proxies import BreakingLine
from tests.support.threaded_server import serving
from tests.support.wampclient import EVENT, INVOCATION

HISTORY: Final = [{"uri": "room", "ordered": True}]
ROLE: Final = {
    **ALL_RIGHTS,
    "permissions": [{**each, "allow": {**each["allow"], "presence": True}} for each in ALL_RIGHTS["permissions"]],
}


def never_answer(client: socket.socket) -> None:
    while client.recv(1 << 16):
        pass


def last(followers: Followers, kind: str) -> list[list[Any]]:
    return [(followers.records(name, kind) or [[None, None]])[-1][1:] for name in followers.names]


@pytest.mark.leases  # the clients' heartbeat of 1 s suits only the default lease
def test_nothing_hangs_and_nobody_seems_to_leave_when_a_node_freezes_or_dies(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster()
    cluster.observer("d")  # so that a majority of the voters survives both faults
    for node in cluster:
        node.settings["realms"][0].update(roles=[ROLE], history=HISTORY, presence=[{"uri": "room", "leave_s": 60}])
        node.settings["listeners"][0]["auth"] = AUTH
    a, _, c, d = cluster.start()
    with ExitStack() as stack:
        nodes = [f"ws://127.0.0.1:{stack.enter_context(serving(never_answer))}/ws", d.url, a.url, c.url]
        plan = {"heartbeat_s": 1, "presence": "room", "registers": True}
        urls = dict.fromkeys(LIBRARIES, (nodes,))
        followers = stack.enter_context(Followers(tmp_path / "clients", urls, {"room": "exact"}, **plan))
        followers.wait_until_live()
        everybody = [sorted(LIBRARIES)] * len(LIBRARIES)
        eventually(lambda: [each[0] for each in last(followers, "users")] == everybody, START_S, "all are listed")
        changes = [followers.records(name, "users") for name in followers.names]
        callee = stack.enter_context(c.session())
        callee.register("test.never")

        for number, fault in enumerate((d.pause, a.kill), 1):
            followers.command("call", "test.never", False, 600)
            for _ in LIBRARIES:
                callee.next(INVOCATION)
            followers.publish("room", 10)
            fault()
            followers.publish("room", 10)
            followers.wait_until_delivered("room")
            for name in followers.names:
                lost = [each[3] for each in followers.records(name, "error") if each[1] == "wamp.error.canceled"]
                assert lost == [True] * number
                eventually(lambda n=name: answers(c, f"test.{n}"), START_S, f"{name} has registered again")
        d.kill()

        findings = followers.check()
        expected = ("The call may have run", "procedure_already_exists")
        assert [each for each in findings.violations if not any(text in each for text in expected)] == []
        assert sum(findings.missed.values()) == 0
        assert [followers.records(name, "users") for name in followers.names] == changes
        callee.subscribe("room")
        for name in followers.names:
            eventually(lambda n=name: len(followers.records(n, "users")[-1][1]) == 4, START_S, "a fourth user")
            assert [len(names) for names in followers.records(name, "users")[-1][2:]] == [1, 0]


def answers(node: NodeProcess, procedure: str) -> bool:
    with node.session() as caller:
        return bool(caller.answer(caller.start(48, {}, procedure), START_S)[0] == 50)


class Tokens:
    """The application's source of tokens. It gives none during an outage."""

    def __init__(self, provider: Provider) -> None:
        self._provider: Final = provider
        self.is_up = True
        self.prefix = ""  # of the names
        self.claims: dict[str, Any] = {"lifetime_s": 6}

    def serve(self, client: socket.socket) -> None:
        name = client.recv(100).decode()
        if self.is_up:
            client.sendall(self._provider.token(self.prefix + name, **self.claims).encode())


def test_tokens_are_renewed_and_an_outage_logs_nobody_out(
    fresh_node: Callable[..., NodeProcess], tmp_path: Path
) -> None:
    def counts(kind: str) -> list[int]:
        return [len(followers.records(name, kind)) for name in followers.names]

    with ExitStack() as stack:
        provider = stack.enter_context(Provider())
        issuer = {"issuer": provider.url, "audience": "wampha", "role": ROLE["name"], "leeway_s": 0}
        node, tokens = fresh_node(tokens={"users": issuer}), Tokens(provider)
        node.settings["realms"][0]["history"] = HISTORY
        node.settings["listeners"][0]["auth"]["ticket"] = {"tokens": ["users"]}
        node.launch().wait_until_serving()
        lines = [stack.enter_context(running(BreakingLine(node.port))) for _ in LIBRARIES]
        urls = {name: [[line.url]] for name, line in zip(LIBRARIES, lines, strict=True)}
        token_port = stack.enter_context(serving(tokens.serve))
        followers = stack.enter_context(Followers(tmp_path / "clients", urls, {"room": "exact"}, token_port=token_port))
        followers.wait_until_live()

        tokens.claims = {"lifetime_s": 4}  # the fourth token is fetched after the first has expired
        followers.wait_for("token", 4)
        assert counts("joined") == [1] * len(lines), "a renewal needs no reconnect"

        tokens.prefix = "other-"
        followers.wait_for("joined", 2)

        tokens.is_up = False
        followers.wait_for("state", 2)
        publish(node, "room", range(2))
        tokens.claims, tokens.is_up = {"lifetime_s": -1}, True  # as from a cache
        for name in followers.names:
            expired = lambda n=name: "token_expired" in str(followers.records(n, "error"))  # noqa: E731 - for eventually
            eventually(expired, START_S, "the router refuses the expired token", followers.log)
        tokens.claims = {"lifetime_s": 600}
        assert seen(followers, "room", 1) == [[0, 1]] * len(lines)

        fetched, tokens.is_up = counts("token"), False
        provider.stop()
        switch(lines, up=False)
        followers.wait_for("state", 3)
        publish(node, "room", range(2, 3))
        switch(lines, up=True)
        assert seen(followers, "room", 2) == [[0, 1, 2]] * len(lines)
        assert counts("token") == fetched, "a failover needs no provider"
        assert last(followers, "state") == [["reconnecting"]] * len(lines), "no client has closed"


def test_what_a_client_left_at_a_paused_node_never_follows_its_next_events(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        node.settings["cluster"]["election_timeout_s"] = 1  # the paused node must stay a member
    cluster.start()
    leader = cluster.leader()
    paused = next(node for node in cluster if node is not leader)
    urls = dict.fromkeys(LIBRARIES, ([paused.url, leader.url],))
    with (
        Followers(tmp_path / "clients", urls, {}, heartbeat_s=0.5, anonymous=True) as followers,
        leader.session() as witness,
    ):
        followers.wait_for("joined")
        witness.subscribe("plain")
        paused.pause()
        followers.publish("plain")
        time.sleep(1.6)  # the clients give the node up
        followers.publish("plain")
        time.sleep(0.6)
        paused.resume()

        def is_acknowledged() -> bool:
            followers.publish("plain")
            return all(followers.records(name, "acknowledged") for name in followers.names)

        eventually(is_acknowledged, START_S, "acknowledged events", followers.log, poll_s=0.2)
        paused.wait_until_serving()
        with paused.session() as last:
            last.publish("plain", ["end", 0])
        got = list(iter(lambda: witness.next(EVENT)[4], ["end", 0]))
    for name in followers.names:
        numbers = [number for publisher, number in got if publisher == name]
        assert numbers and numbers == sorted(numbers), got
