"""Calling an authenticator on this node or another one, and handling its response."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node, Peer
from tests.unit.routing.authenticators import AUTHENTICATOR, Guest, asked
from wampha.messages.model import Abort, Welcome
from wampha.messages.payload import Payload
from wampha.state.commands import Incarnation


@pytest.fixture
def authenticator(node: Node) -> Peer:
    peer = node.join()
    peer.registered(AUTHENTICATOR)
    return peer


def test_the_authenticator_is_called_as_crossbar_calls_it(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    invocation = asked(authenticator)
    realm, authid, details = invocation.payload.args()
    assert (realm, authid, details["authmethod"], details["ticket"]) == ("realm1", "joe", "ticket", "secret")
    assert invocation.details["caller_authrole"] == "trusted"  # lets the authenticator recognize the router
    assert {"caller", "caller_authid"} < invocation.details.keys()
    authenticator.result(invocation.request, Payload.of(["user"]))
    welcome = guest.one()
    assert isinstance(welcome, Welcome)
    assert (welcome.details["authid"], welcome.details["authprovider"]) == ("joe", "dynamic")
    assert welcome.session == details["session"]


def test_an_authenticators_error_reaches_the_client(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    authenticator.error(asked(authenticator).request, "com.example.no", Payload.of(["Not today.", 7]))
    assert guest.refused("com.example.no") == "Not today."
    assert node.counters["authentications_failed"] == 1


def test_an_authenticators_crash_is_hidden_from_the_client(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    authenticator.error(asked(authenticator).request, "wamp.error.runtime_error", Payload.of(["no table users"]))
    assert "table" not in guest.refused()
    assert "no table users" in node.audit[-1][1]["cause"]


def test_an_authenticator_may_say_that_there_is_no_such_realm(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    authenticator.error(asked(authenticator).request, "wamp.error.no_such_realm", Payload.of(["No such tenant."]))
    assert guest.refused("wamp.error.no_such_realm") == "No such tenant."


# the connection closes without ABORT, so the client retries; for an authorizer, ERROR authorization_failed
@pytest.mark.limit("authenticator_timeout_s")
def test_a_client_may_retry_if_the_authenticator_never_answers(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    node.clock.advance(4.9)
    assert not guest.sent_away()
    node.clock.advance(0.2)
    assert guest.sent_away()
    authenticator.result(asked(authenticator).request, Payload.of(["user"]))
    assert guest.client.take() == []
    assert (node.router.sessions(), node.counters["hello_refused"]) == (1, 1)


def test_a_client_that_leaves_during_the_call_leaves_no_state(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    guest.client_handler.lost()
    authenticator.result(asked(authenticator).request, Payload.of(["user"]))
    assert guest.client.take() == []
    assert node.router.sessions() == 1
    assert not node.router._clients.internal_sessions.has_pending_calls("realm1")


def test_concurrent_calls_each_get_their_own_response(node: Node, authenticator: Peer) -> None:
    guests = [Guest(node, ticket=str(number)) for number in range(10)]
    invocations = authenticator.take()
    for invocation in reversed(invocations):
        ticket = int(invocation.payload.args()[2]["ticket"])
        if ticket % 2:
            authenticator.result(invocation.request, Payload.of(["user"]))
        else:
            authenticator.error(invocation.request, "com.example.no")
    assert [type(guest.one()) for guest in guests] == [Abort, Welcome] * 5


def test_an_authenticator_on_another_node_is_called() -> None:
    cluster = Cluster("a", "b")
    authenticator = cluster["b"].join()
    authenticator.register(AUTHENTICATOR)
    cluster.settle()
    authenticator.take()
    guest = Guest(cluster["a"])
    cluster.settle()
    authenticator.result(asked(authenticator).request, Payload.of(["user"]))
    cluster.settle()
    assert isinstance(guest.one(), Welcome)


def test_rule_4_a_fenced_node_ignores_earlier_approvals(node: Node, authenticator: Peer) -> None:
    guest = Guest(node)
    invocation = asked(authenticator)
    node.ledger.incarnation = Incarnation(node.incarnation.name, 99)
    node.router.fenced("the node was declared dead")
    assert guest.sent_away()
    authenticator.result(invocation.request, Payload.of(["user"]))
    node.clock.advance(10)
    assert node.router.sessions() == node.clock.pending() == 0
    assert guest.client.take() == []
