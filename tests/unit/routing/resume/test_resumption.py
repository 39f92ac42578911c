"""Sessions that outlive their connection (docs/reference/wamp-extensions.md#resumable-sessions)."""

from __future__ import annotations

from typing import Any

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import EVERYTHING, Node, Peer, Reconnect
from tests.unit.routing.resuming import GRACE_S, NO_GAP, RULES, back, gap_of, joined, token_of
from tests.unit.routing.steps import number, numbers
from wampha.errors import RetryLater
from wampha.limits import MIB, Limits
from wampha.messages.model import Abort, Error, Event, Goodbye, Interrupt, Invocation, Result, Subscribed, Welcome
from wampha.messages.payload import Payload
from wampha.routing.resume.resumption import GAP, OFFERED
from wampha.routing.rules.realm_rules import ResumptionRules
from wampha.routing.rules.slow_policy import SlowPolicy
from wampha.routing.sessions.session_registry import KILLED

KIB = Payload.of([b"x" * 1024])


@pytest.fixture
def node() -> Node:
    return Node(resumption=RULES)


def refused(peer: Peer) -> None:
    (abort,) = peer.opening
    assert (type(abort), abort.reason) == (Abort, "wamp.error.no_such_session")
    assert peer.client.finished


# ---- tokens and permission to resume


def test_a_session_is_resumable_if_realm_and_client_enable_it(node: Node) -> None:
    (welcome,) = joined(node).opening
    assert welcome.details["resumable"] is True
    assert welcome.details["resume_token"].startswith("node1:")
    (welcome,) = node.join().opening
    assert welcome.details[OFFERED] == GRACE_S
    assert not {"resumable", "resume_token", "resumed", GAP} & set(welcome.details)
    (welcome,) = joined(node, realm="realm2").opening
    assert not {"resumable", "resume_token", OFFERED} & set(welcome.details)


def test_a_session_that_did_not_ask_ends_with_its_connection(node: Node) -> None:
    peer = node.join()
    peer.client_handler.lost()
    assert node.router.sessions() == 0
    assert node.router.session_manager.resumes.status() == {"sessions": 0, "bytes": 0}


def test_a_session_resumes_with_the_same_id_and_a_new_token(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    assert (node.router.sessions(), node.counters["sessions_detached"]) == (1, 1)
    again = back(node, peer)
    (welcome,) = again.opening
    assert (type(welcome), welcome.session) == (Welcome, peer.session)
    details = welcome.details
    assert (details["resumable"], details["resumed"], details[GAP]) == (True, True, NO_GAP)
    assert details["authid"] == peer.opening[0].details["authid"]
    assert details["resume_token"] != token_of(peer)
    assert (node.router.sessions(), node.counters["sessions_resumed"], node.counters["sessions_opened"]) == (1, 1, 1)


@pytest.mark.parametrize(
    "changes",
    [{"token": "node1:" + "0" * 64}, {"token": ""}, {"realm": "realm2"}, {"realm": "nowhere"}],
    ids=["wrong", "empty", "another realm", "no realm"],
)
def test_a_wrong_token_or_realm_is_refused_and_the_session_stays_detached(node: Node, changes: dict[str, Any]) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    token = changes.get("token", token_of(peer))
    refused(node.join(resume_session=peer.session, resume_token=token, realm=changes.get("realm", "realm1")))
    assert node.counters["resumptions_refused"] == 1
    assert back(node, peer).session == peer.session


def test_a_hello_without_a_token_is_refused(node: Node) -> None:
    refused(node.join(resume_session=0))
    refused(Node().join(resume_session=0, features={"caller": ("x_handover",)}))


def test_an_unknown_or_not_resumable_session_is_refused(node: Node) -> None:
    refused(node.join(resume_session=4711, resume_token="node1:0"))
    plain = node.join()
    refused(node.join(resume_session=plain.session, resume_token=""))
    assert plain.client_handler.established


def test_a_token_works_once(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    again = back(node, peer)
    refused(back(node, peer))
    again.subscribed("a")
    again.client_handler.lost()
    refused(back(node, peer))
    assert back(node, again).session == peer.session


def test_a_used_token_works_again_if_welcome_may_not_have_arrived(node: Node) -> None:
    peer = joined(node)
    subscription = peer.subscribed("a")
    publisher = node.join()
    peer.client_handler.lost()
    publisher.publish("a", number(1))
    lost = back(node, peer)
    assert gap_of(lost)["replayed"] == 1
    publisher.publish("a", number(2))
    lost.client_handler.lost()
    publisher.publish("a", number(3))
    again = back(node, peer)
    assert again.session == peer.session
    assert gap_of(again) == {**NO_GAP, "sent": 1 + 2, "replayed": 1}  # SUBSCRIBED, and both events
    assert [(event.subscription, *numbers([event])) for event in again.opening[1:]] == [(subscription, 3)]


def test_the_token_of_a_welcome_that_may_not_have_arrived_works_too(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    lost = back(node, peer)
    lost.client_handler.lost()
    assert back(node, lost).session == peer.session


def test_of_two_that_resume_at_once_exactly_one_wins(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    winner, loser = back(node, peer), back(node, peer)
    assert winner.client_handler.established
    refused(loser)
    winner.subscribed("a")


def test_the_new_connection_wins_over_one_that_seems_alive(node: Node) -> None:
    peer = joined(node)
    subscription = peer.subscribed("a")
    publisher = node.join()
    again = back(node, peer)
    (goodbye,) = peer.take()
    assert (type(goodbye), goodbye.reason) == (Goodbye, "wampha.close.resumed")
    assert peer.client.finished
    peer.client_handler.lost()  # the old connection no longer matters
    assert gap_of(again) == {**NO_GAP, "sent": 1}
    publisher.publish("a", number(1))
    assert again.take()[0].subscription == subscription
    assert node.router.sessions() == 2


def test_only_the_hash_of_a_token_is_kept(node: Node) -> None:
    peer = joined(node)
    session = node.router._sessions[peer.session]
    resumption = node.router.session_manager.resumes._resumptions.by_session[session]
    secret = token_of(peer).partition(":")[2]
    assert len(secret.removeprefix("v")) == 64
    assert secret.encode() not in resumption.key.digest
    assert secret not in repr([getattr(resumption, name, None) for name in resumption.__slots__])


# ---- queueing and replay


def test_queued_events_are_replayed_in_order_before_new_ones(node: Node) -> None:
    peer, publisher = joined(node), node.join()
    subscription = peer.subscribed("a")
    publisher.publish("a", number(0))
    assert numbers(peer.take()) == [0]
    peer.client_handler.lost()
    for value in range(1, 301):
        publisher.publish("a", number(value))
    again = back(node, peer)
    publisher.publish("a", number(301))
    events = [*again.opening[1:], *again.take()]
    assert numbers(events) == list(range(1, 302))
    assert {(type(event), event.subscription) for event in events} == {(Event, subscription)}
    assert gap_of(again) == {**NO_GAP, "sent": 2, "replayed": 300}  # SUBSCRIBED and the event 0
    assert node.router.session_manager.resumes.status() == {"sessions": 0, "bytes": 0}


def test_a_long_replay_takes_several_iterations_and_precedes_live_events() -> None:
    node = Node(resumption=ResumptionRules(GRACE_S, 10 * MIB, 3))
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.client_handler.lost()
    for value in range(1200):
        publisher.publish("a", number(value))
    again = back(node, peer)
    got = again.opening[1:]
    assert len(got) == 500
    publisher.publish("a", number(1200))
    assert again.take() == []
    node.finish_work()
    got += again.take()
    assert numbers(got) == list(range(1201))
    publisher.publish("a", number(1201))
    assert numbers(again.take()) == [1201]
    assert node.clock.pending() == 0


def test_a_replay_waits_for_a_client_that_does_not_read() -> None:
    node = Node(resumption=ResumptionRules(GRACE_S, 10 * MIB, 3))
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.client_handler.lost()
    for value in range(600):
        publisher.publish("a", number(value))
    again = back(node, peer)
    again.client.slow = True
    node.clock.advance(1.0)
    assert again.take() == []
    again.client.slow = False
    node.clock.advance(0.05)
    assert numbers(again.take()) == list(range(500, 600))


def test_events_are_queued_while_the_connection_closes(node: Node) -> None:
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.client.group = None  # its closing handshake has begun
    publisher.publish("a", number(1))
    peer.client_handler.lost()
    publisher.publish("a", number(2))
    again = back(node, peer)
    assert numbers(again.opening[1:]) == [1, 2]
    assert gap_of(again) == {**NO_GAP, "sent": 1, "replayed": 2}


def test_calls_and_invocations_survive_resuming(node: Node) -> None:
    callee, caller = joined(node), joined(node)
    callee.registered("p")
    first = caller.call("p", number(1))
    invocation = callee.one().request
    callee.client_handler.lost()
    second = caller.call("p", number(2))
    caller.client_handler.lost()
    callee = back(node, callee)
    assert gap_of(callee)["invocations"] == [invocation]  # the second was not sent yet, and follows
    replayed = callee.opening[1]
    assert (type(replayed), *numbers([replayed])) == (Invocation, 2)
    callee.result(invocation, number(10))
    callee.result(replayed.request, number(20))
    caller = back(node, caller)
    assert gap_of(caller) == {**NO_GAP, "replayed": 2}
    assert [(type(result), result.request, *numbers([result])) for result in caller.opening[1:]] == [
        (Result, first, 10),
        (Result, second, 20),
    ]


def test_the_gap_lists_pending_calls(node: Node) -> None:
    callee, caller = node.join(), joined(node)
    callee.registered("p")
    request = caller.call("p")
    caller.client_handler.lost()
    caller = back(node, caller)
    assert gap_of(caller)["calls"] == [request]
    callee.result(callee.one().request, number(1))
    assert caller.one().request == request


def test_the_interrupt_of_a_canceled_call_follows_its_invocation(node: Node) -> None:
    callee = joined(node, features=EVERYTHING)
    caller = node.join(features=EVERYTHING)
    callee.registered("p")
    callee.client_handler.lost()
    caller.cancel(caller.call("p"))
    assert type(caller.one()) is Error
    callee = back(node, callee, features=EVERYTHING)
    assert [type(each) for each in callee.opening[1:]] == [Invocation, Interrupt]


def test_requests_decided_while_detached_are_answered() -> None:
    node = Node(resumption=RULES)
    node.ledger.hold = True
    peer = joined(node)
    request = peer.subscribe("a")
    peer.client_handler.lost()
    node.ledger.commit()
    again = back(node, peer)
    assert again.opening[1] == Subscribed(request, again.opening[1].subscription)


# ---- the end


def test_a_session_expires_after_the_grace_period(node: Node) -> None:
    peer, caller = joined(node), node.join()
    peer.registered("p")
    request = caller.call("p")
    peer.client_handler.lost()
    node.clock.advance(GRACE_S - 0.1)
    assert node.router.sessions() == 2
    node.clock.advance(0.1)
    assert (node.router.sessions(), node.counters["resumable_sessions_expired"]) == (1, 1)
    error = caller.one()
    assert (error.request, error.error) == (request, "wamp.error.canceled")
    refused(back(node, peer))
    assert node.clock.pending() == 0
    assert node.router.session_manager.resumes._resumptions._of_realm == {}, (
        "realms from templates must not leak entries"
    )
    node.join().registered("p")


def test_a_resume_that_arrived_during_a_pause_is_in_time(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    node.clock.advance(GRACE_S / 2)
    node.clock.stand_still(3600.0)
    assert isinstance(back(node, peer).opening[0], Welcome)


def test_goodbye_and_abort_and_violations_end_a_session_for_good(node: Node) -> None:
    for last in (autobahn.Goodbye(), autobahn.Abort("a.reason"), Welcome(1, {})):
        peer = joined(node)
        peer.receive(last)
        peer.client_handler.lost()
        assert node.router.sessions() == 0
        refused(back(node, peer))


def test_a_dismissed_session_has_ended(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.dismiss(KILLED)
    peer.client_handler.lost()
    assert node.router.sessions() == 0


def test_a_detached_session_can_be_ended(node: Node) -> None:
    peer = joined(node)
    peer.registered("p")
    session = node.router._sessions[peer.session]
    peer.client_handler.lost()
    node.router.session_manager.resumes.end(session, KILLED)
    node.router.session_manager.resumes.end(session, KILLED)
    assert node.router.sessions() == 0
    assert node.router.session_manager.resumes.status() == {"sessions": 0, "bytes": 0}
    refused(back(node, peer))
    assert node.clock.pending() == 0


def test_a_fenced_node_keeps_no_detached_sessions(node: Node) -> None:
    peer, other = joined(node), joined(node)
    peer.subscribed("a")
    peer.client_handler.lost()
    node.router.fenced("it was declared dead")
    assert node.router.sessions() == 0
    assert type(other.one()) is Reconnect
    refused(back(node, peer))


def test_a_stopping_node_keeps_no_detached_sessions(node: Node) -> None:
    peer, other = joined(node), joined(node)
    peer.client_handler.lost()
    node.drain(spread_s=1.0, answer_s=1.0, done=lambda: None)
    other.client_handler.lost()
    assert type(back(node, peer).opening[0]) is Reconnect
    node.router.close()
    assert node.router.sessions() == 0


def test_a_suspended_node_keeps_sessions_but_resumes_none(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    node.ledger.serve(False)
    assert type(back(node, peer).opening[0]) is Reconnect
    node.ledger.serve(True)
    assert back(node, peer).session == peer.session


# ---- limits


@pytest.mark.limit("detached_sessions_max")
def test_detached_sessions_per_realm_are_limited(node: Node) -> None:
    peers = [joined(node) for _ in range(RULES.sessions_max + 1)]
    for peer in peers:
        peer.client_handler.lost()
    assert node.router.sessions() == RULES.sessions_max
    assert node.counters["sessions_not_kept"] == 1
    refused(back(node, peers[-1]))
    back(node, peers[0])
    joined(node).client_handler.lost()
    assert node.counters["sessions_not_kept"] == 1


@pytest.mark.limit("detached_sessions_max")  # a resumable session ends with its connection
def test_detached_sessions_per_node_are_limited() -> None:
    node = Node(resumption=RULES, limits=Limits(detached_sessions_max=1))
    for _ in range(2):
        joined(node).client_handler.lost()
    assert (node.router.sessions(), node.counters["sessions_not_kept"]) == (1, 1)


def overflowed(policy: SlowPolicy, events: int = 200) -> tuple[Node, Peer]:
    """Return a detached session that was sent more events than its queue holds."""
    node = Node(resumption=RULES, slow_clients=policy)
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.client_handler.lost()
    for value in range(events):
        publisher.publish("a", Payload.of([value, b"x" * 1024]))
    return node, peer


@pytest.mark.limit("detached_bytes_max")
def test_policy_disconnect_ends_a_session_whose_queue_overflows() -> None:
    node, peer = overflowed(SlowPolicy.DISCONNECT)
    assert node.router.session_manager.resumes.status()["bytes"] == 0
    refused(back(node, peer))
    node.clock.advance(0)
    assert (node.router.sessions(), node.counters["resumable_sessions_overflowed"]) == (1, 1)


@pytest.mark.limit("detached_bytes_max")
@pytest.mark.parametrize("policy", [SlowPolicy.DROP_NEWEST, SlowPolicy.DROP_OLDEST])
def test_drop_policies_drop_events_and_count_them_in_the_gap(policy: SlowPolicy) -> None:
    node, peer = overflowed(policy)
    assert 90_000 < node.router.session_manager.resumes.status()["bytes"] <= RULES.buffer_bytes
    again = back(node, peer)
    got = numbers(again.opening[1:])
    dropped = 200 - len(got)
    assert gap_of(again) == {**NO_GAP, "sent": 1, "dropped": dropped, "replayed": len(got)}
    assert node.counters["resumable_events_dropped"] == dropped
    assert got == list(range(200))[: len(got)] if policy is SlowPolicy.DROP_NEWEST else list(range(200))[dropped:]


@pytest.mark.parametrize("policy", SlowPolicy)
def test_too_many_queued_answers_end_the_session(policy: SlowPolicy) -> None:
    node = Node(resumption=RULES, slow_clients=policy)
    callee, caller = node.join(), joined(node)
    callee.registered("p")
    for _ in range(100):
        caller.call("p")
    caller.client_handler.lost()
    for invocation in callee.take():
        callee.result(invocation.request, KIB)
    node.clock.advance(0)
    assert node.counters["resumable_sessions_overflowed"] == 1


def test_calls_for_a_detached_callee_slow_their_caller_and_do_not_end_its_session() -> None:
    limits = Limits(client_queue_bytes_max=2 * RULES.buffer_bytes, detached_bytes_max=2**20)
    node = Node(resumption=RULES, limits=limits)
    callee, caller = joined(node), node.join()
    callee.registered("p")
    callee.client_handler.lost()
    with pytest.raises(RetryLater):
        for _ in range(1000):
            caller.call("p", KIB)
    sent = len(caller.client_handler.session.calls)
    assert sent > 500
    node.run(1)
    again = back(node, callee)
    node.run(1)
    caller.call("p", KIB)
    assert [type(each) for each in (*again.opening[1:], *again.take())] == [Invocation] * (sent + 1)
    assert caller.take() == []


def test_answers_keep_their_order_when_events_are_dropped() -> None:
    node = Node(resumption=RULES, slow_clients=SlowPolicy.DROP_OLDEST)
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.registered("p")
    peer.client_handler.lost()
    publisher.publish("a", Payload.of([0, b"x" * 30_000]))
    publisher.call("p", number(1))
    for value in (2, 3, 4):
        publisher.publish("a", Payload.of([value, b"x" * 30_000]))
    publisher.call("p", number(5))
    assert numbers(back(node, peer).opening[1:]) == [1, 2, 3, 4, 5]


# the sessions with the longest queues end or lose half their events, as slow_clients says
@pytest.mark.limit("detached_bytes_max")
def test_at_the_node_limit_the_largest_queues_end_or_lose_events() -> None:
    rules = ResumptionRules(GRACE_S, 4 * MIB, 10)  # so that a session's own limit does not act first
    for policy in SlowPolicy:
        node = Node(resumption=rules, slow_clients=policy, limits=Limits(detached_bytes_max=MIB))
        large, small, publisher = joined(node), joined(node), node.join()
        large.subscribed("a")
        small.subscribed("b")
        for peer in (large, small):
            peer.client_handler.lost()
        publisher.publish("b", number(1))
        for _ in range(1000):
            publisher.publish("a", KIB)
        assert node.router.session_manager.resumes.status()["bytes"] <= MIB
        assert numbers(back(node, small).opening[1:]) == [1]
        node.clock.advance(0)
        ended = policy is SlowPolicy.DISCONNECT
        assert node.counters["resumable_sessions_overflowed"] == ended
        assert (node.counters["resumable_events_dropped"] > 0) == (not ended)


@pytest.mark.parametrize("policy", SlowPolicy)
def test_a_long_event_counts_once_for_all_detached_sessions(policy: SlowPolicy) -> None:
    rules = ResumptionRules(GRACE_S, 4 * MIB, 10)
    node = Node(resumption=rules, slow_clients=policy, limits=Limits(detached_bytes_max=MIB))
    peers, publisher = [joined(node) for _ in range(5)], node.join()
    for peer in peers:
        peer.subscribed("a")
        peer.client_handler.lost()
    payloads = [Payload.of([letter * 300_000]) for letter in "abcd"]
    for payload in payloads[:3]:
        publisher.publish("a", payload)
    status = node.router.session_manager.resumes.status
    assert 900_000 < status()["bytes"] < 910_000
    assert [event.payload for event in back(node, peers[0]).opening[1:]] == payloads[:3]
    publisher.publish("a", payloads[3])
    assert status()["bytes"] < MIB
    node.run(GRACE_S + 1)
    assert status()["bytes"] == 0


def test_a_resumed_session_ends_if_its_queue_overflows() -> None:
    node = Node(resumption=ResumptionRules(GRACE_S, 10_000, 3))
    peer, publisher = joined(node), node.join()
    peer.subscribed("a")
    peer.client_handler.lost()
    publisher.publish("a", KIB)
    session = node.router._sessions[peer.session]
    again = back(node, peer)
    again.client.group = None
    for _ in range(10):
        publisher.publish("a", KIB)
    node.clock.advance(0)
    assert (type(again.take()[-1]), node.router.sessions()) == (Reconnect, 1)
    assert not session.open


def test_resumes_and_refusals_are_audited_without_tokens(node: Node) -> None:
    peer = joined(node)
    peer.client_handler.lost()
    again = back(node, peer)
    refused(back(node, peer))
    events = [(kind, fields) for kind, fields in node.audit if kind.startswith("resum")]
    assert events == [
        (
            "resumed",
            {
                "realm": "realm1",
                "peer": str(again.client.peer),
                "session": peer.session,
                "authid": peer.opening[0].details["authid"],
                "authrole": "user",
            },
        ),
        ("resumption_refused", {"peer": str(again.client.peer), "reason": "wamp.error.no_such_session"}),
    ]
    for each in (peer, again):
        assert token_of(each).partition(":")[2] not in repr(node.audit)
