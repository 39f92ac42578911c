"""A session's requests take effect in the order sent, and those sent together share log entries (rules 80-83)."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import ALL, MEANT, Cluster, Node, Peer
from tests.unit.routing.steps import kinds
from wampha.limits import Limits
from wampha.messages.model import (
    Error,
    Event,
    Goodbye,
    Invocation,
    Published,
    Registered,
    Result,
    Subscribed,
    Unregistered,
    Unsubscribed,
)
from wampha.messages.payload import Payload
from wampha.routing.order.pipeline import Step
from wampha.routing.rules.permissions import Permission
from wampha.state.commands import AddRegistration, AddRoute, HistorySpec, StoreBatch

SECRET = Permission("secret", "exact", frozenset())


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", permissions=(ALL, MEANT, SECRET), reports_sessions=True)


def proposed(node: Node, kind: type) -> int:
    return sum(isinstance(command, kind) for command, _ in node.ledger.queue)


def callee_of(cluster: Cluster, node: str, procedure: str, **options: object) -> Peer:
    peer = cluster[node].join()
    peer.register(procedure, **options)
    cluster.settle()
    peer.registration = peer.one().registration
    return peer


def test_a_session_reaches_its_own_new_subscription_and_procedure(cluster: Cluster) -> None:
    peer = cluster["a"].join()
    peer.subscribe("t")
    peer.publish("t", exclude_me=False)
    peer.register("p")
    peer.call("p")
    cluster.settle()
    assert kinds(peer) == [Subscribed, Event, Registered, Invocation]
    assert cluster["a"].counters["order_waits"] == 2
    assert cluster["a"].router._sessions[peer.session].pipeline is None


def test_a_session_without_unfinished_requests_never_waits(cluster: Cluster) -> None:
    peer = cluster.subscribed("a", "t")
    peer.publish("t", exclude_me=False)
    assert kinds(peer) == [Event]
    assert cluster["a"].counters["order_waits"] == 0


def test_requests_between_waiting_messages_enter_the_log_together(cluster: Cluster) -> None:
    peer = cluster["a"].join()
    for number in range(10):
        peer.subscribe(f"t.n{number}")
        peer.publish(f"t.n{number + 1}", exclude_me=False, acknowledge=True)
        peer.register(f"p.n{number}")
    assert (proposed(cluster["a"], AddRoute), proposed(cluster["a"], AddRegistration)) == (10, 10)
    cluster.settle()
    assert kinds(peer) == [Subscribed, Published, Registered] * 10, "no event reaches a later subscription"


def test_many_sessions_that_wait_for_their_turn_at_one_topic_cause_linear_work(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.subscribed("a", "shared")
    peers, asked, postpones = [cluster["a"].join() for _ in range(100)], [], Step.postpones
    monkeypatch.setattr(Step, "postpones", lambda step, *args: asked.append(step) or postpones(step, *args))
    for number, peer in enumerate(peers):
        peer.subscribe(f"own.n{number}")
        peer.subscribe("shared")
    cluster.settle()
    assert all(kinds(peer) == [Subscribed, Subscribed] for peer in peers)
    assert len(asked) <= 4 * len(peers)


def test_stored_events_between_results_share_log_entries(cluster: Cluster) -> None:
    callee, caller = callee_of(cluster, "a", "p"), cluster.subscribed("b", "t")
    for _ in range(20):
        caller.call("p")
    cluster.settle()
    for invocation in callee.take():
        callee.publish("t", retain=True)
        callee.result(invocation.request)
    cluster.settle()
    assert kinds(caller) == [Event, Result] * 20
    assert sum(isinstance(each, StoreBatch) for each in cluster["a"].ledger.proposed) <= 2


def test_an_event_is_stored_only_after_the_earlier_subscribe() -> None:
    cluster = Cluster("a", "b", histories=[HistorySpec("exact", "t", 10, 10_000)])
    peer = cluster["a"].join()
    peer.subscribe("t", get_retained=True)
    peer.publish("t", exclude_me=False)
    assert proposed(cluster["a"], StoreBatch) == 0
    cluster.settle()
    assert kinds(peer) == [Subscribed, Event]


def test_a_topic_that_is_known_already_is_answered_in_its_turn(cluster: Cluster) -> None:
    cluster.subscribed("a", "known")
    peer = cluster["a"].join()
    requests = [peer.subscribe("new"), peer.subscribe("known"), peer.subscribe("secret")]
    assert peer.take() == []
    cluster.settle()
    assert [(type(each), each.request) for each in peer.take()] == [
        *zip((Subscribed, Subscribed, Error), requests, strict=True)
    ]


@pytest.mark.parametrize("options", [{}, {"match": "prefix"}, {"force_reregister": True}])
def test_a_waiting_call_does_not_reach_a_later_registration(cluster: Cluster, options: dict[str, object]) -> None:
    peer = cluster["a"].join()
    peer.subscribe("t")
    peer.call("p")
    peer.register("p", **options)
    cluster.settle()
    assert kinds(peer) == [Subscribed, Error, Registered]


@pytest.mark.parametrize("has_pattern", [False, True])
def test_a_rerouted_call_does_not_reach_a_later_registration(cluster: Cluster, has_pattern: bool) -> None:
    if has_pattern:
        callee_of(cluster, "b", "p", match="prefix")
    former, peer = callee_of(cluster, "b", "p"), cluster["a"].join()
    former.unregister(former.registration)
    cluster["b"].ledger.commit()
    peer.call("p")
    peer.register("p")
    cluster.commit()
    cluster.report_sessions()
    registered, error = peer.take()
    assert isinstance(registered, Registered)
    assert error.error == "wamp.error.no_such_procedure"


def test_a_forced_register_follows_the_call_that_is_on_its_way(cluster: Cluster) -> None:
    former, peer = callee_of(cluster, "b", "p"), cluster["a"].join()
    peer.call("p")
    peer.register("p", force_reregister=True)
    cluster.commit()
    cluster.settle()
    assert (kinds(former), kinds(peer)) == ([Invocation], [Registered])


def test_a_call_falls_back_to_a_pattern_when_its_local_callee_has_just_left(cluster: Cluster) -> None:
    exact, pattern = callee_of(cluster, "a", "p.x"), callee_of(cluster, "b", "p.", match="prefix")
    exact.client_leaves()
    cluster["a"].join().call("p.x")
    cluster.report_sessions()
    assert kinds(pattern) == [Invocation]


def test_a_revoked_callee_reaches_the_pattern_behind_its_own_procedure(cluster: Cluster) -> None:
    exact, pattern = callee_of(cluster, "a", "p.x"), callee_of(cluster, "b", "p.", match="prefix")
    cluster["a"].router._realms["realm1"].registrations.remove(exact.registration, exact.session, "")
    exact.call("p.x")
    cluster.report_sessions()
    assert kinds(pattern) == [Invocation]


def test_a_removal_makes_room_for_the_next_request() -> None:
    cluster = Cluster("a", limits=Limits(session_subscriptions_max=2))
    peer = cluster["a"].join()
    peer.subscribe("old")
    cluster.settle()
    old = peer.one().subscription
    peer.subscribe("first")
    peer.unsubscribe(old)
    peer.subscribe("second")
    cluster.settle()
    assert kinds(peer) == [Subscribed, Unsubscribed, Subscribed]


def test_messages_behind_unregister_wait_until_all_nodes_have_applied_it(cluster: Cluster) -> None:
    callee, listener = callee_of(cluster, "a", "p"), cluster.subscribed("a", "t")
    callee.unregister(callee.registration)
    callee.publish("t")
    cluster["a"].ledger.commit()
    cluster["a"].advance_sessions()
    assert (kinds(callee), kinds(listener)) == ([Unregistered], [])
    cluster.settle()
    assert kinds(listener) == [Event]


def test_a_killed_session_gets_no_later_event_of_its_killer(cluster: Cluster) -> None:
    victim, other, killer = cluster.subscribed("b", "t"), cluster.subscribed("b", "t"), cluster["a"].join()
    cluster.report_sessions()
    killer.ask("wamp.session.kill", victim.session)
    killer.publish("t")
    cluster.report_sessions()
    assert (kinds(victim), kinds(other)) == ([Goodbye], [Event])


def test_a_meta_query_does_not_see_a_later_subscribe(cluster: Cluster) -> None:
    peer = cluster["a"].join()
    peer.ask("wamp.subscription.lookup", "t")
    peer.subscribe("t")
    peer.ask("wamp.subscription.lookup", "t")
    cluster.report_sessions()
    before, subscribed, after = peer.take()
    assert (before.payload.args(), after.payload.args()) == ([None], [subscribed.subscription])


ENDS: dict[str, Callable[[Peer], None]] = {
    "GOODBYE": Peer.goodbye,
    "ABORT": lambda peer: peer.receive(autobahn.Abort("com.error")),
    "lost": Peer.client_leaves,
    "violation": Peer.second_hello,
}


@pytest.mark.parametrize("end", ENDS)
def test_all_messages_take_effect_in_order_before_the_session_ends(cluster: Cluster, end: str) -> None:
    observer = callee_of(cluster, "b", "p")
    for topic in ("t", "wamp.session.on_leave"):
        observer.subscribe(topic)
    peer = cluster["a"].join()
    cluster.report_sessions()
    observer.take()
    peer.client.finish = lambda: None  # as a transport, it drops later messages without complaint
    peer.subscribe("other")
    peer.publish("t", Payload.of([1]), retain=True)
    peer.call("p", Payload.of([2]))
    peer.ask("wamp.session.add_testament", "t", [4])
    peer.publish("t", Payload.of([3]))
    ENDS[end](peer)
    cluster.report_sessions()
    assert [each.payload.args()[0] for each in observer.take()] == [1, 2, 3, 4, peer.session]
    assert cluster["a"].counters["order_waits_expired"] == 0


def test_messages_behind_a_violation_take_no_effect(cluster: Cluster) -> None:
    listener, peer = cluster.subscribed("a", "t"), cluster["a"].join(features={})
    peer.subscribe("other")
    peer.publish("t", Payload.of([1]))
    peer.publish("t", ppt_scheme="x_unannounced")
    peer.publish("t", Payload.of([2]))
    cluster.settle()
    assert [event.payload.args() for event in listener.take()] == [[1]]
    assert peer.take()[-1].reason == "wamp.error.protocol_violation"
    assert peer.session not in cluster["a"].router._sessions


def test_a_lost_callee_gets_no_shared_calls_while_its_last_messages_wait(cluster: Cluster) -> None:
    lost = callee_of(cluster, "a", "p", invoke="roundrobin")
    other = callee_of(cluster, "a", "p", invoke="roundrobin")
    caller = cluster["a"].join()
    lost.publish("t", retain=True)
    lost.client_leaves()
    caller.call("p")
    caller.call("p")
    assert lost.session in cluster["a"].router._sessions
    assert kinds(other) == [Invocation, Invocation]


def test_a_client_that_returns_at_once_gets_its_procedure_again(cluster: Cluster) -> None:
    former, again = callee_of(cluster, "a", "p"), cluster["a"].join()
    former.publish("t", retain=True)
    former.client.probe = lambda callback: callback(False)
    former.client_leaves()
    again.register("p")
    cluster.report_sessions()
    assert kinds(again) == [Registered]


def test_the_last_callee_gets_calls_from_every_node_once_it_has_its_registered() -> None:
    cluster = Cluster("a", "b")
    old, caller, new = cluster["a"].join(), cluster["a"].join(), cluster["b"].join()
    old.register("p", invoke="last")
    cluster.commit()
    old.take()
    cluster["a"].ledger.claim_at_once = False
    new.register("p", invoke="last")
    cluster["b"].ledger.commit()
    cluster["a"].ledger.apply()
    cluster["b"].ledger.claim()
    assert isinstance(new.one(), Registered) and cluster["a"].ledger.safe < cluster["a"].ledger.applied
    caller.call("p")
    cluster.settle()
    assert old.take() == [] and isinstance(new.one(), Invocation)
