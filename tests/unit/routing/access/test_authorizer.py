"""Dynamic authorizers: approval, denial, invalid responses, timeouts, and message order."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.core import (
    ALL,
    EVERYTHING,
    Cluster,
    FakeClock,
    Node,
    Peer,
    RecordedAudit,
    RecorderClient,
    RecorderOutbox,
)
from wampha.auth.steps import CallProcedure, Grant, ProcedureResult
from wampha.base.metrics import Counters
from wampha.errors import AuthorizationFailed, AwaitingAuthorization, NotAuthorized
from wampha.messages.model import Error, Invocation, Registered, Result, Subscribed
from wampha.messages.payload import Payload
from wampha.routing.access.auth_calls import AuthCall
from wampha.routing.access.authorizer import _VERDICTS_MAX, Authorization
from wampha.routing.rules.permissions import PLAIN, Authorizer, Permission

AUTHORIZE = "com.example.authorize"


class Bench:
    """One session's authorization. The test plays the authorizer."""

    def __init__(self, cache_s: float = 60.0) -> None:
        self.clock, self.counters, self.outbox = FakeClock(), Counters(), RecorderOutbox()
        self.audit = RecordedAudit()
        self.asked: list[AuthCall] = []
        self.authorization = Authorization(
            authorizer=Authorizer(AUTHORIZE, cache_s),
            realm="realm1",
            session=7,
            grant=Grant("joe", "user", "ticket", "static", {"a": 1}),
            client=RecorderClient(),
            auth_calls=SimpleNamespace(ask=self.asked.append),  # type: ignore[arg-type]
            outbox=self.outbox,
            timeout_s=5.0,
            clock=self.clock,
            counters=self.counters,
            audit=self.audit,
        )

    def awaits(self, action: str = "call", uri: str = "a.b", **options: Any) -> Any:
        """Return the decision that the message waits for."""
        with pytest.raises(AwaitingAuthorization) as caught:
            self.authorization.require(action, uri, options)
        return caught.value.awaited

    def answer(self, value: Any = None, error: str | None = None, final: bool = True, text: str | None = None) -> None:
        self.asked.pop(0).answer(ProcedureResult(value, error, final=final, text=text))


def test_the_authorizer_is_called_as_crossbar_calls_it() -> None:
    bench = Bench()
    bench.awaits("publish", "com.topic", acknowledge=True, exclude=[7], x_key_expires=True)
    (question,) = bench.asked
    subject = {
        "realm": "realm1",
        "session": 7,
        "authid": "joe",
        "authrole": "user",
        "authmethod": "ticket",
        "authprovider": "static",
        "authextra": {"a": 1},
        "transport": {"peer": "tcp4:192.0.2.1:50000"},
    }
    options = {"acknowledge": True, "exclude": [7]}
    assert question.ask == CallProcedure("realm1", AUTHORIZE, (subject, "com.topic", "publish", options))


def test_the_authorizer_gets_the_match_policy_of_a_pattern() -> None:
    bench = Bench()
    with pytest.raises(AwaitingAuthorization):
        bench.authorization.require_pattern("subscribe", "prefix", "com.", {"get_retained": True})
    assert bench.asked[0].ask.args[1:] == ("com.", "subscribe", {"match": "prefix", "get_retained": True})


@pytest.mark.parametrize("answer", [True, {"allow": True}, {"allow": True, "cache": False, "more": 1}])
def test_an_uncached_approval_covers_only_the_waiting_message(answer: Any) -> None:
    bench = Bench()
    awaited = bench.awaits()
    bench.answer(answer)
    assert bench.outbox.reliefs == [awaited]
    assert bench.authorization.require("call", "a.b") is PLAIN
    bench.awaits()


def test_a_cached_approval_lasts_until_it_expires_or_is_purged() -> None:
    bench = Bench(cache_s=10.0)
    bench.awaits()
    bench.answer({"allow": True, "cache": True})
    for _ in range(3):
        assert bench.authorization.require("call", "a.b") is PLAIN
    bench.clock.advance(10.1)
    bench.awaits()
    bench.answer({"allow": True, "cache": True})
    bench.authorization.purge()
    bench.awaits()


def test_the_authorizer_decides_disclosure() -> None:
    bench = Bench()
    bench.awaits()
    bench.answer({"allow": True, "disclose": True})
    assert bench.authorization.require("call", "a.b").disclose


@pytest.mark.parametrize("answer", [False, {"allow": False}, {"allow": False, "cache": True}])
def test_false_denies(answer: Any) -> None:
    bench = Bench()
    bench.awaits()
    bench.answer(answer)
    with pytest.raises(NotAuthorized) as caught:
        bench.authorization.require("call", "a.b")
    assert caught.value.uri == "wamp.error.not_authorized"
    assert bench.counters["authorizations_failed"] == 0


def test_an_error_may_deny() -> None:
    bench = Bench()
    bench.awaits()
    bench.answer(error="wamp.error.not_authorized")
    with pytest.raises(NotAuthorized) as caught:
        bench.authorization.require("call", "a.b")
    assert caught.value.uri == "wamp.error.not_authorized"
    assert bench.audit == []


@pytest.mark.parametrize("value", [None, 1, "yes", "true", [], {}, {"allow": "yes"}, {"allow": 1}, {"allow": None}])
def test_an_invalid_response_gives_authorization_failed(value: Any) -> None:
    bench = Bench()
    bench.awaits()
    bench.answer(value)
    with pytest.raises(AuthorizationFailed):
        bench.authorization.require("call", "a.b")
    assert bench.counters["authorizations_failed"] == 1
    ((kind, fields),) = bench.audit
    assert kind == "authorizer_failed"
    assert (fields["procedure"], fields["authid"], fields["action"], fields["uri"]) == (AUTHORIZE, "joe", "call", "a.b")
    assert "invalid response" in fields["why"] or "expected true, false or" in fields["why"]


@pytest.mark.parametrize(
    ("text", "told"), [(None, ""), ("authorize() takes 3 arguments", ": authorize() takes 3 arguments")]
)
def test_an_unexpected_error_gives_authorization_failed_and_is_audited(text: str | None, told: str) -> None:
    bench = Bench()
    bench.awaits()
    bench.answer(error="com.example.broken", text=text)
    with pytest.raises(AuthorizationFailed):
        bench.authorization.require("call", "a.b")
    ((_, fields),) = bench.audit
    assert fields["why"] == f"the authorizer answered com.example.broken{told}"


def test_after_a_timeout_the_next_messages_do_not_wait_for_the_authorizer() -> None:
    bench = Bench()
    for patient in (True, False):
        bench.awaits()
        assert bench.asked[0].may_wait == patient
        bench.answer(error="wamp.error.no_such_procedure", final=False)
        with pytest.raises(AuthorizationFailed, match="try again"):
            bench.authorization.require("call", "a.b")
    bench.awaits()
    bench.answer(True)
    bench.awaits("call", "c.d")
    assert bench.asked[0].may_wait, "it is there again"


def test_an_unused_decision_expires() -> None:
    bench = Bench()
    bench.awaits()
    bench.answer(True)
    bench.clock.advance(5.1)
    bench.awaits()


def test_two_waiting_messages_share_one_call() -> None:
    bench = Bench()
    assert bench.awaits() is bench.awaits()
    assert len(bench.asked) == bench.counters["authorizations_asked"] == 1


@pytest.mark.limit("_VERDICTS_MAX")
def test_the_decision_cache_is_limited() -> None:
    bench = Bench()
    for number in range(_VERDICTS_MAX + 1):
        bench.awaits("call", f"a.b{number}")
        bench.answer({"allow": True, "cache": True})
    assert bench.authorization.require("call", f"a.b{_VERDICTS_MAX}") is PLAIN
    bench.awaits("call", "a.b0")


# ---- in a realm


@pytest.fixture
def node() -> Node:
    return Node(roles={"asked": Authorizer(AUTHORIZE)})


@pytest.fixture
def authorizer(node: Node) -> Peer:
    peer = node.join()
    peer.registered(AUTHORIZE)
    return peer


def held(peer: Peer, act: Callable[[], object]) -> None:
    act()
    assert peer.take() == []


@pytest.mark.parametrize(
    ("act", "kind"),
    [
        (lambda peer: peer.subscribe("com.topic"), Subscribed),
        (lambda peer: peer.register("com.mine"), Registered),
        (lambda peer: peer.call("wamp.registration.list"), Result),
    ],
)
def test_a_message_is_handled_after_the_decision(
    node: Node, authorizer: Peer, act: Callable[[Peer], object], kind: type
) -> None:
    peer = node.join(role="asked")
    held(peer, lambda: act(peer))
    authorizer.result(authorizer.one().request, Payload.of([True]))
    node.tick(0)
    assert isinstance(peer.one(), kind)


def test_a_message_waits_for_an_authorizer_that_comes_back(node: Node) -> None:
    peer = node.join(role="asked")
    held(peer, lambda: peer.call("a.b"))
    authorizer = node.join()
    authorizer.register(AUTHORIZE)
    node.tick()
    _, question = authorizer.take()
    authorizer.result(question.request, Payload.of([True]))
    node.tick(0)
    assert peer.one().error == "wamp.error.no_such_procedure"


@pytest.mark.limit("authenticator_timeout_s")
def test_without_an_authorizer_everything_is_refused(node: Node) -> None:
    peer = node.join(role="asked")
    held(peer, lambda: peer.call("a.b"))
    node.clock.advance(5.1)
    assert peer.one().error == "wamp.error.authorization_failed"
    peer.call("a.b")  # it does not wait
    assert peer.one().error == "wamp.error.authorization_failed"
    assert node.counters["authorizations_failed"] == 2
    mute = node.join()
    mute.registered(AUTHORIZE)
    held(peer, lambda: peer.call("a.b"))
    node.clock.advance(5.1)
    assert peer.one().error == "wamp.error.authorization_failed"


def test_a_meta_procedure_that_changes_something_is_asked_about_again_and_answered_later(
    node: Node, authorizer: Peer
) -> None:
    peer = node.join(role="asked")
    peer_call = lambda: peer.call("wamp.registration.remove_callee", Payload.of([1, 2]))  # noqa: E731
    held(peer, peer_call)
    authorizer.result(authorizer.one().request, Payload.of([{"allow": True}]))
    node.tick(0)
    assert peer.take() == []
    authorizer.result(authorizer.one().request, Payload.of([{"allow": False}]))
    error = peer.one()
    assert isinstance(error, Error)
    assert error.error == "wamp.error.not_authorized"


def test_a_meta_procedure_refuses_progressive_calls_before_it_asks_again(node: Node, authorizer: Peer) -> None:
    peer = node.join(role="asked", features=EVERYTHING)
    request = peer.call("wamp.session.kill_all", progress=True)
    peer.call_on(request, "wamp.session.kill_all", progress=True)
    authorizer.result(authorizer.one().request, Payload.of([True]))
    node.tick(0)
    assert peer.one().error == "wamp.error.feature_not_supported"
    assert authorizer.take() == []


PURGES = Permission("wampha.authorizer.purge", "exact", frozenset(("call",)))


def test_a_purge_clears_decisions_on_every_node() -> None:
    roles = {"asked": Authorizer(AUTHORIZE, 60.0)}
    cluster = Cluster("a", "b", roles=roles, permissions=[ALL, PURGES])
    admin = cluster["a"].join()
    admin.register(AUTHORIZE)
    cluster.settle()
    admin.take()
    asked = {name: cluster[name].join(role="asked") for name in "ab"}

    def questions(*peers: Peer) -> int:
        """Publish once more from each session, and count the authorizer calls."""
        for peer in peers:
            peer.publish("com.topic")
        cluster.settle()
        invocations = [message for message in admin.take() if isinstance(message, Invocation)]
        for invocation in invocations:
            admin.result(invocation.request, Payload.of([{"allow": True, "cache": True}]))
        cluster.settle()
        return len(invocations)

    def purge(*args: Any) -> Any:
        admin.ask("wampha.authorizer.purge", *args)
        cluster.settle()
        return admin.one().payload.args()

    assert questions(*asked.values()) == 2
    assert questions(*asked.values()) == 0
    assert purge() == [2]
    assert questions(*asked.values()) == 2
    assert purge("nobody") == [0]
    assert purge(asked["b"].authid) == [1]
    assert questions(asked["a"]) == 0
    assert questions(asked["b"]) == 1


def test_a_purge_needs_an_explicit_permission() -> None:
    """A general permission to call does not cover procedures that affect other sessions."""
    peer = Node().join()
    peer.ask("wampha.authorizer.purge")
    assert peer.one().error == "wamp.error.not_authorized"


def test_reprs_show_the_state_and_no_arguments() -> None:
    bench = Bench()
    bench.awaits("publish", "com.secret")
    assert repr(bench.authorization).endswith("cached=0 pending=1>")
    assert repr(bench.asked[0]) == f"<AuthCall {AUTHORIZE} running>"
