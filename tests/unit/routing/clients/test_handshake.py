"""HELLO, WELCOME, ABORT, GOODBYE: basic profile, "Sessions"."""

from __future__ import annotations

from typing import Any

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import Node, Peer, Reconnect, RecorderClient, hello
from tests.unit.routing.logins import connect
from wampha.errors import ProtocolViolation, RetryLater, SessionUnavailable, Unavailable
from wampha.messages.model import (
    NO_OPTIONS,
    Abort,
    Call,
    Error,
    Goodbye,
    Publish,
    Subscribe,
    Subscribed,
    Welcome,
    Yield,
)
from wampha.messages.payload import NOTHING
from wampha.routing.sessions.end_reasons import STOPPING, SUSPENDED, Ending, EndReason
from wampha.state.commands import Incarnation, Outcome

BROKER_FEATURES = (
    "event_history",
    "event_retention",
    "pattern_based_subscription",
    "payload_passthru_mode",
    "payload_transparency",
    "publication_trustlevels",
    "publisher_exclusion",
    "publisher_identification",
    "session_meta_api",
    "subscriber_blackwhite_listing",
    "subscription_meta_api",
    "subscription_revocation",
    "x_job_delay",
)
DEALER_FEATURES = (
    "call_canceling",
    "call_reroute",
    "call_timeout",
    "call_trustlevels",
    "caller_identification",
    "pattern_based_registration",
    "payload_passthru_mode",
    "payload_transparency",
    "progressive_call_invocations",
    "progressive_call_results",
    "registration_meta_api",
    "registration_revocation",
    "session_meta_api",
    "shared_registration",
    "testament_meta_api",
)


def refused(client: RecorderClient) -> str:
    """Return the reason of the only ABORT that the client received before the close."""
    (abort,) = client.take()
    assert isinstance(abort, Abort)
    assert abort.details["message"]
    assert client.finished
    return abort.reason


def test_welcome_has_the_identity_and_only_supported_features(node: Node) -> None:
    client, client_handler = connect(node)
    assert not client_handler.established
    client_handler.receive(hello())
    (welcome,) = client.take()
    assert isinstance(welcome, Welcome)
    assert 1 <= welcome.session <= 2**53
    authid = welcome.details["authid"]
    assert welcome.details == {
        "realm": "realm1",
        "authid": authid,
        "authrole": "user",
        "authmethod": "anonymous",
        "authprovider": "static",
        "authextra": {},
        "agent": "wampha-test",
        "roles": {
            "broker": {"features": dict.fromkeys(BROKER_FEATURES, True)},
            "dealer": {"features": dict.fromkeys(DEALER_FEATURES, True)},
        },
    }
    assert client_handler.established
    assert not client.finished
    assert node.counters["sessions_opened"] == node.router.sessions() == 1


def test_an_anonymous_client_does_not_choose_its_name(node: Node) -> None:
    client, client_handler = connect(node)
    client_handler.receive(hello(authid="root"))
    (welcome,) = client.take()
    assert welcome.details["authid"] != "root"


def test_an_unknown_realm_is_refused(node: Node) -> None:
    client, client_handler = connect(node)
    client_handler.receive(hello("nowhere"))
    assert refused(client) == "wamp.error.no_such_realm"
    assert node.counters["hello_refused"] == 1


def test_a_client_that_offers_no_accepted_method_is_refused(node: Node) -> None:
    client, client_handler = connect(node)
    client_handler.receive(hello(authmethods=["ticket"]))
    assert refused(client) == "wamp.error.no_matching_auth_method"


def test_a_listener_without_an_anonymous_role_refuses_anonymous_clients(node: Node) -> None:
    client, client_handler = connect(node, None)
    client_handler.receive(hello())
    assert refused(client) == "wamp.error.no_matching_auth_method"


def test_a_role_that_the_realm_does_not_have_is_refused(node: Node) -> None:
    client, client_handler = connect(node, "ghost")
    client_handler.receive(hello())
    assert refused(client) == "wamp.error.no_such_role"


def test_a_temporary_refusal_sends_no_abort_because_clients_treat_it_as_final(node: Node) -> None:
    client, client_handler = connect(node)
    client_handler.refused(SessionUnavailable(Unavailable.uri, "Not yet."))
    assert client.take() == [Reconnect("Not yet.", False)]
    assert node.counters["hello_refused"] == 1


def test_rule_1_no_session_is_opened_by_a_node_that_does_not_serve(node: Node) -> None:
    node.ledger.is_serving = False
    client, client_handler = connect(node)
    client_handler.receive(hello())
    assert client.take() == [] and node.router.sessions() == 0
    node.ledger.serve(True)
    assert isinstance(client.take()[0], Welcome)


def test_a_second_hello_is_a_violation(node: Node) -> None:
    peer = node.join()
    peer.receive(hello())
    assert refused(peer.client) == "wamp.error.protocol_violation"
    assert node.counters["protocol_violations"] == 1
    assert node.router.sessions() == 0


@pytest.mark.parametrize(
    "message",
    [
        Publish(1, NO_OPTIONS, "a", NOTHING),
        Subscribe(1, NO_OPTIONS, "a"),
        Call(1, NO_OPTIONS, "a", NOTHING),
        Error(48, 1, NO_OPTIONS, "a.b"),
        autobahn.Goodbye("wamp.close.normal"),
        autobahn.Authenticate("x"),
    ],
)
def test_anything_before_hello_is_a_violation(node: Node, message: Any) -> None:
    client, client_handler = connect(node)
    client_handler.receive(message)
    assert refused(client) == "wamp.error.protocol_violation"


@pytest.mark.parametrize("message", [Yield(29, NO_OPTIONS, NOTHING), Error(68, 29, NO_OPTIONS, "a.b")])
def test_a_late_answer_from_the_previous_session_is_allowed_before_welcome(node: Node, message: Any) -> None:
    client, client_handler = connect(node)
    client_handler.receive(message)
    client_handler.receive(hello())
    assert isinstance(client.take()[0], Welcome)
    assert node.counters["late_yields"] == 1


@pytest.mark.parametrize("message", [autobahn.Authenticate("x"), Subscribed(1, 1), object()])
def test_a_message_that_only_routers_send_is_a_violation(node: Node, message: Any) -> None:
    peer = node.join()
    peer.receive(message)
    assert refused(peer.client) == "wamp.error.protocol_violation"


def test_a_parse_error_causes_abort_and_close(node: Node) -> None:
    peer = node.join()
    peer.client_handler.violated(ProtocolViolation("args must be a list"))
    (abort,) = peer.take()
    assert (abort.reason, abort.details) == ("wamp.error.protocol_violation", {"message": "args must be a list"})
    assert peer.client.finished


@pytest.mark.parametrize(
    ("reason", "answer"),
    [
        ("wamp.close.close_realm", "wamp.close.goodbye_and_out"),
        ("com.myapp.tired", "wamp.close.goodbye_and_out"),
        ("wamp.close.normal", "wamp.close.normal"),  # programs written for Crossbar expect this reason in `onLeave`
    ],
)
def test_goodbye_is_answered_and_ends_the_session(node: Node, reason: str, answer: str) -> None:
    peer = node.join()
    peer.receive(autobahn.Goodbye(reason))
    assert peer.take() == [Goodbye(NO_OPTIONS, answer)]
    assert not peer.client.finished, "the client closes first"
    assert not peer.client_handler.established
    assert node.router.sessions() == 0
    assert node.counters["sessions_closed"] == 1


def test_abort_ends_the_session_without_an_answer(node: Node) -> None:
    peer = node.join()
    peer.receive(autobahn.Abort("wamp.error.whatever"))
    assert peer.take() == []
    assert peer.client.finished
    assert node.router.sessions() == 0


def test_messages_after_the_end_are_ignored(node: Node) -> None:
    peer = node.join()
    peer.receive(autobahn.Goodbye("wamp.close.normal"))
    peer.take()
    peer.publish("com.topic", acknowledge=True)
    peer.receive(autobahn.Goodbye("wamp.close.goodbye_and_out"))
    peer.client_handler.violated(ProtocolViolation("late"))
    assert peer.take() == [] and not peer.client.finished
    peer.client_handler.lost()
    peer.receive(hello())
    assert peer.take() == []
    assert node.counters["sessions_closed"] == 1
    assert node.clock.pending() == 0


@pytest.mark.limit("goodbye_timeout_s")
def test_a_connection_that_stays_open_after_goodbye_times_out(node: Node) -> None:
    peer = node.join()
    peer.goodbye()
    node.clock.advance(node.limits.goodbye_timeout_s - 0.1)
    assert not peer.client.finished
    node.clock.advance(0.2)
    assert peer.client.finished
    peer.receive(hello())
    assert [type(each) for each in peer.take()] == [Goodbye]
    assert node.clock.pending() == 0


def test_hello_after_goodbye_opens_an_independent_session(node: Node) -> None:
    peer, publisher = node.join(), node.join()
    first = node.router._sessions[peer.session]
    peer.subscribed("com.topic")
    node.ledger.hold = True
    peer.register("com.procedure")
    peer.goodbye()
    with pytest.raises(RetryLater) as later:
        peer.receive(hello())
    node.run(node.limits.order_wait_s + 0.1)  # GOODBYE gives up on the REGISTER
    assert later.value.awaited in node.outbox.reliefs
    node.ledger.hold = False
    peer.receive(hello())
    _, welcome = peer.take()
    assert isinstance(welcome, Welcome) and welcome.session != peer.session
    assert node.router.sessions() == 2
    node.ledger.commit()
    publisher.publish("com.topic")
    first.client.send(Subscribed(1, 1))  # from code that still holds the old session
    assert peer.take() == []
    node.clock.advance(node.limits.goodbye_timeout_s + node.limits.hello_timeout_s)
    assert peer.client_handler.established
    subscription = peer.subscribed("com.topic")
    publisher.publish("com.topic")
    assert peer.one().subscription == subscription


def test_hello_after_goodbye_has_its_own_timeout_and_may_be_refused(node: Node) -> None:
    peer = node.join()
    peer.goodbye()
    peer.take()
    peer.receive(hello("nowhere"))
    assert refused(peer.client) == "wamp.error.no_such_realm"
    assert node.clock.pending() == 0


def test_a_killed_client_may_also_send_a_new_hello(node: Node) -> None:
    peer = node.join()
    peer.client_handler.dismiss(Ending(EndReason.EXPELLED, "com.example.enough", "Enough."))
    assert peer.take() == [Goodbye({"message": "Enough."}, "com.example.enough")]
    assert node.router.sessions() == 0 and not peer.client.finished
    peer.receive(autobahn.Goodbye("wamp.close.goodbye_and_out"))
    assert peer.take() == []
    peer.receive(hello())
    assert isinstance(peer.one(), Welcome)


def test_a_connection_without_a_session_is_closed_when_the_node_stops(node: Node) -> None:
    peer = node.join()
    peer.goodbye()
    peer.take()
    node.drain(spread_s=0.0, answer_s=0.0, done=lambda: None)
    assert peer.take() == [] and peer.client.finished
    assert node.clock.pending() == 0


def test_a_lost_connection_ends_the_session_silently(node: Node) -> None:
    peer = node.join()
    peer.client_handler.lost()
    peer.client_handler.lost()
    assert peer.take() == []
    assert node.counters["sessions_closed"] == 1
    assert node.clock.pending() == 0


@pytest.mark.limit("hello_timeout_s")  # ABORT timeout
def test_a_client_that_sends_no_hello_times_out(node: Node) -> None:
    client, client_handler = connect(node)
    node.run(node.limits.hello_timeout_s - 0.1)
    assert client.sent == []
    node.run(0.2)
    assert refused(client) == "wamp.error.timeout"
    assert node.counters["hello_timeouts"] == 1
    client_handler.lost()


def test_a_hello_that_arrived_during_a_pause_is_in_time(node: Node) -> None:
    client, client_handler = connect(node)
    node.run(node.limits.hello_timeout_s - 0.1)
    node.clock.stand_still(node.limits.hello_timeout_s)
    node.tick()
    client_handler.receive(hello())
    assert isinstance(client.take()[0], Welcome)


def test_a_process_with_constant_pauses_still_times_out_silent_clients(node: Node) -> None:
    client, _ = connect(node)
    for _ in range(round(node.limits.hello_timeout_s) + 1):
        assert client.sent == []
        node.clock.stand_still(3.0)
        node.tick()
    assert refused(client) == "wamp.error.timeout"


def test_the_hello_timeout_restarts_while_the_node_does_not_read(node: Node) -> None:
    client, client_handler = connect(node)
    node.ledger.is_serving = False
    node.run(node.limits.hello_timeout_s + 0.1)
    node.ledger.is_serving = True
    client_handler.receive(hello())
    assert isinstance(client.take()[0], Welcome)
    assert node.clock.pending() == 0


def test_a_long_suspension_disconnects_clients_without_a_session(node: Node) -> None:
    client, client_handler = connect(node)
    kept = node.join()
    node.ledger.serve(False)
    assert client.take() == [], "the lease may be back in a moment"
    node.router.refuse_new_clients()
    assert client.take() == [Reconnect(SUSPENDED.message or "", False)]
    client_handler.receive(hello())
    assert client.sent == [] and kept.take() == []
    node.ledger.serve(True)
    kept.subscribed("com.topic")


def test_closing_the_router_disconnects_all_clients_without_goodbye(node: Node) -> None:
    ours, theirs = node.join(), node.join()
    waiting, _ = connect(node)
    ours.subscribed("com.topic")
    proposed = len(node.ledger.proposed)
    node.router.close()
    for peer in (ours, theirs):
        assert peer.take() == [Reconnect(STOPPING.message or "", True)]
    assert waiting.take() == [Reconnect(STOPPING.message or "", False)]
    assert len(node.ledger.proposed) == proposed, "the rows go with the incarnation, in one entry"


def test_rule_4_a_fenced_node_ends_every_session_and_forgets_what_it_had() -> None:
    node = Node()
    subscriber, callee, caller = node.join(), node.join(), node.join()
    subscriber.subscribed("com.topic")
    callee.registered("com.procedure")
    caller.call("com.procedure")
    callee.take()
    node.ledger.hold = True
    waiting = node.join()
    waiting.subscribe("com.other")
    node.ledger.incarnation = Incarnation(node.incarnation.name, 99)
    node.router.fenced("this node was cut off")
    for peer in (subscriber, callee, caller, waiting):
        assert peer.take()[-1] == Reconnect("This node was cut off; connect to another node.", True)
    assert node.router.sessions() == 0
    assert node.counters["calls"] == node.counters["calls_ended"] == 1
    _, outcome = node.ledger.forget()
    outcome(Outcome.UNKNOWN)  # from a proposal of the dead incarnation
    proposed = len(node.ledger.proposed)
    node.tick(60)
    assert len(node.ledger.proposed) == proposed


def test_sessions_of_two_realms_are_isolated(node: Node) -> None:
    ours, theirs = node.join(), Peer(node, realm="realm2")
    ours.subscribed("com.topic")
    theirs.subscribed("com.topic")
    theirs.publish("com.topic", exclude_me=False)
    assert len(theirs.take()) == 1
    assert ours.take() == []
    ours.registered("com.procedure")
    assert theirs.call("com.procedure")
    assert theirs.one().error == "wamp.error.no_such_procedure"
