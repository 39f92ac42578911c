"""HELLO, CHALLENGE, AUTHENTICATE, then WELCOME or ABORT (advanced profile, "Authentication")."""

from __future__ import annotations

from typing import Any

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import Node, Reconnect, RecorderClient, hello
from tests.support.scram import verifier
from tests.support.threads import ManualThreads
from tests.unit.routing.logins import LISTENER_AUTH
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.scram import Scram, Verifier
from wampha.messages.model import Abort, Challenge, Welcome
from wampha.routing.sessions.end_reasons import STOPPING


def test_a_client_has_time_to_hash_its_password() -> None:
    scram = Scram(Principals({"joe": verifier("pencil")}, b"k" * 32, Verifier), "scram")
    node, client = Node(), RecorderClient()
    client_handler = node.router.connected(client, ListenerAuth({"scram": scram}))
    client_handler.receive(hello(authmethods=["scram"], authid="joe", authextra={"nonce": "abc"}))
    node.clock.advance(node.limits.hello_timeout_s * 5)
    assert isinstance(client.sent[-1], Challenge)
    node.clock.advance(node.limits.hello_timeout_s)
    assert client.sent[-1].reason == "wamp.error.timeout"


class Guest:
    """A client that has connected."""

    def __init__(self, node: Node, authid: str = "joe") -> None:
        self.client = RecorderClient()
        self.client_handler = node.router.connected(self.client, LISTENER_AUTH)
        self.receive = self.client_handler.receive
        self.receive(hello(authmethods=["ticket"], authid=authid))

    def say(self, ticket: str) -> None:
        self.receive(autobahn.Authenticate(ticket))

    def one(self) -> Any:
        (message,) = self.client.take()
        return message

    def sent_back(self) -> bool:
        """Return True if the connection was closed without ABORT, so that the client reconnects."""
        return isinstance(self.one(), Reconnect) and self.client.finished

    def refused(self) -> str:
        abort = self.one()
        assert isinstance(abort, Abort)
        assert self.client.finished
        return abort.reason


def test_a_correct_answer_to_the_challenge_gets_welcome(node: Node) -> None:
    guest = Guest(node)
    assert guest.one() == Challenge("ticket", {})
    assert not guest.client_handler.established
    assert node.router.sessions() == 0
    guest.say("secret!!!")
    welcome = guest.one()
    assert isinstance(welcome, Welcome)
    assert (welcome.details["authid"], welcome.details["authmethod"]) == ("joe", "ticket")
    assert node.router.sessions() == 1


def test_a_wrong_answer_ends_in_abort(node: Node) -> None:
    guest = Guest(node)
    guest.one()
    guest.say("wrong")
    assert guest.refused() == "wamp.error.authentication_failed"
    assert node.counters["hello_refused"] == 1
    assert node.router.sessions() == 0


def test_an_unexpected_authenticate_is_a_violation(node: Node) -> None:
    later = node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    guest = Guest(node, "eva")
    guest.one()
    guest.say("geheim")
    guest.say("geheim")
    assert guest.refused() == "wamp.error.protocol_violation"
    later.work()
    assert node.router.sessions() == 0


@pytest.mark.parametrize("message", [hello(), autobahn.Goodbye("wamp.close.normal")])
def test_nothing_but_the_answer_may_follow_a_challenge(node: Node, message: Any) -> None:
    guest = Guest(node)
    guest.one()
    guest.receive(message)
    assert guest.refused() == "wamp.error.protocol_violation"


def test_a_client_may_give_up(node: Node) -> None:
    guest = Guest(node)
    guest.one()
    guest.receive(autobahn.Abort("wamp.error.cannot_authenticate"))
    assert guest.client.take() == []
    assert guest.client.finished


def test_a_slow_login_times_out(node: Node) -> None:
    guest = Guest(node)
    guest.one()
    node.run(10.1)
    assert guest.refused() == "wamp.error.timeout"
    guest.say("secret!!!")
    assert guest.client.take() == []
    assert node.counters["hello_timeouts"] == 1


@pytest.mark.parametrize("ends", ["lost", "dismissed"])
def test_a_client_that_leaves_during_the_check_gets_no_session(node: Node, ends: str) -> None:
    later = node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    guest = Guest(node, "eva")
    guest.one()
    guest.say("geheim")
    if ends == "lost":
        guest.client_handler.lost()
    else:
        guest.client_handler.dismiss(STOPPING)
        assert guest.sent_back()
    later.work()
    assert guest.client.take() == []
    assert node.router.sessions() == 0
    assert node.clock.pending() == 0


@pytest.mark.parametrize("step", ["HELLO", "HELLO to resume", "AUTHENTICATE", "hash"])
def test_no_login_runs_for_a_client_that_has_already_closed(node: Node, step: str) -> None:
    later = node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    client = RecorderClient()
    client_handler = node.router.connected(client, LISTENER_AUTH)
    client.left = step.startswith("HELLO")
    resumed = {"resume_session": 1, "resume_token": "t"} if step == "HELLO to resume" else {}
    client_handler.receive(hello(authmethods=["ticket"], authid="eva", **resumed))
    assert len(client.take()) == (0 if client.left else 1)
    client.left = client.left or step == "AUTHENTICATE"
    client_handler.receive(autobahn.Authenticate("geheim"))
    assert len(later.jobs) == (step == "hash")
    client.left = True
    later.work()
    client_handler.lost()
    assert (client.sent, node.router.sessions(), node.clock.pending()) == ([], 0, 0)
    assert (node.counters["logins_abandoned"], node.counters["protocol_violations"]) == (1, 0)


def test_no_hash_is_computed_for_a_client_that_left_while_queued(node: Node) -> None:
    later = node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    guest = Guest(node, "eva")
    guest.say("geheim")
    guest.client_handler.lost()
    ((work, _),) = later.jobs
    assert work().value is None


def test_a_full_work_queue_refuses_logins_temporarily(node: Node) -> None:
    node.router.session_manager.authentication.threads = ManualThreads(room=False)  # type: ignore[misc]
    guest = Guest(node, "eva")
    guest.one()
    guest.say("geheim")
    assert guest.sent_back()


def test_a_timeout_caused_by_other_logins_is_temporary(node: Node) -> None:
    node.router.session_manager.authentication.threads = ManualThreads()  # type: ignore[misc]
    guest = Guest(node, "eva")
    guest.one()
    guest.say("geheim")
    node.run(10.1)
    assert guest.sent_back()
    assert node.counters["hello_timeouts"] == 1


@pytest.mark.parametrize("noticed", [True, False])
def test_rule_1_a_login_on_a_suspended_node_finishes_when_it_serves_again(node: Node, noticed: bool) -> None:
    guest, gone = Guest(node), Guest(node)
    for each in (guest, gone):
        each.one()
    node.ledger.is_serving = False
    for each in (guest, gone):
        each.say("secret!!!")
    gone.client_handler.lost()
    node.tick()
    assert guest.client.take() == [] and node.router.sessions() == 0
    if noticed:
        node.ledger.serve(True)
    else:  # the lease returned before the ledger's next check
        node.ledger.is_serving = True
        node.tick()
    assert isinstance(guest.one(), Welcome)
    assert node.router.sessions() == 1


def test_a_login_is_disconnected_if_the_node_stays_suspended(node: Node) -> None:
    guest = Guest(node)
    guest.one()
    node.ledger.serve(False)
    guest.say("secret!!!")
    node.router.refuse_new_clients()
    assert guest.sent_back()
    node.ledger.serve(True)
    assert guest.client.sent == []


def test_an_unknown_role_is_refused_after_authentication(node: Node) -> None:
    guest = Guest(node, "ghost")
    guest.one()
    guest.say("boo")
    assert guest.refused() == "wamp.error.no_such_role"
