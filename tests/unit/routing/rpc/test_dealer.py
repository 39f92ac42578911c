"""Calls on one node: basic profile, "Remote Procedure Calls"; protocol rule 3."""

from __future__ import annotations

import pytest

from tests.support.core import Node, Peer, refusal
from wampha.limits import Limits
from wampha.messages.model import NO_OPTIONS, Abort, Error, Invocation, Result
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.relayed import THE_ROUTER
from wampha.routing.rpc.call_states import IncomingCall
from wampha.routing.rules.permissions import Permission
from wampha.state.commands import Incarnation

SOMETHING = Payload.of([1, "two"], {"three": 3})


def violated(peer: Peer) -> bool:
    abort = peer.take()[-1]
    return isinstance(abort, Abort) and abort.reason == "wamp.error.protocol_violation" and peer.client.finished


# ---- CALL, INVOCATION, YIELD, RESULT


def test_a_call_reaches_the_callee_and_its_result_the_caller(node: Node) -> None:
    callee, caller = node.join(), node.join()
    registration = callee.registered("com.procedure")
    request = caller.call("com.procedure", SOMETHING)
    assert callee.one() == Invocation(1, registration, NO_OPTIONS, SOMETHING)
    callee.result(1, Payload.of([3]))
    assert caller.one() == Result(request, NO_OPTIONS, Payload.of([3]))
    assert node.counters["calls"] == node.counters["calls_ended"] == 1


def test_invocation_ids_count_from_one_in_each_session(node: Node) -> None:
    callee, other, caller = node.join(), node.join(), node.join()
    callee.registered("p1")
    other.registered("p2")
    for procedure in ("p1", "p1", "p2"):
        caller.call(procedure)
    assert [message.request for message in callee.take()] == [1, 2]
    assert other.one().request == 1


def test_results_find_their_calls_in_any_order(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    first, second = caller.call("p"), caller.call("p")
    callee.result(2)
    callee.result(1)
    assert [message.request for message in caller.take()] == [second, first]


def test_a_session_may_call_itself(node: Node) -> None:
    peer = node.join()
    peer.registered("p")
    request = peer.call("p")
    peer.result(peer.one().request)
    assert peer.one() == Result(request, NO_OPTIONS, NOTHING)


def test_an_error_of_the_callee_reaches_the_caller_with_args_and_kwargs(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    callee.error(1, "com.app.error", SOMETHING)
    assert caller.one() == Error(48, request, NO_OPTIONS, "com.app.error", SOMETHING)


def test_a_callee_error_with_an_invalid_uri_still_ends_the_call(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    callee.error(1, "not a uri")
    assert refusal(caller.one(), 48, request) == "wamp.error.invalid_uri"
    assert callee.client_handler.established


def test_strict_realms_accept_loose_error_uris_from_callees() -> None:
    node = Node(strict_uris=True)
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    callee.error(1, "com.app.NotFound", SOMETHING)
    assert caller.one() == Error(48, request, NO_OPTIONS, "com.app.NotFound", SOMETHING)
    request = caller.call("p")
    callee.error(2, "not a uri")
    assert refusal(caller.one(), 48, request) == "wamp.error.invalid_uri"


def test_passthru_and_custom_options_travel_both_ways(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.call("p", ppt_scheme="x_mine", _own=1, timeout=5)
    assert callee.one().details == {"ppt_scheme": "x_mine", "_own": 1}
    callee.result(1, ppt_scheme="x_mine", progress=False)
    assert caller.one().details == {"ppt_scheme": "x_mine"}


def test_a_call_to_an_unregistered_procedure_is_refused(node: Node) -> None:
    caller = node.join()
    request = caller.call("com.procedure")
    assert refusal(caller.one(), 48, request) == "wamp.error.no_such_procedure"
    assert node.counters["calls"] == node.counters["calls_ended"] == 1


@pytest.mark.parametrize("procedure", ["", "a b", "a..b"])
def test_a_call_of_a_bad_uri_is_refused(node: Node, procedure: str) -> None:
    caller = node.join()
    request = caller.call(procedure)
    assert refusal(caller.one(), 48, request) == "wamp.error.invalid_uri"


def test_a_call_that_the_role_does_not_allow_is_refused() -> None:
    node = Node(permissions=[Permission("com.", "prefix", frozenset({"register"}))])
    peer = node.join()
    peer.registered("com.procedure")
    request = peer.call("com.procedure")
    assert refusal(peer.one(), 48, request) == "wamp.error.not_authorized"


def test_a_request_id_that_an_earlier_call_still_uses_is_a_violation(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    caller._request = request - 1
    caller.call("p")
    assert violated(caller)


@pytest.mark.limit("session_calls_max")
def test_pending_calls_per_session_are_limited() -> None:
    node = Node(limits=Limits(session_calls_max=2))
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.call("p")
    caller.call("p")
    request = caller.call("p")
    assert refusal(caller.one(), 48, request) == "wamp.error.unavailable"
    assert node.counters["session_bounds_reached"] == 1
    callee.result(1)
    caller.take()
    caller.call("p")
    assert caller.take() == []


# ---- answers without a call


@pytest.mark.parametrize("kind", ["result", "error"])
def test_an_answer_to_the_clients_last_session_is_dropped(node: Node, kind: str) -> None:
    def answer(peer: Peer, request: int) -> None:
        peer.result(request) if kind == "result" else peer.error(request, "a.b")

    callee, caller = node.join(), node.join()
    answer(callee, 1)
    callee.registered("p")
    request = caller.call("p")
    answer(callee, 29)
    assert caller.take() == []
    callee.result(callee.one().request)
    assert caller.one().request == request
    assert node.counters["late_yields"] == 2


def test_an_error_for_anything_but_an_invocation_is_a_violation(node: Node) -> None:
    peer = node.join()
    peer.receive(Error(48, 1, NO_OPTIONS, "a.b"))
    assert violated(peer)


def test_a_second_yield_is_ignored_and_counted(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.call("p")
    callee.result(1)
    callee.result(1)
    callee.error(1, "a.b")
    assert len(caller.take()) == 1
    assert node.counters["late_yields"] == 2
    assert callee.client_handler.established


def test_a_session_cannot_answer_the_invocation_of_another(node: Node) -> None:
    callee, caller, thief = node.join(), node.join(), node.join()
    callee.registered("p")
    caller.call("p")
    thief.result(1)
    assert caller.take() == []
    callee.result(1)
    assert isinstance(caller.one(), Result)


# ---- leaving


def test_callers_get_outcome_unknown_when_their_callee_leaves(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    requests = [caller.call("p"), caller.call("p")]
    callee.client_handler.lost()
    errors = caller.take()
    assert [refusal(error, 48, request) for error, request in zip(errors, requests, strict=True)] == [
        "wamp.error.canceled"
    ] * 2
    assert errors[0].payload.kwargs() == {"outcome": "unknown", "lost_callees": 1}
    assert node.counters["calls"] == node.counters["calls_ended"] == 2
    caller.call("p")
    assert caller.one().error == "wamp.error.no_such_procedure"


def test_a_late_yield_for_a_caller_that_left_is_ignored_and_counted(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    caller.call("p")
    caller.client_handler.lost()
    assert node.counters["calls_ended"] == 1
    callee.take()
    callee.result(1)
    assert callee.take() == caller.take() == []
    assert node.counters["late_yields"] == 1


def test_a_session_that_calls_itself_may_leave(node: Node) -> None:
    peer = node.join()
    peer.registered("p")
    peer.call("p")
    peer.take()
    peer.client_handler.lost()
    assert peer.take() == []
    assert node.counters["calls"] == node.counters["calls_ended"] == 1


def test_cancel_ends_the_call_at_once_and_drops_the_late_answer(node: Node) -> None:
    callee, caller = node.join(), node.join()
    callee.registered("p")
    request = caller.call("p")
    caller.cancel(request)
    assert refusal(caller.one(), 48, request) == "wamp.error.canceled"
    callee.result(1)
    caller.cancel(request)
    assert caller.take() == []
    assert node.counters["late_yields"] == 1


def test_sessions_and_calls_show_their_state_in_a_debugger(node: Node) -> None:
    caller, callee = node.join(), node.join()
    callee.register("p")
    callee.take()
    request = caller.call("p", Payload.of(["secret"]))
    session = caller.client_handler.session
    assert session is not None
    pending = session.calls[request]
    names = f"realm={session.realm!r} authid={session.authid!r} authrole={session.authrole!r}"
    assert repr(caller.client_handler) == f"<ClientHandler OPEN <Session {session.id} open {names}>>"
    assert repr(pending) == f"<PendingCall {request} running procedure='p' caller={session.id}>"
    caller.client_handler.lost()
    assert repr(session) == f"<Session {session.id} closed {names}>"
    assert repr(pending) == f"<PendingCall {request} ended procedure='p' caller={session.id}>"
    assert repr(IncomingCall(Incarnation("b", 1), 7, THE_ROUTER, "a")) == "<IncomingCall 7 from='b' callee=None>"
