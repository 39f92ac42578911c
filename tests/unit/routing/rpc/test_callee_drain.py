"""A callee leaves, or its node stops, without failing a call (protocol rule 122)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from tests.support.core import Node, Peer
from tests.unit.routing.backends import MISSING, REALM, UNAVAILABLE, WAIT_S, Scene, invoked
from tests.unit.routing.steps import kinds
from wampha.config.node import Drain
from wampha.messages.model import Invocation, Result, Subscribed, Unregistered
from wampha.messages.payload import Payload
from wampha.names.uri import SESSION_DRAIN
from wampha.routing.meta import callee_drain
from wampha.routing.rules.permissions import Permissions


@pytest.fixture
def scene() -> Scene:
    return Scene()


def busy_backend(scene: Scene, home: str = "b") -> tuple[Peer, Any]:
    """Return the only callee of `p`, and its unanswered INVOCATION."""
    backend = scene.backend(home, "p")
    scene.call("p", 1)
    return backend, backend.take()[-1]


def stop(node: Node, **settings: float) -> None:
    drain = Drain(**settings)
    node.drain(spread_s=drain.spread_s, answer_s=drain.answer_s, calls_s=drain.calls_s, done=lambda: None)


@pytest.mark.parametrize("home", ["a", "b"])
def test_calls_wait_for_the_successor_from_the_end_of_a_long_drain(scene: Scene, home: str) -> None:
    backend, invocation = busy_backend(scene, home)
    backend.call(SESSION_DRAIN)
    backend.subscribe("t")
    scene.run(2.2)
    assert kinds(backend) == [Subscribed]
    scene.call("p", 2)
    scene.run(WAIT_S + 1)
    assert kinds(backend) == []
    backend.result(invocation.request)
    scene.run(0.1)
    assert kinds(backend) == kinds(scene.caller) == [Result]
    backend.goodbye()
    scene.run(WAIT_S - 1)
    successor = scene.backend("c", "p")
    scene.run()
    assert invoked(successor) == [2]


def test_calls_wait_for_the_successor_on_a_standalone_node(node: Node) -> None:
    caller, backend, successor = node.join(), node.join(), node.join()
    backend.register("p")
    backend.call(SESSION_DRAIN)
    for _ in range(4):
        node.tick()
    assert kinds(backend)[-1] is Result
    backend.goodbye()
    caller.call("p", Payload.of([1]))
    successor.register("p")
    node.tick()
    assert invoked(successor) == [1]


def test_a_drain_needs_no_permission(scene: Scene) -> None:
    scene.configure(replace(REALM, roles={"user": Permissions(())}))
    scene.caller.call(SESSION_DRAIN)
    assert kinds(scene.caller) == [Result]


def test_a_drain_is_final(scene: Scene) -> None:
    scene.caller.call(SESSION_DRAIN)
    scene.caller.take()
    scene.caller.register("p")
    scene.caller.call(SESSION_DRAIN)
    assert scene.errors() == [UNAVAILABLE] * 2


@pytest.mark.limit("_DRAIN_MAX_S")  # calls stop waiting for the draining callee
def test_calls_stop_waiting_for_a_callee_that_never_leaves(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callee_drain, "_DRAIN_MAX_S", 1)
    backend, _ = busy_backend(scene)
    backend.call(SESSION_DRAIN, Payload.of([], {"timeout_s": 1000}))
    scene.run(0.2)
    scene.call("p", 2)
    scene.run(WAIT_S + 1)
    assert (scene.errors(), backend.one().error) == ([MISSING], UNAVAILABLE)


def test_a_copy_gets_the_calls_on_their_way_before_unregistered(scene: Scene) -> None:
    leaving, staying = (scene.backend(home, "p", invoke="roundrobin") for home in "ba")
    for number in range(4):
        scene.caller.call("p", Payload.of([number]))
    leaving.unregister(leaving.one().registration)
    scene.run(0.2)
    assert kinds(leaving) == [Invocation, Invocation, Unregistered]
    assert (len(invoked(staying)), scene.errors()) == (2, [])


def test_a_copy_that_leaves_without_awaiting_unregistered_gets_no_call(scene: Scene) -> None:
    leaving, staying = (scene.backend(home, "p", invoke="first") for home in "ba")
    scene.caller.call("p", Payload.of([1]))
    leaving.unregister(leaving.one().registration)
    leaving.goodbye()
    scene.run(0.2)
    assert invoked(staying) == [1]


@pytest.mark.parametrize("stopped", ["a", "b"], ids=["caller", "callee"])
def test_a_stopping_node_lets_a_long_call_finish(scene: Scene, stopped: str) -> None:
    backend, invocation = busy_backend(scene)
    stop(scene[stopped])
    scene.run(14)
    backend.result(invocation.request)
    scene.run(0.2)
    assert kinds(scene.caller)[0] is Result
    assert not scene[stopped].router.sessions()


@pytest.mark.parametrize(
    ("settings", "limit_s"), [({}, 15), ({"answer_s": 1}, 15), ({"deadline_s": 30}, 20), ({"deadline_s": 8}, 2)]
)
def test_an_endless_call_delays_a_stop_while_new_calls_wait(scene: Scene, settings: Any, limit_s: float) -> None:
    busy_backend(scene)
    stop(scene["b"], **settings)
    scene.run(limit_s - 0.2)
    scene.call("p", 2)
    assert scene.errors() == []
    scene.run(0.4)
    assert scene.errors() == ["wamp.error.canceled"]
    successor = scene.backend("c", "p")
    scene.run()
    assert invoked(successor) == [2]


def test_a_stopping_node_drains_callees_first(scene: Scene) -> None:
    for _ in range(50):
        scene["b"].join()
    backend = scene.backend("b", "p")
    stop(scene["b"])
    scene.run(0.2)
    scene.call("p", 1)
    assert invoked(backend) == []
