"""Logins wait a limited time for an authenticator that is absent, lost or busy."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node, Peer
from tests.unit.routing.authenticators import AUTHENTICATOR, YES, Guest, asked, authenticator
from tests.unit.routing.backends import Scene
from wampha.limits import Limits
from wampha.messages.model import Abort, Invocation, Welcome
from wampha.state.commands import Incarnation


def let_in(guest: Guest, by: Peer) -> None:
    """Approve the authenticator's pending call."""
    by.result(asked(by).request, YES)
    assert isinstance(guest.one(), Welcome)


def test_a_login_waits_until_the_authenticator_registers(node: Node) -> None:
    guest = Guest(node)
    assert not guest.sent_away()
    node.clock.advance(3.0)
    let_in(guest, authenticator(node))
    assert (node.counters["questions_waited"], node.counters["authentications_failed"]) == (1, 0)


def test_a_pattern_registration_also_serves_queued_logins(node: Node) -> None:
    guest = Guest(node)
    let_in(guest, authenticator(node, procedure="com.example.", match="prefix"))


def test_an_authenticator_in_a_realm_of_its_own_is_waited_for_too(node: Node) -> None:
    guest = Guest(node, "realm2")
    let_in(guest, authenticator(node, "realm2"))


def test_a_login_that_times_out_may_retry_and_is_no_failure(node: Node) -> None:
    guests = Guest(node), Guest(node, "nowhere")
    node.run(9.9)
    assert not any(guest.sent_away() for guest in guests)
    node.run(0.2)
    assert all(guest.sent_away() for guest in guests)
    assert (node.counters["authentications_failed"], node.counters["hello_refused"]) == (0, 2)
    ((kind, fields), _) = node.audit
    assert kind == "authentication_failed"
    assert fields["cause"] == f"{AUTHENTICATOR} answered wamp.error.no_such_procedure"
    assert authenticator(node).take() == [], "nobody waits any more"
    assert node.clock.pending() == 0


@pytest.mark.limit("authenticator_wait_s")  # the connection closes without ABORT, so the client retries
def test_the_queue_timeout_may_be_shorter_than_the_call_timeout() -> None:
    node = Node(limits=Limits(authenticator_wait_s=2.0, authenticator_timeout_s=5.0))
    guest = Guest(node)
    node.run(1.9)
    assert not guest.sent_away()
    node.run(0.2)
    assert guest.sent_away()
    assert node.counters["hello_refused"] == 1
    peer = authenticator(node)
    guest = Guest(node)
    request = asked(peer).request
    node.run(4.0)
    peer.result(request, YES)
    assert isinstance(guest.one(), Welcome)


def test_a_node_pause_does_not_count_toward_the_timeout(node: Node) -> None:
    guest = Guest(node)
    node.clock.stand_still(8.0)
    assert not guest.sent_away()
    let_in(guest, authenticator(node))


def test_a_login_waits_if_the_authenticator_is_lost_during_the_call(node: Node) -> None:
    first = authenticator(node)
    guest = Guest(node)
    asked(first)
    first.client_leaves()
    node.tick()
    assert not guest.sent_away()
    let_in(guest, authenticator(node))


def test_another_callee_is_called_at_once(node: Node) -> None:
    peers = [authenticator(node, invoke="roundrobin") for _ in range(2)]
    guest = Guest(node)
    first, second = sorted(peers, key=lambda peer: not peer.client.sent)
    asked(first)
    first.client_leaves()
    node.tick()
    let_in(guest, second)


@pytest.mark.limit("_LOSSES_MAX")
def test_a_call_that_crashes_its_callees_is_not_retried_for_ever(node: Node) -> None:
    peers = [authenticator(node, invoke="roundrobin") for _ in range(5)]
    guest = Guest(node)
    killed = 0
    while dying := [peer for peer in peers if peer.client.sent]:
        killed += len(dying)
        for peer in dying:
            peers.remove(peer)
            peer.take()
            peer.client_leaves()
        node.tick()
    assert killed == 3
    guest.refused()


@pytest.mark.parametrize("error", ["wamp.error.unavailable", "wamp.error.no_such_procedure", "wamp.error.timeout"])
def test_an_authenticator_whose_own_call_fails_does_not_deny(node: Node, error: str) -> None:
    peer = authenticator(node)
    guest = Guest(node)
    peer.error(asked(peer).request, error)
    node.run(10.1)
    assert guest.sent_away()
    peer.take()
    node.run(1.0)
    assert peer.take() == [], "nobody waits any more"


def test_such_an_authenticator_is_retried_soon(node: Node) -> None:
    peer = authenticator(node)
    guest = Guest(node)
    peer.error(asked(peer).request, "wamp.error.unavailable")
    node.tick(0.4)
    assert peer.take() == []
    node.tick(0.1)
    let_in(guest, peer)
    assert node.counters["questions_waited"] == 1


@pytest.mark.parametrize(("call_queue_max", "counter"), [(100, "calls_queued"), (0, "questions_waited")])
def test_a_queued_login_gets_the_next_free_slot(call_queue_max: int, counter: str) -> None:
    """If the realm has a queue for calls, the login waits there."""
    node = Node(call_queue_max=call_queue_max)
    peer = authenticator(node, concurrency=1)
    guests = [Guest(node) for _ in range(3)]
    for guest in guests:
        let_in(guest, peer)
        node.tick()
    assert node.counters[counter] == 2


def test_a_client_that_leaves_during_the_call_frees_its_slot(node: Node) -> None:
    peer = authenticator(node, concurrency=1)
    gone, guest = Guest(node), Guest(node)
    gone.client_handler.lost()
    peer.result(asked(peer).request, YES)
    node.tick()
    let_in(guest, peer)


def test_a_slot_that_another_node_released_is_found() -> None:
    cluster = Cluster("a", "b")
    peer = cluster["b"].join()
    peer.register(AUTHENTICATOR, concurrency=1)
    cluster.settle()
    peer.take()
    here, there = Guest(cluster["b"]), Guest(cluster["a"])
    cluster.settle()
    let_in(here, peer)
    cluster["a"].tick(0.5)
    cluster.settle()
    peer.result(asked(peer).request, YES)
    cluster.settle()
    assert isinstance(there.one(), Welcome)


def test_a_denial_also_lets_the_next_login_proceed(node: Node) -> None:
    peer = authenticator(node, concurrency=1)
    refused, guest = Guest(node), Guest(node)
    peer.error(asked(peer).request, "com.example.no")
    refused.refused("com.example.no")
    node.tick()
    let_in(guest, peer)


@pytest.mark.limit("logins_waiting_max")  # the connection closes without ABORT, so the client retries
def test_queued_logins_are_limited_and_leaving_frees_a_place() -> None:
    node = Node(limits=Limits(logins_waiting_max=2))
    guests = [Guest(node) for _ in range(3)]
    assert [guest.sent_away() for guest in guests] == [False, False, True]
    assert node.counters["logins_crowded_out"] == 1
    guests[0].client_handler.lost()
    assert not Guest(node).sent_away()
    peer = authenticator(node)
    assert [type(message) for message in peer.take()] == [Invocation] * 2


def test_the_realm_with_the_most_queued_logins_makes_room_for_another() -> None:
    node = Node(limits=Limits(logins_waiting_max=2))
    guests = [Guest(node), Guest(node), Guest(node, "realm2")]
    assert [guest.sent_away() for guest in guests] == [False, True, False]
    let_in(guests[2], authenticator(node, "realm2"))


def test_a_client_that_left_causes_no_call(node: Node) -> None:
    guest = Guest(node)
    guest.client_handler.lost()
    assert authenticator(node).take() == []
    assert node.clock.pending() == 0


def test_a_node_that_serves_again_asks_again(node: Node) -> None:
    peer = authenticator(node)
    guest = Guest(node)
    peer.error(asked(peer).request, "wamp.error.unavailable")
    node.ledger.serve(False)
    node.ledger.serve(True)
    let_in(guest, peer)


def test_rule_4_logins_queued_at_a_fenced_node_may_retry_elsewhere(node: Node) -> None:
    guest = Guest(node)
    node.ledger.incarnation = Incarnation(node.incarnation.name, 99)
    node.router.fenced("the node was declared dead")
    assert guest.sent_away()
    assert node.clock.pending() == 0


def test_a_login_waits_until_the_authenticator_fails_over_to_another_node() -> None:
    cluster = Cluster("a", "b", "c")
    first = cluster["b"].join()
    first.register(AUTHENTICATOR)
    cluster.settle()
    guests = [Guest(cluster["a"])]
    cluster.settle()
    cluster.die("b")
    guests.append(Guest(cluster["a"]))
    cluster.settle()
    second = cluster["c"].join()
    second.register(AUTHENTICATOR)
    cluster.settle()
    questions = [message for message in second.take() if isinstance(message, Invocation)]
    assert len(questions) == 2
    for question in questions:
        second.result(question.request, YES)
    cluster.settle()
    assert [type(guest.one()) for guest in guests] == [Welcome] * 2


@pytest.mark.parametrize("call_wait_s", [0, 10])
@pytest.mark.parametrize("resumes", [False, True])
def test_a_login_goes_to_another_authenticator_before_a_silent_node_is_dead(call_wait_s: int, resumes: bool) -> None:
    scene = Scene(call_wait_s=call_wait_s)
    silent, other = (scene.backend(node, AUTHENTICATOR, invoke="first") for node in "bc")
    silent.take(), other.take()
    scene.held.add("b")
    guest = Guest(scene["a"])
    scene.link("b", is_up=False)
    scene.run(1)
    scene.link("b", is_up=resumes)
    scene.run(1)
    asked_one, idle_one = (silent, other) if resumes else (other, silent)
    asked_one.result(asked(asked_one).request, YES)
    scene.settle()
    assert (type(guest.one()), idle_one.take()) == (Welcome, [])


def test_a_callee_that_may_not_know_of_its_registration_is_not_called_yet() -> None:
    """Rule 22: the callee gets REGISTERED once every node that may serve has applied the entry."""
    cluster = Cluster("a", "b")
    guest = Guest(cluster["a"])
    peer = cluster["b"].join()
    peer.register(AUTHENTICATOR)
    cluster["b"].ledger.commit()
    cluster["a"].ledger.apply()
    own = cluster["a"].router._clients.internal_sessions
    assert cluster["a"].counters["calls_failed"] == 1 and not own.has_pending_calls("realm1"), "only the one in vain"
    cluster.settle()
    peer.take()
    cluster.settle()
    assert cluster["a"].counters["calls_failed"] == 1 and own.has_pending_calls("realm1")
    assert not guest.sent_away()


def test_a_real_denial_still_rejects(node: Node) -> None:
    guest = Guest(node)
    peer = authenticator(node)
    peer.error(asked(peer).request, "com.example.no")
    abort = guest.one()
    assert isinstance(abort, Abort)
    assert abort.reason == "com.example.no"
