"""Calls wait while their callee fails over, and repeatable ones are repeated (protocol rules 120-126)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs

from tests.support import core
from tests.support.core import EVERYTHING, Node, Peer
from tests.support.default_rules import limits_with, procedure_with
from tests.support.kept_errors import keeping_no_frames
from tests.unit.routing.backends import CANCELED, MISSING, REALM, UNAVAILABLE, WAIT_S, Scene, invoked
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import ROUTER_AUTHID
from wampha.errors import RetryLater
from wampha.limits import Limits
from wampha.messages.model import Error, Event, Invocation, Registered, Result
from wampha.messages.payload import Payload
from wampha.routing.rpc.waiting import failover, for_failover, restarts
from wampha.routing.rpc.waiting.failover_policy import REPEATS_MAX
from wampha.routing.rules.auth_procedures import COMPONENT
from wampha.routing.rules.permissions import Permission, Permissions
from wampha.routing.runtime.work import Task
from wampha.state import vacancies
from wampha.state.commands import Leave


def drain(node: Node) -> None:
    node.drain(spread_s=0, answer_s=1.0, done=lambda: None)


@pytest.fixture
def scene() -> Scene:
    return Scene()


# ---- waiting


@pytest.mark.parametrize("home", ["a", "c", "restarted"])
def test_calls_wait_in_order_from_the_broken_link_until_the_next_callee(scene: Scene, home: str) -> None:
    scene.backend("b", "p")
    scene.link("b", is_up=False)
    scene.call("p", 1, 2)
    assert not scene.wires.get(("a", "b"))
    scene.die("b")
    scene.call("p", 3)
    scene.run(WAIT_S - 0.1)
    if home == "restarted":
        scene.add(home).ledger.apply()
    backend = scene.backend(home, "p")
    scene.call("p", 4)
    scene.run()
    assert invoked(backend) == [1, 2, 3, 4]
    assert scene.caller.take() == []
    assert scene["a"].counters["calls_waited"] == 3


def test_waiting_calls_continue_when_the_link_returns(scene: Scene) -> None:
    backend = scene.backend("b", "p", "q")
    scene.caller.call("p", Payload.of([1]))
    scene.link("b", is_up=False)
    scene.call("p", 2)
    scene.link("b", is_up=True)
    scene.call("q", 3)
    scene.run()
    assert invoked(backend) == [1, 2, 3]


@pytest.mark.limit("call_wait_s")  # ERROR no_such_procedure, or unavailable if the callee is still listed
def test_the_wait_ends_ten_seconds_after_the_link_broke(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.link("b", is_up=False)
    scene.call("p", 1)
    scene.run(2)
    scene.die("b")
    scene.run(WAIT_S - 2.1)
    assert scene.caller.take() == []
    scene.run(0.2)
    error = scene.caller.one()
    assert error.error == MISSING and "no callee returned in time. Start the backend" in error.payload.args()[0]
    assert scene["a"].counters["calls_waited_in_vain"] == 1
    assert [failure.key.subject for failure in scene["a"].router.failures.of("unregistered")] == ["p"]
    scene.call("p", 2)
    assert scene.errors() == [MISSING]
    assert not scene["a"].ledger.tables.vacancies.by_realm and not scene["a"].router._rpc.delays.by_caller


def test_a_call_to_a_live_node_without_a_link_fails_as_not_delivered(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.link("b", is_up=False)
    scene.call("p", 1)
    scene.run(WAIT_S + 0.1)
    assert scene.errors() == [UNAVAILABLE]
    assert not scene.wires.get(("a", "b"))


def test_a_callee_that_leaves_by_itself_is_missing_at_once_even_after_a_failover(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    scene.backend("c", "p").client_leaves()
    scene.settle()
    scene.call("p", 1)
    scene.call("never.registered", 2)
    assert scene.errors() == [MISSING, MISSING]


def test_a_reload_changes_the_wait_and_zero_turns_it_off(scene: Scene) -> None:
    scene.backend("b", "p", "q", "r")
    scene.configure(
        replace(REALM, procedures=(procedure_with("exact", "q", wait_s=0), procedure_with("exact", "r", wait_s=30)))
    )
    scene.kill("b")
    _, second, _ = (scene.call(procedure, 1)[0] for procedure in "pqr")
    assert scene.caller.one().request == second
    scene.limits.replace(limits_with(call_wait_s=0))
    scene.run()
    assert scene.errors() == [MISSING]
    scene.run(20)
    backend = scene.backend("c", "r")
    scene.run()
    assert invoked(backend) == [1]


def test_a_waiting_call_blocks_no_other_message(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    other, subscriber = scene.backend("c", "other"), scene.subscribed("c", "topic")
    scene.call("p", 1)
    scene.caller.publish("topic")
    scene.caller.register("own")
    scene.call("other", 2)
    assert isinstance(subscriber.one(), Event) and isinstance(scene.caller.one(), Registered)
    assert invoked(other) == [2]


def test_a_backend_gets_the_calls_of_all_its_procedures_in_order(scene: Scene) -> None:
    scene.backend("b", "p", "q")
    scene.kill("b")
    for value, procedure in enumerate("pqpq"):
        scene.call(procedure, value)
    backend = scene.backend("c", "p")
    scene.call("p", 4)
    scene.run(0.5)
    backend.register("q")
    scene.run(0.1)
    assert invoked(backend) == [0, 1, 2, 3, 4]


def test_calls_pass_those_of_a_procedure_that_does_not_return_soon(scene: Scene) -> None:
    scene.backend("b", "p", "q")
    scene.kill("b")
    scene.call("q", 1)
    scene.call("p", 2)
    backend = scene.backend("c", "p")
    scene.run(Limits().order_wait_s + 0.1)
    assert invoked(backend) == [2]
    backend.register("q")
    scene.run(0.1)
    assert invoked(backend) == [1]


def test_a_passed_call_reaches_a_callee_that_registered_in_the_outage_before_the_call(scene: Scene) -> None:
    scene.backend("b", "shared", invoke="roundrobin")
    scene.call("shared", 0)  # the next callee counts only when this call has ended
    scene.link("b", is_up=False)
    backend = scene.backend("c", "shared", invoke="roundrobin")
    backend.register("p")
    scene.settle()
    scene.call("shared", 1)
    scene.call("p", 2)
    scene.run(Limits().order_wait_s + 0.1)
    assert invoked(backend) == [2]
    scene.die("b")
    scene.run(0.2)
    assert (scene.errors(), invoked(backend)) == ([CANCELED], [1])


def test_the_outage_of_another_node_lets_no_call_follow_later_ones(scene: Scene) -> None:
    scene.backend("b", "p.x")
    scene.link("c", is_up=False)
    pattern = scene.backend("a", "p.", match="prefix")
    scene.link("b", is_up=False)
    scene.call("p.x", 1)
    scene.call("p.y", 2)
    scene.die("b")
    scene.run(0.5)
    assert (invoked(pattern), scene.errors()) == ([2], [UNAVAILABLE])


def test_a_passed_call_reaches_a_callee_that_not_all_nodes_knew_at_the_call(scene: Scene) -> None:
    scene.backend("b", "p", "q")
    scene.kill("b")
    backend = scene.backend("c", "p")
    scene.call("q", 0)
    with patch.object(scene["a"].ledger, "claim"):
        backend.register("q")
        scene.settle()
        scene.call("q", 1)
        scene.call("p", 2)
        scene.run(Limits().order_wait_s + 0.1)
    assert invoked(backend) == [2]
    scene.run(0.2)
    assert (scene.errors(), invoked(backend)) == ([], [0, 1])


@pytest.mark.parametrize("mode", ["skip", "kill", "killnowait"])
def test_a_waiting_call_is_canceled_at_once(scene: Scene, mode: str) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    first, _ = scene.call("p", 1, 2)
    scene.caller.cancel(first, mode=mode)
    assert scene.errors() == [CANCELED]
    backend = scene.backend("c", "p")
    assert invoked(backend) == [2]


def test_a_waiting_call_times_out_or_ends_with_its_caller(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    scene.call("p", 1, timeout=500)
    scene.call("p", 2)
    scene.run(0.55)
    assert scene.errors() == ["wamp.error.timeout"]
    scene.caller.client_leaves()
    assert scene["a"].router._rpc.delays.totals.bytes == 0
    assert invoked(scene.backend("c", "p")) == []


def test_a_progressive_call_waits_with_its_parts(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    (request,) = scene.call("p", 1, progress=True)
    scene.caller.call_on(request, "p", Payload.of([2]), progress=True)
    backend = scene.backend("c", "p")
    scene.caller.call_on(request, "p", Payload.of([3]))
    scene.run()
    parts = [message for message in backend.take() if type(message) is Invocation]
    assert [(part.payload.args(), "progress" in part.details) for part in parts] == [
        ([1], True),
        ([2], True),
        ([3], False),
    ]


def test_a_caller_that_loses_its_permission_while_it_waits_is_refused(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    scene.call("p", 1)
    only_register = Permission(uri="", match="prefix", allow=frozenset(("register",)))
    scene.configure(replace(REALM, roles={"user": Permissions((only_register,))}))
    with keeping_no_frames():
        assert invoked(scene.backend("c", "p")) == []
    assert scene.errors() == ["wamp.error.not_authorized"]


def test_calls_wait_for_a_node_without_a_lease(scene: Scene) -> None:
    backend = scene.backend("b", "p")
    scene["b"].ledger.serve(False)
    scene.call("p", 1, 2)
    scene.run(Limits().call_held_s + 0.5)
    scene.call("p", 3)
    scene["b"].ledger.serve(True)
    scene.call("p", 4)
    scene.run(0.15)
    assert invoked(backend) == [1, 2, 3, 4]


@pytest.mark.parametrize("notices_first", [True, False])
def test_a_backend_can_register_although_its_former_node_has_restarted(scene: Scene, notices_first: bool) -> None:
    scene.backend("b", "p")
    scene.hold("b")
    if notices_first:
        scene.link("b", is_up=False)
    backend = scene.backend("c", "p")
    scene.link("b", is_up=False)
    scene["c"].local_node.unlinked.clear()  # the new process has the same name
    scene["c"].router.node_lost(scene["b"].incarnation)
    scene.run(1)
    scene.die("b")
    scene.run(0.1)
    assert isinstance(backend.one(), Registered)


def test_a_call_that_never_left_the_queue_of_its_link_waits_too(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.hold("b")
    sent, _ = scene.call("p", 1, 2)
    scene["a"].router.link_changed(scene["b"].incarnation, False, scene.wires["a", "b"][-1][2].call)
    scene.call("p", 3)
    scene.kill("b")
    assert scene.caller.one().request == sent
    assert invoked(scene.backend("c", "p")) == [2, 3]


def test_a_call_counts_as_sent_once_its_link_has_resumed(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.hold("b")
    scene.call("p", 1)
    scene["a"].router.link_changed(scene["b"].incarnation, False, scene.wires["a", "b"][-1][2].call)
    scene.link("b", is_up=True)
    scene.kill("b")
    assert scene.errors() == [CANCELED]


@pytest.mark.parametrize("home", ["a", "c"])
@pytest.mark.parametrize("queue", [0, 5])
def test_calls_that_waited_queue_for_a_callee_with_limited_concurrency(scene: Scene, home: str, queue: int) -> None:
    scene.configure(replace(REALM, call_queue_max=queue))
    scene.backend("b", "p", concurrency=1)
    scene.kill("b")
    scene.call("p", 1, 2, 3)
    backend = scene.backend(home, "p", concurrency=1)
    scene.call("p", 4)
    for invocation in range(1, 5):
        assert invoked(backend) == [invocation]
        backend.result(invocation)
        scene.settle()
    scene.run(WAIT_S + 0.1)
    scene.caller.take()
    scene.call("p", *range(2 + queue))
    assert scene.errors() == ["crossbar.error.max_concurrency_reached"]


def test_a_drained_caller_learns_that_its_waiting_call_was_not_delivered(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    scene.call("p", 1)
    drain(scene["a"])
    scene.run(3)
    assert scene.caller.take()[0].error == UNAVAILABLE


# ---- patterns and shared registrations


def test_calls_wait_for_a_pattern(scene: Scene) -> None:
    scene.backend("b", "shop.", match="prefix")
    scene.kill("b")
    scene.call("shop.x", 1)
    scene.call("shop.y", 2)
    assert invoked(scene.backend("c", "shop.", match="prefix")) == [1, 2]


def test_a_surviving_pattern_takes_over_when_the_node_is_dead(scene: Scene) -> None:
    scene.backend("b", "shop.x")
    standby = scene.backend("c", "shop.", match="prefix")
    scene.link("b", is_up=False)
    scene.call("shop.x", 1)
    assert invoked(standby) == []
    scene.die("b")
    scene.call("shop.x", 2)
    scene.run()
    assert invoked(standby) == [1, 2]


def test_a_pattern_that_registers_meanwhile_takes_no_waiting_call(scene: Scene) -> None:
    scene.backend("b", "shop.x")
    scene.kill("b")
    scene.call("shop.x", 1)
    pattern = scene.backend("c", "shop.", match="prefix")
    scene["a"].join().call("shop.x", Payload.of([2]))
    scene.call("shop.y", 3)
    scene.run()
    assert invoked(pattern) == [3]
    assert invoked(scene.backend("c", "shop.x")) == [1, 2]


def test_new_calls_avoid_a_shared_callee_without_a_link(scene: Scene) -> None:
    scene.backend("b", "p", invoke="roundrobin")
    survivor = scene.backend("c", "p", invoke="roundrobin")
    scene.link("b", is_up=False)
    scene.call("p", 1, 2, 3)
    assert invoked(survivor) == [1, 2, 3]


# ---- drains, stops and snapshots


@pytest.mark.slow
def test_calls_wait_for_a_drained_callee(scene: Scene) -> None:
    old = scene.backend("b", "p", "q")
    drain(scene["b"])
    scene.run(0.2)
    assert old.client.finished
    scene.call("p", 1)
    scene.call("q", 2)
    assert invoked(scene.backend("c", "p", "q")) == [1, 2]
    scene.run(failover._DRAINED_S)
    assert not scene["a"].ledger.tables.vacancies.drained


@pytest.mark.parametrize("caller", ["a", "b"])
@pytest.mark.parametrize(
    ("lapse", "waits"), [("lasts", True), ("ends unreported", True), ("has ended", True), ("is long over", False)]
)
def test_rule_128_calls_wait_for_a_component_that_ends_for_lack_of_a_lease(
    scene: Scene, lapse: str, waits: bool, caller: str
) -> None:
    scene.caller = scene[caller].join(features=EVERYTHING)
    component, ledger = scene.backend("b", "p"), scene["b"].ledger
    session = scene["b"].router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    ledger.serve(False)
    ledger.serve(True)
    scene.run(2)
    ledger.serve(False)
    if lapse == "ends unreported":
        scene.run(2)
        ledger.is_serving = True
    elif lapse != "lasts":
        ledger.serve(True)
        scene.run(0.1 if waits else 2)
    component.client_handler.lost()
    scene.run(0.2 if lapse == "lasts" else 0)
    ledger.serve(True)
    scene.call("p", 1)
    scene.run(2)
    assert not ledger.tables.registration("realm1", "exact", "p")
    scene.call("p", 2)
    assert scene.errors() == ([] if waits else [MISSING] * 2)
    assert invoked(scene.backend("b", "p")) == ([1, 2] if waits else [])


def test_a_silent_node_delays_a_drain_by_at_most_answer_s(scene: Scene) -> None:
    old = scene.backend("b", "p")
    scene.hold("c")
    drain(scene["b"])
    scene.run(1.1)
    assert old.client.finished


def test_calls_wait_for_a_node_that_has_left(scene: Scene) -> None:
    scene.backend("b", "p")
    scene["b"].router.close()
    scene.call("p", 1)
    scene.log.append(Leave(scene.nodes.pop("b").incarnation))
    scene.run(0.1)
    backend = scene.backend("c", "p")
    scene.run()
    assert invoked(backend) == [1]


def test_a_standalone_node_that_stops_makes_no_call_wait() -> None:
    node = Node()
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.client.input_waits = True
    drain(node)
    caller.call("p")
    assert caller.one().error == MISSING


@pytest.mark.limit("_VACANCIES_REPORTED_MAX")  # calls of the other procedures fail at once on the node that asked
@pytest.mark.parametrize(("reported_max", "errors"), [(2, []), (1, [MISSING])])
def test_a_node_that_starts_from_a_snapshot_asks_for_the_vacancies(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, reported_max: int, errors: list[str]
) -> None:
    monkeypatch.setattr(failover, "_VACANCIES_REPORTED_MAX", reported_max)
    scene.backend("b", "p", "q")
    scene.kill("b")
    scene.run(WAIT_S / 2)
    node = scene.nodes["d"] = Node("d", log=scene.log, up=False)
    scene._connect(node)
    node.ledger.install(scene["a"].ledger.machine, scene["a"].ledger.applied)
    scene.caller = node.join()
    scene.call("p", 1)
    scene.call("q", 2)
    scene.run()
    assert scene.errors() == errors
    scene.run(WAIT_S / 2)
    assert len(scene.errors()) == 2 - len(errors)


# ---- repeatable procedures


def test_running_calls_are_repeated_before_the_waiting_ones_only_if_repeatable(scene: Scene) -> None:
    old = scene.backend("b", "read.x", "write.x")
    scene.call("read.x", 1)
    (unknown,) = scene.call("write.x", 2)
    assert invoked(old) == [1, 2]
    scene.link("b", is_up=False)
    scene.call("read.x", 3)
    scene.call("write.x", 4)
    scene.die("b")
    error = scene.caller.one()
    assert (error.request, error.error, error.payload.elements()[1]) == (unknown, CANCELED, {"outcome": "unknown"})
    backend = scene.backend("c", "read.x", "write.x")
    assert invoked(backend) == [1, 3, 4]
    backend.result(1)
    scene.settle()
    assert isinstance(scene.caller.one(), Result)
    assert scene["a"].counters["calls_repeated"] == 1


@pytest.mark.parametrize("options", [{"invoke": "roundrobin"}, {"force_reregister": True}])
def test_repeated_calls_come_first_if_the_backend_returns_before_its_node_is_dead(
    scene: Scene, options: dict[str, Any]
) -> None:
    scene.backend("b", "read.x", **options)
    scene.call("read.x", 1)
    scene.link("b", is_up=False)
    backend = scene.backend("c", "read.x", **options)
    scene.call("read.x", 2)
    scene.run(2.5)
    scene.die("b")
    scene.run(0.1)
    assert invoked(backend) == [1, 2]


def test_a_repeated_call_goes_to_a_shared_callee_that_has_later_calls(scene: Scene) -> None:
    scene.backend("b", "read.x", invoke="roundrobin")
    survivor = scene.backend("c", "read.x", invoke="roundrobin")
    scene.call("read.x", 1, 2, 3, 4)
    scene.kill("b")
    scene.run()
    assert sorted(invoked(survivor)) == [1, 2, 3, 4]


def test_a_call_is_repeated_at_the_same_callee_after_its_link_lost_messages(scene: Scene) -> None:
    backend = scene.backend("b", "read.x")
    scene.link("b", is_up=False)
    scene.link("b", is_up=True)
    scene.caller.call("read.x", Payload.of([1]))
    scene.link("b", is_up=False)
    scene["a"].router.node_lost(scene["b"].incarnation)
    scene.wires.clear()
    scene.call("read.x", 2)
    scene.link("b", is_up=True)
    scene.run()
    assert invoked(backend) == [1, 2]


def test_a_callee_can_still_declare_itself_repeatable(scene: Scene) -> None:
    scene.backend("b", "p", _repeatable=True)
    scene.call("p", 1)
    scene.kill("b")
    assert invoked(scene.backend("c", "p")) == [1]


def test_a_call_that_outlasts_the_drain_of_its_callee_is_repeated(scene: Scene) -> None:
    scene.backend("b", "read.x")
    scene.call("read.x", 1)
    drain(scene["b"])
    scene.run(3)
    assert invoked(scene.backend("c", "read.x")) == [1]


@pytest.mark.parametrize("home", ["a", "b"])
def test_a_repeatable_call_has_an_unknown_outcome_if_its_only_callee_leaves_for_good(scene: Scene, home: str) -> None:
    backend = scene.backend(home, "read.x")
    scene.call("read.x", 1)
    backend.client_leaves()
    scene.settle()
    scene.run(WAIT_S - 0.5)
    assert scene.errors() == []
    scene.run(1)
    assert scene.errors() == [CANCELED]


def test_a_repeated_call_that_finds_no_callee_has_an_unknown_outcome(scene: Scene) -> None:
    scene.backend("b", "read.x")
    scene.call("read.x", 1)
    scene.kill("b")
    scene.run(WAIT_S + 0.1)
    error = scene.caller.one()
    assert (error.error, error.payload.elements()[1]) == (CANCELED, {"outcome": "unknown"})


def test_a_call_is_not_repeated_after_a_progressive_result_or_a_cancel(scene: Scene) -> None:
    old = scene.backend("b", "read.x")
    scene.call("read.x", 1, receive_progress=True)
    scene.caller.cancel(scene.call("read.x", 2)[0], mode="kill")
    old.result(1, progress=True)
    scene.settle()
    scene.kill("b")
    assert [type(message) for message in scene.caller.take()] == [Result, Error, Error]
    assert invoked(scene.backend("c", "read.x")) == []


@pytest.mark.limit("REPEATS_MAX")
def test_a_call_that_kills_its_callees_is_repeated_only_twice(scene: Scene) -> None:
    backends = [scene.backend("b", "read.x", invoke="first") for _ in range(REPEATS_MAX + 2)]
    scene.call("read.x", 1)
    for backend in backends[:-1]:
        assert invoked(backend) == [1]
        backend.client_leaves()
        scene.run()
    assert "crashes its callees, or if a deployment ends them without a drain" in scene.caller.one().payload.args()[0]
    assert invoked(backends[-1]) == []
    assert scene["a"].counters["call_repeats_reached"] == 1


# ---- limits


@pytest.mark.limit("calls_waiting_max", "calls_waiting_bytes_max")  # ERROR unavailable
@pytest.mark.parametrize("limits", [{"calls_waiting_max": 3}, {"calls_waiting_bytes_max": 3000}])
def test_the_number_and_size_of_waiting_calls_are_limited(limits: dict[str, int]) -> None:
    scene = Scene(**limits)
    scene.backend("b", "p")
    scene.kill("b")
    values: Iterable[str] = [letter * 1000 for letter in "vwxyz"]
    scene.call("p", *values)
    errors = scene.caller.take()
    assert [error.error for error in errors] == [UNAVAILABLE] * 2
    assert "limits.calls_waiting_max" in errors[0].payload.args()[0]
    assert scene["a"].counters["calls_crowded_out"] == 2
    assert [value[0] for value in invoked(scene.backend("c", "p"))] == list("vwx")


@pytest.mark.parametrize("returns", [True, False])
def test_at_the_limit_a_caller_is_paused_while_the_link_may_still_resume(returns: bool) -> None:
    scene = Scene(calls_waiting_max=1)
    backend, other = scene.backend("b", "p"), scene.backend("c", "other")
    scene.link("b", is_up=False)
    scene.call("p", 1)
    scene.call("other", 2)
    assert invoked(other) == [2]
    with pytest.raises(RetryLater) as paused:
        scene.call("p", 3)
    if returns:
        scene.link("b", is_up=True)
    else:
        scene["a"].router.node_lost(scene["b"].incarnation)
    scene.run()
    assert scene["a"].outbox.reliefs == [paused.value.awaited]
    scene.call("p", 3)
    assert (invoked(backend), scene.errors()) == (([1, 3], []) if returns else ([], [UNAVAILABLE]))


@pytest.mark.limit("_LOST_PROCEDURES_MAX")  # calls of the other procedures fail at once
def test_calls_wait_for_a_limited_number_of_a_dead_node_s_procedures(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(vacancies, "_LOST_PROCEDURES_MAX", 1)
    scene.backend("b", "p", "q")
    scene.kill("b")
    scene.call("p", 1)
    (newer,) = scene.call("q", 2)
    assert scene.caller.one().request == newer


@pytest.mark.limit("calls_waiting_bytes_max")
def test_the_parts_of_a_waiting_call_are_limited() -> None:
    scene = Scene(calls_waiting_bytes_max=3000)
    scene.backend("b", "p")
    scene.kill("b")
    (request,) = scene.call("p", 1, progress=True)
    for _ in range(100):
        scene.caller.call_on(request, "p", progress=True)
    assert scene.errors() == [UNAVAILABLE]
    assert scene["a"].router._rpc.delays.totals.bytes == 0


@pytest.mark.limit("_RELEASED_MAX", "_RELEASED_BYTES_MAX")
@pytest.mark.parametrize("limit", [("_RELEASED_MAX", 2), ("_RELEASED_BYTES_MAX", 150)])
def test_waiting_calls_are_routed_in_portions(scene: Scene, monkeypatch: pytest.MonkeyPatch, limit: Any) -> None:
    monkeypatch.setattr(for_failover, *limit)
    scene.backend("b", "p")
    scene.kill("b")
    values = [letter * 100 for letter in "vwxyz"]
    scene.call("p", *values[:-1])
    backend = scene.backend("c", "p")
    scene.call("p", values[-1])
    assert invoked(backend) == values[:2]
    scene.run()
    assert invoked(backend) == values[2:]


def test_waiting_calls_share_the_budget_of_other_work_and_stay_in_order(scene: Scene) -> None:
    scene.backend("b", "p")
    scene.kill("b")
    scene.call("p", 1, 2)
    scene["a"].work.run("other work", Task(iter([1.0])))
    backend = scene["c"].join()
    backend.register("p")
    scene.settle()
    scene.call("p", 3)
    assert invoked(backend) == []
    scene.run()
    assert invoked(backend) == [1, 2, 3]


# ---- planned stops, and calls that only their own callee can take (rules 2, 122, 127)


def strand(scene: Scene) -> tuple[Peer, Peer, int]:
    """Let node b return call 1 without a lease, after node c's callee got call 2. Return both, and the request."""
    first, second = (scene.backend(name, "p", invoke="roundrobin") for name in "bc")
    scene["b"].ledger.serve(False)
    request = scene.caller.call("p", Payload.of([1]))
    scene.call("p", 2)
    assert (invoked(first), invoked(second), scene.errors()) == ([], [2], [])
    return first, second, request


def test_a_stranded_call_waits_for_its_callee_while_later_calls_continue(scene: Scene) -> None:
    first, second, _ = strand(scene)
    scene.call("p", 3, 4)
    assert invoked(second) == [3, 4]
    scene.run(0.2)
    scene["b"].ledger.serve(True)
    scene.run(0.2)
    scene.call("p", 5, 6)
    assert invoked(first) in ([1, 5], [1, 6])
    assert not scene["a"].router._rpc.delays.by_caller


def test_a_stranded_call_goes_to_a_new_callee(scene: Scene) -> None:
    strand(scene)
    assert invoked(scene.backend("a", "p", invoke="roundrobin")) == [1]


def test_a_stranded_call_fails_when_its_wait_is_over(scene: Scene) -> None:
    _, second, _ = strand(scene)
    scene.run(WAIT_S - 0.2)
    assert scene.errors() == []
    scene.run(0.4)
    assert (scene.errors(), invoked(second)) == ([UNAVAILABLE], [])
    assert scene["a"].counters["calls_waited_in_vain"] == 1
    assert not scene["a"].router._rpc.delays.by_caller


def test_a_stranded_call_can_be_canceled(scene: Scene) -> None:
    first, _, request = strand(scene)
    scene.caller.cancel(request)
    scene["b"].ledger.serve(True)
    scene.run(0.2)
    delays = scene["a"].router._rpc.delays
    assert (scene.errors(), invoked(first), delays.by_caller, len(delays.totals.calls)) == ([CANCELED], [], {}, 0)


def test_a_call_that_a_busy_callee_returns_during_an_outage_waits_for_its_queue(scene: Scene) -> None:
    scene.configure(replace(REALM, call_queue_max=10))
    busy = scene.backend("b", "p", invoke="first", concurrency=1)
    scene["b"].join().call("p", Payload.of([0]))
    other, (running,) = scene.backend("c", "p", invoke="first"), busy.take()[-1:]
    scene.held.add("b")
    scene.call("p", 1, 2)
    scene["a"].router._rpc.failovers.suspended(scene["b"].incarnation)  # as if it had returned another caller's call
    scene.held.clear()
    scene.run(0.2)
    busy.result(running.request)
    scene.settle()
    assert (scene.errors(), invoked(busy), invoked(other)) == ([], [1], [2])


def test_a_call_that_has_waited_does_not_take_a_busy_callee_for_a_full_queue(scene: Scene) -> None:
    scene.configure(replace(REALM, call_queue_max=10))
    busy = scene.backend("b", "p", invoke="first", concurrency=1)
    other = scene.backend("b", "p", invoke="first")
    scene.call("p", 0)
    scene["b"].ledger.serve(False)
    scene.call("p", 1)  # the other callee is its last candidate, and so may queue it
    busy.result(busy.take()[-1].request)
    scene.settle()
    assert isinstance(scene.caller.one(), Result)
    scene.call("p", 2)
    scene["b"].ledger.serve(True)
    scene["b"].join().call("p", Payload.of([3]))
    running = busy.one()
    scene.run(0.3)
    busy.result(running.request)
    scene.settle()
    assert (scene.errors(), invoked(busy), invoked(other)) == ([], [1], [2])


def test_a_call_on_its_way_does_not_overtake_a_returned_one(scene: Scene) -> None:
    first, second = (scene.backend(name, "p", invoke="roundrobin") for name in "bc")
    scene["b"].ledger.serve(False)
    for value in (1, 2, 3, 4):
        scene.caller.call("p", Payload.of([value]))
    scene.carry("a", "b", 1)
    scene["b"].ledger.serve(True)
    scene.run(0.3)
    assert (invoked(first), invoked(second), scene.errors()) == ([1, 3], [2, 4], [])


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_call_does_not_overtake_a_returned_one_that_its_node_reads_seconds_later(is_busy: bool) -> None:
    scene = Scene(gathers_max=5)
    first, second = (scene.backend(name, "p", invoke="roundrobin") for name in "ba")
    for _ in range(5 * is_busy):
        scene["b"].router.cluster_queries.ask(failover.IsServing(), lambda _: None, nodes=(scene["c"].incarnation,))
    scene["b"].ledger.serve(False)
    for value in (1, 2):
        scene.caller.call("p", Payload.of([value]))
    scene.carry("a", "b")
    scene["b"].run(4.0)
    scene["b"].ledger.serve(True)
    for value in (3, 4):
        scene.caller.call("p", Payload.of([value]))
    scene.carry("a", "b")
    scene.run(0.3)
    assert (invoked(first), invoked(second), scene.errors()) == ([1, 3], [2, 4], [])


def test_a_node_that_reports_its_lease_returns_no_further_call(scene: Scene) -> None:
    only = scene.backend("b", "q")
    strand(scene)
    scene["b"].ledger.serve(True)
    scene["a"].tick()
    scene.hear("a")  # node a learns of the lease before node b's next tick
    scene.caller.call("q", Payload.of([1]))
    scene["b"].tick()
    scene.carry("b", "a")
    scene.caller.call("q", Payload.of([2]))
    scene.run(0.3)
    assert (invoked(only), scene.errors()) == ([1, 2], [])


def test_a_call_does_not_wait_for_a_shared_callee_that_leaves_by_itself(scene: Scene) -> None:
    first, _ = (scene.backend(name, "p", invoke="roundrobin") for name in "bc")
    first.client_handler.lost()
    scene.call("p", 1, 2)
    scene.run(0.2)
    assert scene.errors() == [UNAVAILABLE]


def test_calls_wait_for_a_callee_that_registered_late_in_its_drain(scene: Scene) -> None:
    other, old = scene.backend("c", "q"), scene.backend("b")
    old.call("q", Payload.of([0]))
    drain(scene["b"])
    scene.run(0.5)
    old.call("q", Payload.of([0]))  # keeps the session through the second step
    scene.run(0.7)
    old.register("p")
    scene.run(1.0)
    assert old.client.finished
    assert invoked(other) == [0, 0]
    scene.call("p", 1)
    assert invoked(scene.backend("c", "p")) == [1]


def test_a_node_stops_only_when_the_calls_on_their_way_have_arrived(scene: Scene) -> None:
    old, done = scene.backend("b", "p"), []
    scene.caller.call("p", Payload.of([1]))
    old.client_handler.lost()
    scene.commit()
    scene["b"].drain(spread_s=0, answer_s=1.0, done=lambda: done.append(True))
    assert not done
    scene.run()
    assert (done, scene.errors()) == ([True], [MISSING])


def test_rule_128_a_components_callees_are_removed_without_waiting_for_a_tick(scene: Scene) -> None:
    component, node = scene.backend("b", "p"), scene["b"]
    session = node.router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    node.ledger.serve(False)
    node.ledger.serve(True)
    node.ledger.serve(False)
    component.client_handler.lost()
    scene.run(0.2)
    assert node.ledger.tables.registration("realm1", "exact", "p")
    node.ledger.serve(True)
    node.clock.advance(0)
    scene.settle()
    assert not node.ledger.tables.registration("realm1", "exact", "p")


def test_rule_128_an_incarnations_first_lease_ends_no_lapse(scene: Scene) -> None:
    component, node = scene.backend("b", "p"), scene["b"]
    session = node.router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    node.ledger.serve(False)
    node.ledger.serve(True)  # the first one that this router hears of
    component.client_handler.lost()
    scene.run(0.2)
    scene.call("p", 1)
    assert scene.errors() == [MISSING]


def test_rule_128_a_component_is_announced_to_a_node_whose_link_returns_late(scene: Scene) -> None:
    component, node = scene.backend("b", "p"), scene["b"]
    session = node.router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    node.ledger.serve(False)
    node.ledger.serve(True)
    node.ledger.serve(False)
    node.local_node.unlinked.add("a")
    component.client_handler.lost()
    node.ledger.serve(True)
    scene.run(1.5)
    node.local_node.unlinked.clear()
    scene.run(0.5)
    assert not node.ledger.tables.registration("realm1", "exact", "p")
    scene.call("p", 1)
    assert (scene.errors(), invoked(scene.backend("b", "p"))) == ([], [1])


def test_rule_128_a_restarted_component_registers_only_after_its_predecessor_is_removed(scene: Scene) -> None:
    component, node = scene.backend("b", "p", invoke="roundrobin"), scene["b"]
    session = node.router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    node.ledger.serve(False)
    node.ledger.serve(True)
    node.ledger.serve(False)
    node.local_node.unlinked.add("a")
    scene.held.add("b")
    scene.call("p", 1)
    scene.link("b", is_up=False)
    scene.call("p", 2, 3)
    component.client_handler.lost()
    node.ledger.serve(True)
    successor = node.join(features=EVERYTHING)
    with pytest.raises(RetryLater) as waiting:
        successor.register("p", invoke="roundrobin")
    node.local_node.unlinked.clear()
    scene.link("b", is_up=True)
    scene.run(0.2)
    assert waiting.value.awaited in node.outbox.reliefs
    successor.register("p", invoke="roundrobin")
    scene.run(0.2)
    assert (scene.errors(), invoked(successor)) == ([], [1, 2, 3])


def test_rule_121_a_new_link_does_not_end_the_outage_of_a_node_without_a_lease() -> None:
    scene = Scene(call_held_s=0)
    backend = scene.backend("b", "p")
    scene["b"].ledger.serve(False)
    scene.call("p", 1)
    scene.held.add("b")
    scene.link("b", is_up=False)
    scene.link("b", is_up=True)
    scene.call("p", 2)
    scene.run(0.2)
    assert scene["b"].counters["calls_held_in_vain"] == 1, "a call that is sent again may pass those that return later"
    scene["b"].ledger.serve(True)
    scene.run(0.2)
    assert invoked(backend) == [1, 2]


@pytest.mark.parametrize("slow_s", [0, 1.8])  # a question times out after the link has returned
def test_a_call_that_a_replaced_callee_returns_after_an_isolation_keeps_its_place(slow_s: float) -> None:
    scene = Scene()
    scene.backend("b", "p")
    old = scene["b"]
    old.ledger.serve(False)
    scene.held.add("b")
    scene.call("p", 1)
    scene.link("b", is_up=False)
    with patch.object(old.ledger, "apply"), patch.object(old.ledger, "claim"):
        new = scene.backend("c", "p", force_reregister=True)
        scene.call("p", 2)
        scene.run(2.5)
        scene.link("b", is_up=True)
        scene.held.add("b")
        scene.run(slow_s)
        scene.held.clear()
        scene.run(0.1)
    scene.run(0.05)
    old.ledger.serve(True)
    scene.run(0.5)
    assert (scene.errors(), invoked(new)) == ([], [1, 2])


# ---- backends that restart (rule 129)


def leave(scene: Scene, backend: Peer) -> None:
    backend.client_handler.lost()
    scene.run(0.1)


@pytest.mark.parametrize("home", ["a", "b"])
@pytest.mark.parametrize(("registered", "match"), [("read.p", "exact"), ("re", "prefix"), (".p", "wildcard")])
def test_calls_of_a_named_procedure_wait_for_its_restarting_backend(
    scene: Scene, home: str, registered: str, match: str
) -> None:
    backend = scene.backend(home, registered, match=match)
    scene.run(WAIT_S)
    backend.client_handler.lost()
    scene.caller.call("read.p", Payload.of([1]))  # the table still lists the callee
    scene.run(WAIT_S - 0.5)
    scene.call("read.p", 2)
    backend = scene.backend(home, registered, match=match, concurrency=1)
    scene.run()
    (first,) = [message for message in backend.take() if type(message) is Invocation]
    backend.result(first.request)
    scene.run()
    assert (first.payload.args(), invoked(backend)) == ([1], [2])
    assert [type(message) for message in scene.caller.take()] == [Result]


def test_only_named_procedures_wait_and_only_after_their_backend_left(scene: Scene) -> None:
    backend, other = scene.backend("b", "read.p", "p"), scene.backend("b", "q")
    scene.run(WAIT_S)
    leave(scene, other)
    scene.call("read.other", 1)
    assert scene.errors() == [MISSING]
    leave(scene, backend)
    scene.call("p", 1)
    scene.call("read.p", 1)
    assert scene.errors() == [MISSING]
    scene.run(WAIT_S)
    scene.call("read.p", 2)
    assert scene.errors() == [MISSING] * 2


def test_calls_of_a_named_procedure_wait_after_a_node_has_started(scene: Scene) -> None:
    node = scene.add("d")
    node.router.reconfigure([REALM])
    node.ledger.apply()
    node.ledger.serve(False)
    node.ledger.serve(True)
    scene.caller = node.join(features=EVERYTHING)
    scene.run(WAIT_S - 0.5)
    scene.call("read.p", 1)
    scene.call("p", 1)
    assert (scene.errors(), invoked(scene.backend("b", "read.p"))) == ([MISSING], [1])


def test_a_restarted_backend_gets_the_calls_of_its_procedures_in_order(scene: Scene) -> None:
    surviving = scene.backend("c", "read.r")
    leave(scene, scene.backend("b", "read.p", "read.q"))
    scene.call("read.q", 1)
    backend = scene.backend("b", "read.p")
    scene.call("read.p", 2)
    scene.call("read.r", 3)
    assert invoked(surviving) == [3]
    backend.register("read.q")
    scene.run()
    assert invoked(backend) == [1, 2]


def test_callees_that_leave_prolong_no_wait_for_other_procedures_of_their_entry(scene: Scene) -> None:
    leave(scene, scene.backend("b", "read.p"))
    scene.call("read.p", 1)
    for _ in range(2):
        scene.run(WAIT_S / 2)
        leave(scene, scene.backend("c", "read.tab"))
    assert scene.errors() == [MISSING]
    scene.call("read.never", 1)
    assert scene.errors() == [MISSING]


def test_a_reload_changes_the_wait_for_a_restarting_backend(scene: Scene) -> None:
    scene.run(WAIT_S)
    leave(scene, scene.backend("b", "read.p"))
    scene.call("read.p", 1)
    scene.configure(replace(REALM, procedures=(procedure_with("prefix", "read.", repeatable=True, wait_s=2 * WAIT_S),)))
    scene.run(2 * WAIT_S - 0.5)
    assert scene.errors() == []
    scene.run(1)
    assert scene.errors() == [MISSING]


@pytest.mark.limit("_LEFT_MAX")  # calls of the procedure that lost its callee first stop waiting
def test_a_node_remembers_a_limited_number_of_restarts(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restarts, "_LEFT_MAX", 2)
    scene.run(WAIT_S)
    for procedure in ("read.p", "read.q", "read.p", "unnamed", "read.r"):
        leave(scene, scene.backend("b", procedure))
    scene.call("read.p", 1)
    scene.call("read.r", 2)
    assert scene.errors() == []
    scene.call("read.q", 3)
    assert scene.errors() == [MISSING]


@pytest.mark.parametrize("home", ["a", "b"])
def test_rule_128_calls_wait_while_a_component_is_not_announced_yet(scene: Scene, home: str) -> None:
    component, node = scene.backend(home, "p"), scene[home]
    session = node.router.session_manager.sessions[component.session]
    session.grant = structs.replace(session.grant, authmethod=COMPONENT)
    node.ledger.serve(False)
    node.ledger.serve(True)
    node.ledger.serve(False)
    node.local_node.unlinked.add("c")
    component.client_handler.lost()
    node.ledger.serve(True)
    scene.call("p", 1)
    scene.run(4)
    assert (scene.errors(), invoked(scene.backend(home, "p"))) == ([], [1])


def test_a_user_with_the_router_s_name_is_an_ordinary_caller(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its running call does not go to a second callee, and its new call waits (rule 121)."""
    monkeypatch.setattr(core, "auth_for", lambda role: ListenerAuth({"anonymous": Anonymous(role, ROUTER_AUTHID)}))
    scene.caller = scene["a"].join(features=EVERYTHING)
    assert scene.caller.authid == ROUTER_AUTHID
    first, second = (scene.backend(node, "p", invoke="first") for node in "bc")
    first.register("q")
    scene.settle()
    scene.call("p", 1)
    scene.link("b", is_up=False)
    scene.call("q", 2)
    scene.run(2)
    assert (invoked(first), invoked(second)) == ([1], [])
    scene.kill("b")
    assert (scene.errors(), invoked(scene.backend("c", "q"))) == ([CANCELED], [2])


def test_only_the_router_can_mark_a_call_as_undelivered(scene: Scene) -> None:
    """The client packages send such a call again. A callee that passes on the error of its own call has run."""
    backend = scene.backend("a", "outer")
    scene.backend("b", "inner")
    scene.link("b", is_up=False)
    scene.call("inner", 1)
    scene.run(WAIT_S + 0.1)
    refused = scene.caller.one()
    assert (refused.error, refused.details) == (UNAVAILABLE, {"x_undelivered": True})
    scene.call("outer", 2)
    backend.receive(Error(68, backend.take()[-1].request, refused.details, refused.error, refused.payload))
    scene.settle()
    passed_on = scene.caller.one()
    assert (passed_on.error, passed_on.details) == (UNAVAILABLE, {})
    assert passed_on.payload.args() == refused.payload.args()
