"""The choice of a node, and the races between connections, with fake sockets."""

from __future__ import annotations

import json
import random
from collections.abc import Awaitable
from itertools import pairwise, permutations
from typing import Any, Final

import pytest
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock

from tests.support.wampclient import ABORT, RESULT, WELCOME
from wampha_client import Session, twisted
from wampha_client._rotation import Rotation


class Scene:
    """A started client whose connections get no answer until the test gives one. Each node is a letter."""

    def __init__(self, nodes: str, *, resolves: bool = True, **options: Any) -> None:
        self.clock: Final = Clock()
        self.connections: Final[list[Any]] = []
        connections = self.connections

        class Loop(twisted._Loop):
            _reactor = self.clock

            def connect(self, socket: Any, tls: Any, tunnel: Any) -> Awaitable[object]:
                connections.append(socket._owner)
                if resolves:
                    socket.resolved([], str)
                return Deferred()

        class Client(twisted.Client):
            _create_loop = Loop

        options.setdefault("proxy", False)
        self.client: Final[Any] = Client([f"ws://{node}/" for node in nodes], realm="realm1", **options)
        self.client.start()

    @property
    def tried(self) -> str:
        return "".join(each.socket.uri.host for each in self.connections)

    @property
    def live(self) -> list[Any]:
        return [each for each in self.connections if not each.error]

    def wait(self, seconds: float) -> None:
        self.clock.pump([0.1] * round(seconds * 10))

    def admit(self, connection: Any) -> None:
        connection.socket.accepted("address")
        connection.on_open()
        connection.on_message(json.dumps([WELCOME, 1, {"authid": "ann", "authrole": "user"}]).encode())

    def fail_over(self) -> None:
        self.live[0].drop("Lost.")
        while not self.live:
            self.wait(0.1)


def test_clients_spread_even_with_one_seed() -> None:
    def first_node() -> str:
        random.setstate(state)
        return Scene("abc", shuffle=True).tried

    state = random.getstate()
    assert {first_node() for _ in range(60)} == set("abc")


@pytest.mark.parametrize("shuffle", [False, True])
def test_a_failover_follows_the_list_or_takes_any_other_node(shuffle: bool) -> None:
    scene = Scene("abac", shuffle=shuffle)
    for _ in range(199):
        scene.admit(scene.live[0])
        scene.fail_over()
    if shuffle:
        assert set(pairwise(scene.tried)) == set(permutations("abc", 2))
    else:
        assert scene.tried == "abac" * 50


def test_a_far_first_url_is_still_preferred() -> None:
    scene = Scene("abc")
    scene.wait(5)
    assert scene.tried == "a" * 8
    scene.admit(scene.connections[0])
    assert scene.live == scene.connections[:1] and scene.client.state == "connected"


def test_two_answers_at_once_give_one_session_for_one_token() -> None:
    tokens = ["first", "second"]
    scene = Scene("abc", shuffle=True, token=tokens.pop)
    scene.wait(1.2)
    _, second, third = scene.live
    scene.admit(second)
    scene.admit(third)
    assert scene.live == [second] and scene.client.session.url == second.url and len(tokens) == 1


def test_handshakes_lookups_proxies_and_a_blocked_program_start_no_race() -> None:
    slow = Scene("abc", shuffle=True)
    slow.live[0].socket.accepted("address")
    for scene in (slow, Scene("abc", shuffle=True, resolves=False), Scene("abc", shuffle=True, proxy="proxy")):
        scene.wait(5)
        assert len(scene.tried) == 1
    blocked = Scene("abc", shuffle=True)
    blocked.clock.advance(9)
    assert len(blocked.tried) == 1


def test_a_near_node_without_sessions_does_not_always_beat_a_far_one() -> None:
    scene = Scene("ab", shuffle=True)
    scene.wait(0.8)
    far, near = scene.live
    near.socket.accepted("address")
    scene.fail_over()
    scene.wait(0.8)
    assert [each.url for each in scene.live] == [far.url]


def test_after_a_refusal_a_far_node_gets_its_own_turn() -> None:
    scene = Scene("ab", shuffle=True, ticket="new")
    (outdated,) = scene.live
    outdated.socket.accepted("address")
    outdated.on_message(json.dumps([ABORT, {}, "wamp.error.not_authorized"]).encode())
    scene.fail_over()
    scene.wait(2)
    assert scene.live and outdated.url not in {each.url for each in scene.live}


def test_many_clients_do_not_use_up_the_descriptors_of_their_process() -> None:
    scenes = [Scene("a") for _ in range(20)]
    for scene in scenes:
        scene.wait(5)
    assert sum(len(scene.live) for scene in scenes) == 20 + 64

    scenes[0].admit(scenes[0].live[-1])  # the winner frees its place too
    late = Scene("a")
    late.wait(5)
    assert len(late.live) == 8


@pytest.mark.parametrize(("shuffle", "first"), [(False, "::1"), (True, "::2")])
def test_only_shuffle_avoids_the_address_of_the_last_session(shuffle: bool, first: str) -> None:
    rotation = Rotation(shuffle=shuffle)
    rotation.note_used("::1")
    rotation.reset()
    assert {rotation.arrange(["::1", "::2"], str)[0] for _ in range(20)} == {first}


def test_clients_with_the_same_past_spread_over_the_other_addresses() -> None:
    addresses = ["::1", "::2", "::3", "::4"]
    rotation = Rotation(shuffle=True)
    for address in addresses[1:]:
        rotation.note_used(address)
        rotation.reset()
    assert {rotation.arrange(addresses, str)[0] for _ in range(100)} == {"::1", "::2", "::3"}


def test_errors_name_all_dead_urls_and_a_close_ends_the_race() -> None:
    errors: list[Any] = []
    scene = Scene("abca", shuffle=True, timeout_s=2)
    scene.client.ready().addErrback(lambda failure: errors.append(failure.value))
    scene.wait(8)
    for error in (errors[0], scene.client.error):
        assert [str(error).count(f"ws://{node}/") for node in "abc"] == [1, 1, 1]
    assert len(scene.live) > 1
    closed = scene.client.close()
    scene.clock.advance(0)
    assert closed.called and not scene.live and not scene.clock.getDelayedCalls()


def test_a_move_races_the_other_nodes_until_the_session_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha_client._socket.Socket.is_open", True)
    monkeypatch.setattr("wampha_client._socket.Socket.send", lambda *_: None)
    scene = Scene("abc", shuffle=True)
    (old,) = scene.live
    scene.admit(old)
    old.on_message(json.dumps([RESULT, 0, {"x_handover": 10}]).encode())
    scene.wait(2)
    assert set(scene.tried[1:]) == set("abc") - {scene.tried[0]}
    old.drop("Lost.")
    assert not scene.live


def test_ready_names_the_new_node_after_a_move() -> None:
    scene = Scene("ab")
    scene.admit(scene.live[0])
    scene.client._link.on_moved(Session(1, "ann", "user", "ws://b/", None))
    ready = scene.client.ready()
    scene.wait(0.1)
    assert ready.result.url == "ws://b/"


def test_a_used_address_comes_last_within_its_family() -> None:
    rotation = Rotation(shuffle=False)
    rotation.note_used("::1")
    assert rotation.arrange(["::1", "127.0.0.1", "::2"], str) == ["::2", "::1", "127.0.0.1"]
    rotation.note_used("::2")
    assert rotation.arrange(["::2", "::1"], str) == ["::1", "::2"]
