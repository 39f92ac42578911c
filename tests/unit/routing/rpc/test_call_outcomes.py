"""Each call has exactly one outcome, and the node remembers the recent failures in limited tables."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import astuple

from tests.support import core
from tests.support.core import Cluster, Node, Peer
from tests.support.provider import Provider
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import ROUTER_AUTHID
from wampha.auth.steps import CallProcedure
from wampha.limits import Limits
from wampha.messages.payload import Payload
from wampha.names.uri import PROBE_ID
from wampha.routing.failures import CALLS, FAILURES_MAX, LOGINS, REQUESTS, UNREGISTERED, FailureKey, RecentFailures
from wampha.routing.rules.permissions import Permission

PERMISSIONS = [Permission("shop.", "prefix", frozenset(("call", "register")))]
Ending = Callable[[Peer, Peer, int], object]


def outcomes(node: Node) -> dict[str, int]:
    return {name: count for name, count in node.router.message_counts()["outcomes"].items() if count}


@pytest.mark.parametrize("callee_node", ["a", "b"])
@pytest.mark.parametrize(
    ("outcome", "end"),
    [
        ("success", lambda caller, callee, request: callee.result(1)),
        ("error", lambda caller, callee, request: callee.error(1, "shop.error.sold_out")),
        ("error", lambda caller, callee, request: callee.error(1, "wamp.error.no_such_procedure")),
        ("timeout", lambda caller, callee, request: None),
        ("unavailable", lambda caller, callee, request: callee.client_leaves()),
        ("canceled", lambda caller, callee, request: caller.cancel(request)),
        ("canceled", lambda caller, callee, request: caller.client_leaves()),
    ],
)
def test_a_call_counts_once_on_its_callers_node(callee_node: str, outcome: str, end: Ending) -> None:
    cluster = Cluster("a", "b")
    caller, callee = cluster["a"].join(), cluster[callee_node].join()
    callee.register("shop.buy")
    cluster.commit()
    request = caller.call("shop.buy", timeout=500)
    cluster.settle()
    assert outcomes(cluster["a"]) == {}, "a pending call has no outcome yet"
    end(caller, callee, request)
    cluster.settle()
    cluster["a"].run(1.0)
    assert (outcomes(cluster["a"]), outcomes(cluster["b"])) == ({outcome: 1}, {})
    is_failure = outcome not in ("success", "canceled")
    assert cluster["a"].counters["calls_failed"] == len(list(cluster["a"].router.failures.of(CALLS))) == is_failure


def test_the_calls_of_a_user_with_the_routers_name_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "auth_for", lambda role: ListenerAuth({"anonymous": Anonymous(role, ROUTER_AUTHID)}))
    node = Node()
    caller, callee = node.join(), node.join()
    callee.register("shop.buy")
    node.ledger.commit()
    caller.call("shop.buy", disclose_me=True)
    caller.call("shop.buy")
    callee.result(1)
    callee.error(2, "shop.error.sold_out")
    assert outcomes(node) == {"success": 1, "error": 1}


def test_a_callee_that_confirms_a_cancel_has_not_failed() -> None:
    node = Node()
    caller, callee = node.join(), node.join(features={"callee": ["call_canceling"]})
    callee.register("shop.buy")
    node.ledger.commit()
    caller.cancel(caller.call("shop.buy"), mode="kill")
    assert outcomes(node) == {}
    callee.error(1, "wamp.error.canceled")
    assert outcomes(node) == {"canceled": 1}


@pytest.mark.parametrize(("subscription", "failures"), [(PROBE_ID, 0), (7, 1)])
def test_the_probe_of_the_command_line_gets_an_answer_but_is_no_failure(subscription: int, failures: int) -> None:
    node = Node()
    client = node.join()
    client.unsubscribe(subscription)
    assert client.one().error == "wamp.error.no_such_subscription"
    assert node.counters["requests_refused"] == len(list(node.router.failures.of(REQUESTS))) == failures


def test_calls_that_reach_no_callee_are_counted_and_named() -> None:
    node = Node(permissions=PERMISSIONS)
    caller = node.join()
    for procedure in ("shop.absent", "shop.absent", "secret.plans", "not a uri"):
        caller.call(procedure, Payload.of(["a payload"]))
    assert outcomes(node) == {"no_such_procedure": 2, "denied": 1, "invalid": 1}
    assert node.counters["calls_failed"] == 4
    (absent,) = node.router.failures.of(UNREGISTERED)
    assert (absent.key.subject, absent.count, absent.authid) == ("shop.absent", 2, caller.authid)
    denied, _ = node.router.failures.of(REQUESTS)
    assert "may not call 'secret.plans'" in denied.cause


def test_a_refused_registration_and_a_silently_refused_publication_are_named() -> None:
    cluster = Cluster("a", "b", permissions=PERMISSIONS)
    for name in "ab":
        cluster[name].join().register("shop.buy")
        cluster.commit()
        cluster.settle()
    cluster["b"].join().publish("shop.news")
    assert [astuple(each.key)[1:4] for each in cluster["b"].router.failures.of(REQUESTS)] == [
        ("register", "shop.buy", "wamp.error.procedure_already_exists"),
        ("publish", "shop.news", "wamp.error.not_authorized"),
    ]


@pytest.mark.parametrize(
    ("error", "counted"), [(None, {}), ("shop.wrong_ticket", {}), ("wamp.error.runtime_error", {"error": 1})]
)
def test_a_call_of_an_authenticator_counts_only_if_it_crashes(error: str | None, counted: dict[str, int]) -> None:
    node = Node()
    callee = node.join()
    callee.register("shop.login")
    node.ledger.commit()
    node.router._clients.internal_sessions.ask(CallProcedure("realm1", "shop.login", ()), lambda _: None)
    callee.error(1, error) if error else callee.result(1)
    assert outcomes(node) == counted
    assert node.counters["calls"] == node.counters["calls_ended"] == 0


def test_calls_of_the_routers_procedures_do_not_hide_the_applications_failures() -> None:
    node = Node()
    caller = node.join()
    caller.ask("wampha.history.position", "wampha.heartbeat", {"match": "exact"})
    caller.ask("wampha.history.position")  # fails, since the realm has no ordered history
    caller.ask("wampha.history.resume", 1)  # fails too
    caller.ask("wamp.session.count")
    caller.call("shop.absent")
    node.run(1.0)
    assert len(caller.take()) == 5
    assert outcomes(node) == {"no_such_procedure": 1}
    assert node.router.message_counts()["received"]["CALL"] == 1
    assert [node.counters[name] for name in ("calls", "calls_ended", "calls_failed")] == [1, 1, 1]
    assert (node.counters["heartbeats"], node.counters["meta_calls"]) == (2, 2)
    assert [each.key.subject for each in node.router.failures.of(CALLS)] == ["wampha.history.resume"]


def test_a_heartbeat_beyond_the_limit_of_pending_calls_is_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.routing.rpc.call_limit.UPKEEP_CALLS_MAX", 0)
    node = Node(limits=Limits(session_calls_max=1))
    caller, callee = node.join(), node.join()
    callee.register("shop.buy")
    node.ledger.commit()
    caller.call("shop.buy")
    caller.ask("wampha.history.position")
    assert caller.one().error == "wamp.error.unavailable"
    assert outcomes(node) == {}


@pytest.mark.limit("FAILURES_MAX", "_FAILURE_TEXT_MAX")
def test_invented_names_displace_only_the_oldest_failures_of_their_group() -> None:
    now_ms = [0]
    failures = RecentFailures(lambda: now_ms[0])
    failures.add(CALLS, FailureKey("realm1", "call", "rare", "error"), "")
    for number in range(3 * FAILURES_MAX):
        for name in (f"{number}\ud800" + "x" * 5000, "frequent" * 100):
            failures.add(UNREGISTERED, FailureKey(name, "call", name, name, name), name, authid=name, peer=name)
    *invented, frequent = failures.of(UNREGISTERED)
    assert (len(invented), frequent.count) == (FAILURES_MAX - 1, 3 * FAILURES_MAX)
    assert all(
        len("".join((*astuple(each.key), each.cause, each.authid, each.peer)).encode()) < 2000 for each in invented
    )
    assert len(list(failures.of(CALLS))) == 1
    now_ms[0] = 25 * 3600 * 1000
    assert not failures.of(CALLS)


def test_a_token_in_a_name_is_not_shown() -> None:
    failures, token = RecentFailures(), Provider().token()
    failures.add(LOGINS, FailureKey("realm1", "login", token, ""), f"the id {token[:150]!r} is taken", authid=token)
    (failure,) = failures.of(LOGINS)
    assert (failure.key.subject[:7], failure.cause, failure.authid[:7]) == (
        "<token>",
        "the id '<token>' is taken",
        "<token>",
    )
