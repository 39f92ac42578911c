"""Sessions migrate to the node to which their client reconnects (docs/reference/wamp-extensions.md)."""

from __future__ import annotations

from collections import Counter
from typing import Any
from unittest.mock import patch

import pytest

from tests.support.core import EVERYTHING, Cluster, Peer, Reconnect
from tests.unit.routing.resuming import (
    GRACE_S,
    NO_GAP,
    RULES,
    arrived,
    at_rest,
    back,
    gap_of,
    joined,
    may_return,
    moved,
    refusal,
)
from tests.unit.routing.steps import number, numbers, registered, run, subscribed
from wampha.messages.model import Error, Goodbye, Invocation, Published, Result, Welcome
from wampha.messages.payload import Payload
from wampha.messages.relayed import Forward
from wampha.routing.pubsub.subscriptions import Subscriptions
from wampha.routing.queries.cluster_queries import LINK_DECIDED_S
from wampha.routing.rules.realm_rules import ResumptionRules
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.routing.sessions.session_registry import KILLED


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", resumption=RULES)


def settled(cluster: Cluster) -> None:
    """Run a migration from node a to b until the session's rows exist at node b."""
    for wire in [("b", "a"), ("a", "b")]:  # TakeSession and its answer
        cluster.carry(*wire)
    for wire in [("b", "a"), ("a", "b"), ("b", "c"), ("c", "b")]:  # the link flush
        cluster.carry(*wire)
    cluster.commit()


# ---- migrating a session's state


def test_a_session_moves_once_its_stored_events_are_in_the_log(cluster: Cluster) -> None:
    peer, ledger = cluster["a"].join(resumable=True), cluster["a"].ledger
    run(cluster)
    peer.publish("t", Payload.of([1]), retain=True)
    cluster.hear("a")
    proposal = ledger.forget()
    new = back(cluster["b"], peer)
    run(cluster, 0.5)
    assert not new.client_handler.established
    ledger.queue.append(proposal)
    assert arrived(cluster, new).session == peer.session


def test_a_session_with_many_subscriptions_moves_over_several_iterations(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns: Counter[float] = Counter()
    adopt = Subscriptions.adopt

    def counted(subscriptions: Subscriptions, *given: Any) -> None:
        turns[cluster["b"].clock.now()] += 1
        adopt(subscriptions, *given)

    monkeypatch.setattr(Subscriptions, "adopt", counted)
    cluster["b"].use_up_slices()
    peer = joined(cluster["a"])
    for place in range(25):
        subscribed(cluster, peer, f"t{place}")
    registered(cluster, peer, "p")
    peer.client_handler.lost()
    again = moved(cluster, "b", peer)
    assert list(turns.values()) == [10, 10, 5]
    cluster["c"].join().publish("t24", number(1))
    run(cluster, 0.01)
    assert numbers(again.take()) == [1]
    at_rest(cluster)


def test_a_session_moves_with_its_id_subscriptions_and_queued_messages(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscription = subscribed(cluster, peer, "t")
    pattern = subscribed(cluster, peer, "t", match="prefix")
    publisher.publish("t", number(0))
    run(cluster, 0.01)
    assert numbers(peer.take()) == [0, 0]
    peer.client_handler.lost()
    publisher.publish("t", number(1))
    run(cluster, 0.01)

    again = moved(cluster, "b", peer)
    welcome, *events = again.opening
    assert (type(welcome), welcome.session) == (Welcome, peer.session)
    assert welcome.details["authid"] == peer.opening[0].details["authid"]
    assert welcome.details["resume_token"].startswith("b:")
    assert gap_of(again) == {**NO_GAP, "sent": 4, "replayed": 2}
    assert [(event.subscription, *numbers([event])) for event in events] == [(subscription, 1), (pattern, 1)]

    publisher.publish("t", number(2))
    run(cluster, 0.01)
    assert [(event.subscription, *numbers([event])) for event in again.take()] == [(subscription, 2), (pattern, 2)]
    assert [node.router.sessions() for node in cluster.nodes.values()] == [0, 1, 1]
    assert cluster["a"].counters["sessions_moved"] == 1
    assert cluster["b"].counters["sessions_resumed"] == 1
    again.unsubscribe(subscription)
    run(cluster, 0.01)
    assert len(again.take()) == 1
    at_rest(cluster)


def test_the_old_node_has_no_rows_left(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    registered(cluster, peer, "p")
    peer.client_handler.lost()
    moved(cluster, "b", peer)
    tables = cluster["c"].ledger.tables
    assert [owner.name for owner in tables.route("realm1", "exact", "t").owners] == ["b"]  # type: ignore[union-attr]
    row = tables.registration("realm1", "exact", "p")
    assert row is not None
    assert [(callee.owner.name, callee.session) for callee in row.callees] == [("b", peer.session)]
    at_rest(cluster)


def test_a_session_can_move_on_and_back(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    registration = registered(cluster, peer, "p")
    for value, name in enumerate("bcabb"):
        peer.client_handler.lost()
        publisher.publish("t", number(value))
        run(cluster, 0.01)
        session = peer.session
        peer = moved(cluster, name, peer)
        assert (peer.session, numbers(peer.opening[1:])) == (session, [value])
        publisher.call("p", number(value))
        run(cluster, 0.01)
        invocation = peer.one()
        assert (invocation.registration, *numbers([invocation])) == (registration, value)
        peer.result(invocation.request)
        run(cluster, 0.01)
        assert [type(each) for each in publisher.take()] == [Result]
    at_rest(cluster)


def test_the_old_connection_is_closed_if_it_seems_alive(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    again = moved(cluster, "b", peer)
    assert again.session == peer.session
    (goodbye,) = peer.take()
    assert (type(goodbye), goodbye.reason) == (Goodbye, "wampha.close.resumed")
    peer.client_handler.lost()
    assert cluster["a"].router.sessions() == 0


# ---- no loss, duplicates or reordering


@pytest.mark.parametrize("publisher_at", ["a", "b", "c"])
def test_events_published_during_a_move_arrive_once_and_in_order(cluster: Cluster, publisher_at: str) -> None:
    """Publish an event between any two steps of the move, with arbitrary delays of links and logs."""
    peer, publisher = joined(cluster["a"]), cluster[publisher_at].join()
    subscribed(cluster, peer, "t")
    published = 0
    for slow_wire in [("c", "a"), ("c", "b"), ("a", "b"), ("b", "a"), ("the", "log"), None]:
        names = "abc"
        home = peer.opening[0].details["resume_token"][0]
        there = names[(names.index(home) + 1) % 3]
        first = published
        peer.client_handler.lost()
        again = back(cluster[there], peer)
        for _ in range(60):
            publisher.publish("t", number(published))
            published += 1
            for node in cluster.nodes.values():
                if slow_wire != ("the", "log") or published % 20 == 0:
                    node.ledger.commit(min(1, len(node.ledger.queue)))
            for node in cluster.nodes.values():
                node.ledger.apply()
            for node in cluster.nodes.values():
                node.ledger.claim(min(each.ledger.applied for each in cluster.nodes.values()))
            for wire in list(cluster.wires):
                if wire != slow_wire or published % 7 == 0:
                    cluster.carry(*wire)
            for node in cluster.nodes.values():
                node.clock.advance(0.01)
        peer = arrived(cluster, again)
        assert type(peer.opening[0]) is Welcome
        got = numbers(peer.opening[1:])
        assert got == list(range(first, published))
    at_rest(cluster)


def test_a_move_waits_for_events_sent_only_to_the_old_node(cluster: Cluster) -> None:
    """Protocol rule 22 does not cover events that are in flight when the new node's row is added."""
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    publisher.publish("t", number(1))  # routed by tables in which only node a has subscribers
    late = cluster.wires["c", "a"]
    assert [type(relayed) for _, _, relayed in late] == [Forward]
    again = back(cluster["b"], peer)
    for _ in range(50):
        cluster.commit()
        for wire in [("b", "a"), ("a", "b"), ("a", "c"), ("c", "b"), ("b", "c")]:
            cluster.carry(*wire)
        for node in cluster.nodes.values():
            node.clock.advance(0.01)
    assert not again.client_handler.established
    publisher.publish("t", number(2))
    assert numbers(arrived(cluster, again).opening[1:]) == [1, 2]


def test_a_move_waits_for_copies_of_events_that_the_old_node_got(cluster: Cluster) -> None:
    """Otherwise an event would arrive once from the old node, and again over a slow link."""
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    settled(cluster)  # node b has its row, so node c sends to both
    publisher.publish("t", number(1))
    for _ in range(50):
        cluster.commit()
        for wire in [("b", "a"), ("a", "b"), ("a", "c"), ("c", "a"), ("b", "c")]:
            cluster.carry(*wire)
        for node in cluster.nodes.values():
            node.clock.advance(0.01)
    assert not again.client_handler.established
    assert numbers(arrived(cluster, again).opening[1:]) == [1]
    assert again.take() == []


def test_an_event_that_the_client_already_got_is_not_repeated(cluster: Cluster) -> None:
    """A copy for other subscribers may reach the new node later than the client does."""
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    cluster.subscribed("b", "t")
    publisher.publish("t", number(1))
    cluster.carry("c", "a")
    assert numbers(peer.take()) == [1]
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    for _ in range(50):
        cluster.commit()
        for wire in [("b", "a"), ("a", "b"), ("a", "c"), ("c", "a"), ("b", "c")]:
            cluster.carry(*wire)
        for node in cluster.nodes.values():
            node.clock.advance(0.01)
    assert not again.client_handler.established
    assert numbers(arrived(cluster, again).opening[1:]) == []


def test_a_move_waits_for_a_paused_node_but_not_for_a_dead_one(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.hold("c")  # it neither takes nor sends anything
    run(cluster, 6.0)
    assert not again.client_handler.established
    cluster.die("c")
    assert type(arrived(cluster, again).opening[0]) is Welcome


def test_unsent_calls_go_to_the_new_node_and_sent_ones_end(cluster: Cluster) -> None:
    callee, caller, other = joined(cluster["a"]), cluster["c"].join(), cluster["a"].join()
    registered(cluster, callee, "p")
    sent = caller.call("p", number(1))
    run(cluster, 0.01)
    invocation = callee.one()
    callee.client_handler.lost()
    unsent = caller.call("p", number(2))
    local = other.call("p", number(3))
    run(cluster, 0.01)
    again = moved(cluster, "b", callee)
    assert gap_of(again)["invocations"] == []
    assert [type(each) for each in again.opening[1:]] == [Invocation] * 2
    assert sorted(numbers(again.opening[1:])) == [2, 3]
    (ended,) = caller.take()
    assert (ended.request, ended.error) == (sent, "wamp.error.canceled")
    again.result(invocation.request)  # a late answer is ignored, and is no violation
    for each in again.opening[1:]:
        assert each.request > invocation.request
        again.result(each.request, each.payload)
    run(cluster, 0.01)
    assert again.client_handler.established
    assert [(result.request, *numbers([result])) for result in [*caller.take(), *other.take()]] == [
        (unsent, 2),
        (local, 3),
    ]
    at_rest(cluster)


@pytest.mark.parametrize("caller_at", ["a", "b", "c"])
def test_unsent_calls_of_a_caller_move_in_order(cluster: Cluster, caller_at: str) -> None:
    callee, caller = joined(cluster["a"]), cluster[caller_at].join()
    registered(cluster, callee, "p")
    callee.client_handler.lost()
    for value in range(5):
        caller.call("p", number(value))
    run(cluster, 0.01)
    assert numbers(moved(cluster, "b", callee).opening[1:]) == [0, 1, 2, 3, 4]
    assert caller.take() == []


@pytest.mark.parametrize("caller_at", ["a", "b", "c"])
def test_an_unsent_call_goes_to_the_callee_that_takes_over(cluster: Cluster, caller_at: str) -> None:
    callee, thief, caller = joined(cluster["a"]), cluster["a"].join(), cluster[caller_at].join()
    registered(cluster, callee, "p")
    callee.client_handler.lost()
    caller.call("p", number(1))
    run(cluster, 0.01)
    thief.register("p", force_reregister=True)
    cluster.commit()
    caller.call("p", number(2))
    run(cluster, 0.01)
    assert moved(cluster, "b", callee).opening[2:] == []  # only WELCOME and the revocation
    assert numbers(thief.take()[1:]) == [1, 2]
    assert caller.take() == []


def test_a_call_during_a_move_reaches_the_callee_or_is_refused_as_not_sent(cluster: Cluster) -> None:
    callee, caller = joined(cluster["a"]), cluster["c"].join()
    registered(cluster, callee, "p")
    callee.client_handler.lost()
    again = back(cluster["b"], callee)
    for value in range(60):
        caller.call("p", number(value))
        for node in cluster.nodes.values():
            node.ledger.commit()
        for node in cluster.nodes.values():
            node.ledger.apply()
        for node in cluster.nodes.values():
            node.ledger.claim()
        for wire in list(cluster.wires):
            cluster.carry(*wire)
        for node in cluster.nodes.values():
            node.tick(0.005)
    again = arrived(cluster, again)
    got = numbers(again.opening[1:])
    for invocation in again.opening[1:]:
        again.result(invocation.request, invocation.payload)
    run(cluster, 0.01)
    answers = caller.take()
    assert len(answers) == 60
    refused = [answer.error for answer in answers if type(answer) is Error]
    assert set(refused) <= {"wamp.error.unavailable"}
    assert sorted(got) == sorted(numbers([answer for answer in answers if type(answer) is Result]))
    assert got == sorted(got)  # P3
    assert len(got) > 50


def test_pending_calls_of_a_moving_session_end_with_an_error(cluster: Cluster) -> None:
    callee, caller = cluster["c"].join(features=EVERYTHING), joined(cluster["a"])
    registered(cluster, callee, "p")
    request = caller.call("p")
    run(cluster, 0.01)
    caller.client_handler.lost()
    again = moved(cluster, "b", caller)
    (error,) = again.opening[1:]
    assert (error.request, error.error) == (request, "wamp.error.canceled")
    assert gap_of(again)["calls"] == []
    assert [type(each).__name__ for each in callee.take()] == ["Invocation", "Interrupt"]


def test_parts_of_calls_that_ended_at_the_old_node_start_no_new_calls(cluster: Cluster) -> None:
    callee, caller = cluster["c"].join(features=EVERYTHING), joined(cluster["a"], features=EVERYTHING)
    registered(cluster, callee, "p")
    ended, open_yet = caller.call("p", progress=True), caller.call("p", progress=True)
    run(cluster, 0.01)
    callee.error(callee.take()[0].request, "com.enough")
    run(cluster, 0.01)
    caller.client_handler.lost()
    for name in ("b", "a"):  # and back
        caller = moved(cluster, name, caller, features=EVERYTHING)
        callee.take()
        for request in (ended, open_yet):
            caller.call_on(request, "p", progress=True)
        run(cluster, 0.01)
        assert caller.take() == callee.take() == []
        caller.client_handler.lost()


def test_undecided_requests_are_refused(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    request = peer.subscribe("t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    for _ in range(3):
        for wire in list(cluster.wires):
            cluster.carry(*wire)
    again = arrived(cluster, again)
    assert [(each.request, each.error) for each in again.opening[1:]] == [(request, "wamp.error.unavailable")]


def test_a_callee_of_a_shared_procedure_keeps_its_terms(cluster: Cluster) -> None:
    callee, second, caller = joined(cluster["a"]), cluster["c"].join(), cluster["c"].join()
    registration = registered(cluster, callee, "p", invoke="roundrobin", concurrency=1, disclose_caller=True)
    assert registered(cluster, second, "p", invoke="roundrobin") == registration
    callee.client_handler.lost()
    again = moved(cluster, "b", callee)
    for value in range(2):
        caller.call("p", number(value))
    run(cluster, 0.01)
    (mine,), (others,) = again.take(), second.take()
    assert mine.details["caller"] == caller.session
    assert "caller" not in others.details
    assert mine.registration == others.registration == registration


def test_the_gap_lists_a_procedure_lost_to_force_during_the_move(cluster: Cluster) -> None:
    callee, thief = joined(cluster["a"]), cluster["c"].join()
    registration = registered(cluster, callee, "p")
    callee.client_handler.lost()
    again = back(cluster["b"], callee)
    for wire in [("b", "a"), ("a", "b")]:
        cluster.carry(*wire)
    thief.register("p", force_reregister=True)
    cluster["c"].ledger.commit()
    again = arrived(cluster, again)
    assert gap_of(again)["unregistered"] == [registration]
    at_rest(cluster)


# ---- tokens


def test_a_client_may_retry_while_its_linked_node_is_no_member_here_yet(cluster: Cluster) -> None:
    peer, node = joined(cluster["a"]), cluster["b"]
    peer.client_handler.lost()
    with patch.dict(node.ledger.tables.up):
        del node.ledger.tables.up[cluster["a"].incarnation]
        assert may_return(back(node, peer)) and not node.counters["resumptions_refused"]
    assert moved(cluster, "b", peer).session == peer.session


def test_a_wrong_token_is_refused_and_the_session_stays_detached(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    cluster["b"].local_node.unlinked |= {"nobody", ""}
    for token in ("a:" + "0" * 64, "nobody:1", "b:1", "", ":", "c:" + "0" * 64):
        assert refusal(moved(cluster, "b", peer, token=token)) == "wamp.error.no_such_session"
    assert refusal(moved(cluster, "b", peer, realm="realm2")) == "wamp.error.no_such_session"
    assert moved(cluster, "b", peer).session == peer.session


def test_a_token_works_once_on_all_nodes(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    again = moved(cluster, "b", peer)
    for name in "abc":
        assert refusal(moved(cluster, name, peer)) == "wamp.error.no_such_session"
    assert again.client_handler.established


@pytest.mark.parametrize("names", ["bc", "bb", "ab", "ba"])
def test_of_two_that_resume_at_once_exactly_one_wins(cluster: Cluster, names: str) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    one, two = (back(cluster[name], peer) for name in names)
    for each in (one, two):
        if not each.opening:
            arrived(cluster, each)
    assert [type(each.opening[0]) for each in (one, two)].count(Welcome) == 1
    assert sum(node.router.sessions() for node in cluster.nodes.values()) == 1
    at_rest(cluster)


def test_a_client_that_leaves_during_the_move_can_resume_later(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    gone = back(cluster["b"], peer)
    gone.client_handler.lost()
    run(cluster)
    publisher.publish("t", number(1))
    run(cluster, 0.01)
    assert cluster["b"].router.session_manager.resumes.status()["sessions"] == 1
    for name in "ca":  # its old token still leads to it
        again = moved(cluster, name, peer)
        assert again.session == peer.session
        again.client_handler.lost()
        publisher.publish("t", number(2))
        run(cluster, 0.01)
    assert numbers(moved(cluster, "b", peer).opening[1:]) == [2]
    at_rest(cluster)


def test_the_old_token_stays_valid_at_the_new_node_if_welcome_may_be_lost(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    lost = moved(cluster, "b", peer)
    lost.client_handler.lost()
    assert moved(cluster, "c", peer).session == peer.session


# ---- limits and failures


@pytest.mark.parametrize("policy", SlowPolicy)
def test_the_policy_applies_if_both_queues_together_overflow(policy: SlowPolicy) -> None:
    cluster = Cluster("a", "b", "c", resumption=RULES, slow_clients=policy)
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    for value in range(150):
        publisher.publish("t", Payload.of([value, b"x" * 1024]))
        cluster.commit()
        for wire in [("b", "a"), ("a", "b"), ("b", "c"), ("c", "b")]:
            cluster.carry(*wire)
    again = arrived(cluster, again)
    if policy is SlowPolicy.DISCONNECT:
        assert may_return(again)
        assert sum(node.router.sessions() for node in cluster.nodes.values()) == 1
        assert cluster["b"].counters["resumable_sessions_overflowed"] == 1
    else:
        got = numbers(again.opening[1:])
        assert got == sorted(set(got))
        assert len(got) + gap_of(again)["dropped"] >= 150


@pytest.mark.limit("_PIECE_BYTES_MAX")
def test_a_long_queue_is_fetched_in_pieces() -> None:
    cluster = Cluster("a", "b", "c", resumption=ResumptionRules(GRACE_S, 4_000_000, 3))
    peer, publisher = joined(cluster["a"]), cluster["c"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    for value in range(20):
        publisher.publish("t", Payload.of([value, b"x" * 100_000]))
    run(cluster, 0.01)
    again = moved(cluster, "b", peer)
    assert numbers(again.opening[1:]) == list(range(20))
    run(cluster, 9.0)
    assert [node.router.session_manager.resumes.status() for node in cluster.nodes.values()] == [
        {"sessions": 0, "bytes": 0}
    ] * 3
    at_rest(cluster)


@pytest.mark.limit("_ARRIVALS_MAX")  # the connection closes without ABORT, so the client retries
def test_concurrent_arrivals_are_limited(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.routing.resume.takeover._ARRIVALS_MAX", 1)
    peers = [joined(cluster["a"]) for _ in range(2)]
    for peer in peers:
        peer.client_handler.lost()
    first, second = (back(cluster["b"], peer) for peer in peers)
    assert may_return(second)
    assert cluster["b"].counters["hello_refused"] == 1
    assert type(arrived(cluster, first).opening[0]) is Welcome
    assert moved(cluster, "b", peers[1]).session == peers[1].session


@pytest.mark.limit("_MOVED_MAX")
def test_the_number_of_remembered_moves_is_limited(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.routing.resume.handing_over._MOVED_MAX", 1)
    first, second = joined(cluster["a"]), joined(cluster["a"])
    for peer in (first, second):
        peer.client_handler.lost()
        moved(cluster, "b", peer).client_handler.lost()
    assert refusal(moved(cluster, "c", first)) == "wamp.error.no_such_session"
    assert moved(cluster, "c", second).session == second.session


def test_the_check_of_a_sessions_arrival_leaves_nothing_behind(cluster: Cluster) -> None:
    checks = cluster["a"].router.session_manager.resumes._hand_offs._loss_checks
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    moved(cluster, "b", peer)
    assert list(checks) == [peer.session]
    cluster["a"].clock.advance(LINK_DECIDED_S)
    assert not checks


@pytest.mark.limit("_HOPS_MAX")
def test_a_session_is_followed_over_a_limited_number_of_nodes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wampha.routing.resume.takeover._HOPS_MAX", 1)
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    moved(cluster, "b", peer).client_handler.lost()
    assert refusal(moved(cluster, "c", peer)) == "wamp.error.no_such_session"
    assert cluster["c"].counters["resumptions_refused"] == 1


# the connection closes without ABORT; the old node keeps the session unless it has ended it
@pytest.mark.slow
@pytest.mark.limit("_CUT_MAX_S")
def test_a_node_that_is_paused_too_long_ends_the_attempt(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.hold("c")
    run(cluster, 32.0)
    assert may_return(arrived(cluster, again))
    assert cluster["b"].counters["hello_refused"] == 1
    cluster.held.clear()
    assert moved(cluster, "c", peer).session == peer.session
    at_rest(cluster)


def test_the_old_node_waits_as_long_as_the_new_one(cluster: Cluster) -> None:
    """With a long election timeout, the cluster needs more than 8 s to declare a third node dead."""
    peer = joined(cluster["a"])
    registered(cluster, peer, "p")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.hold("c")
    run(cluster, 9.5)
    cluster.die("c")
    assert arrived(cluster, again).session == peer.session
    assert gap_of(again)["unregistered"] == []


@pytest.mark.slow
def test_a_move_succeeds_although_each_answer_takes_longer_than_a_meta_query_may(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["a"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    publisher.publish("t", number(1))
    again = back(cluster["b"], peer)
    cluster.hold("a")
    for _ in range(12):
        cluster.carry("b", "a")
        cluster.hear("c")
        cluster.carry("a", "c")
        cluster.carry("c", "a")
        run(cluster, 2.2)
        cluster.carry("a", "b")
    cluster.held.clear()
    assert arrived(cluster, again).session == peer.session
    assert numbers(again.opening[1:]) == [1]


def give_up_link(cluster: Cluster, name: str, peer: str) -> None:
    """Make node `name` drop its messages for `peer` from now on."""
    node, forward = cluster[name], cluster[name].outbox.network
    node.outbox.network = lambda incarnation, relayed: incarnation.name != peer and forward(incarnation, relayed)
    cluster.wires[name, peer].clear()
    node.router.node_lost(cluster[peer].incarnation)


@pytest.mark.slow
def test_a_move_takes_no_registration_if_the_link_to_the_old_node_is_given_up(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    registered(cluster, peer, "p")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.carry("b", "a")
    cluster.carry("a", "b")
    give_up_link(cluster, "b", "a")
    give_up_link(cluster, "a", "b")
    assert may_return(arrived(cluster, again))
    run(cluster, 12.0)
    again = moved(cluster, "c", peer)
    assert (again.session, gap_of(again)["unregistered"]) == (peer.session, [])


def test_the_old_node_keeps_the_session_if_its_link_to_the_new_one_is_given_up(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    back(cluster["b"], peer)
    settled(cluster)
    cluster.carry("b", "a")  # CutSession
    give_up_link(cluster, "a", "b")
    run(cluster)
    assert peer.session in cluster["a"].router._sessions
    assert not cluster["a"].router._sessions[peer.session].moving


def cut_off(cluster: Cluster, peer: Peer) -> Peer:
    """Run a migration to node b until node a has cut the session, but still has its queue."""
    again = back(cluster["b"], peer)
    while peer.session in cluster["a"].router._sessions:
        run(cluster, 0.0)
        for node in cluster.nodes.values():
            node.clock.advance(0.001)
    return again


def test_an_unfetched_queue_is_discarded(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["a"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    publisher.publish("t", number(1))
    cut_off(cluster, peer)
    assert cluster["a"].router.session_manager.resumes.status()["bytes"] > 0
    cluster.die("b")
    run(cluster, 9.0)
    assert cluster["a"].router.session_manager.resumes.status() == {"sessions": 0, "bytes": 0}
    at_rest(cluster)


def test_a_session_is_reported_as_left_if_its_new_node_dies_before_it_arrives() -> None:
    cluster = Cluster("a", "b", "c", resumption=RULES, reports_sessions=True)
    peer = joined(cluster["a"])
    run(cluster)
    peer.client_handler.lost()
    cut_off(cluster, peer)
    cluster.die("b")
    table = cluster["c"].ledger.tables.session_table
    assert table.has(peer.session)
    run(cluster, 20.5)
    assert not table.has(peer.session)
    at_rest(cluster)


def test_a_move_survives_a_pause_of_all_nodes(cluster: Cluster) -> None:
    peer, publisher = joined(cluster["a"]), cluster["a"].join()
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    publisher.publish("t", number(1))
    again = cut_off(cluster, peer)
    for node in cluster.nodes.values():
        node.clock.stand_still(3600.0)
    assert arrived(cluster, again).session == peer.session
    assert numbers(again.opening[1:]) == [1]
    at_rest(cluster)


@pytest.mark.slow
def test_a_session_moves_back_and_forth_although_its_first_move_was_never_confirmed(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wampha.routing.resume.takeover.Takeovers._ask_no_more", lambda *_: None)
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    for name in "babc":
        peer.client_handler.lost()
        session = peer.session
        peer = moved(cluster, name, peer)
        assert peer.session == session
    run(cluster, 13.0)
    publisher = cluster["a"].join()
    publisher.publish("t", number(1))
    run(cluster, 0.01)
    assert numbers(peer.take()) == [1]
    at_rest(cluster)


@pytest.mark.parametrize("dies", [False, True])
def test_the_old_node_keeps_the_session_if_the_new_one_stops_asking(cluster: Cluster, dies: bool) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    back(cluster["b"], peer)
    cluster.carry("b", "a")
    cluster.wires["a", "b"].clear()
    assert may_return(moved(cluster, "c", peer))  # the session is still frozen
    cluster.die("b") if dies else run(cluster, 12.0)
    run(cluster, 0.01)
    again = moved(cluster, "c", peer)
    assert again.session == peer.session
    at_rest(cluster)


def test_if_the_new_node_dies_with_the_registrations_the_session_ends_and_frees_them(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    registered(cluster, peer, "p")
    peer.client_handler.lost()
    back(cluster["b"], peer)
    settled(cluster)
    cluster.die("b")
    run(cluster, 9.0)
    assert refusal(moved(cluster, "c", peer)) == "wamp.error.no_such_session"
    registered(cluster, cluster["c"].join(), "p")
    at_rest(cluster)


def test_the_client_may_retry_if_the_old_node_dies_during_the_move(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    settled(cluster)
    cluster.die("a")
    assert may_return(arrived(cluster, again))
    assert cluster["b"].router.sessions() == 0
    assert cluster["c"].ledger.tables.route("realm1", "exact", "t") is None
    at_rest(cluster)


def test_a_session_that_ends_during_the_move_does_not_arrive(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    registered(cluster, peer, "p")
    session = cluster["a"].router._sessions[peer.session]
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.carry("b", "a")
    cluster["a"].router.session_manager.resumes.end(session, KILLED)
    assert may_return(arrived(cluster, again))
    assert sum(node.router.sessions() for node in cluster.nodes.values()) == 0
    registered(cluster, cluster["c"].join(), "p")


@pytest.mark.parametrize("victim", ["a", "b"])
def test_fencing_the_old_node_ends_the_session_but_fencing_the_new_one_does_not(cluster: Cluster, victim: str) -> None:
    peer = joined(cluster["a"])
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    cluster.carry("b", "a")
    cluster[victim].router.fenced("it was declared dead")
    if victim == "a":
        assert may_return(arrived(cluster, again))
        assert cluster["a"].router.sessions() == 0
    else:
        run(cluster, 13.0)
        assert moved(cluster, "c", peer).session == peer.session
    at_rest(cluster)


def test_a_message_before_welcome_is_a_violation_but_the_session_survives(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client_handler.lost()
    again = back(cluster["b"], peer)
    again.publish("t")
    assert refusal(arrived(cluster, again)) == "wamp.error.protocol_violation"
    assert moved(cluster, "c", peer).session == peer.session


def test_queued_answers_move_with_the_session(cluster: Cluster) -> None:
    peer = joined(cluster["a"])
    peer.client.group = None
    peer.publish("t", acknowledge=True)
    peer.client_handler.lost()
    assert [type(each) for each in moved(cluster, "b", peer).opening[1:]] == [Published]


# ---- a node that stops


def test_sessions_of_a_stopping_node_can_resume_elsewhere(cluster: Cluster) -> None:
    peer, plain, publisher = joined(cluster["a"]), cluster["a"].join(), cluster["c"].join()
    subscription = subscribed(cluster, peer, "t")
    registration = registered(cluster, peer, "p")
    peer.take()
    over: list[bool] = []
    cluster["a"].drain(spread_s=0.0, answer_s=1.0, done=lambda: over.append(True))
    run(cluster, 0.1)
    assert [type(each) for each in peer.take()] == [type(each) for each in plain.take()] == [Reconnect]
    publisher.publish("t", number(1))
    request = publisher.call("p", number(2))
    run(cluster, 0.1)
    assert not over
    assert may_return(back(cluster["a"], peer))
    again = moved(cluster, "b", peer)
    event, invocation = again.opening[1:]
    assert (event.subscription, *numbers([event])) == (subscription, 1)
    assert (invocation.registration, *numbers([invocation])) == (registration, 2)
    again.result(invocation.request)
    run(cluster, 0.1)
    assert [each.request for each in publisher.take()] == [request]
    assert over == [True]
    cluster["a"].router.close()
    at_rest(cluster)


def test_a_stopping_node_waits_until_a_moving_queue_is_fetched(cluster: Cluster) -> None:
    a, publisher = cluster["a"], cluster["c"].join()
    peer = joined(a)
    subscribed(cluster, peer, "t")
    peer.client_handler.lost()
    publisher.publish("t", number(1))
    run(cluster, 0.01)
    over: list[bool] = []
    a.drain(spread_s=0.0, answer_s=1.0, done=lambda: over.append(True))
    again = back(cluster["b"], peer)
    while not a.counters["sessions_moved"]:
        cluster.settle()
        for node in cluster.nodes.values():
            node.clock.advance(0.001)
    a.clock.advance(0.2)  # the new node is slow
    assert not over
    assert numbers(arrived(cluster, again).opening[1:]) == [1]
    assert over


def test_unclaimed_sessions_do_not_keep_a_node_from_stopping(cluster: Cluster) -> None:
    for lost in (False, True):
        peer = joined(cluster["a"])
        if lost:
            peer.client_handler.lost()
    over: list[bool] = []
    cluster["a"].drain(spread_s=0.0, answer_s=1.0, done=lambda: over.append(True))
    run(cluster, 4.8)
    assert not over
    run(cluster, 0.4)
    assert over
    cluster["a"].router.close()
    assert cluster["a"].router.sessions() == 0


def test_a_linked_node_that_stays_no_member_ends_the_retries(cluster: Cluster) -> None:
    peer, node = joined(cluster["a"]), cluster["b"]
    peer.client_handler.lost()
    del node.ledger.tables.up[cluster["a"].incarnation]
    assert may_return(back(node, peer))
    node.clock.advance(6)
    assert refusal(back(node, peer)) == "wamp.error.no_such_session"


def test_a_move_to_a_node_of_an_earlier_cluster_is_forgotten(cluster: Cluster) -> None:
    peer, node = joined(cluster["a"]), cluster["a"]
    peer.client_handler.lost()
    moved(cluster, "b", peer)
    del node.ledger.tables.up[cluster["b"].incarnation]  # a new cluster does not list it as dead either
    node.clock.advance(6)
    assert refusal(back(node, peer)) == "wamp.error.no_such_session"
