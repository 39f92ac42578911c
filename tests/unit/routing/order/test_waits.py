"""The wait for a session's earlier requests is limited in time and memory, and counted (rules 84, 85)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import ALL, EVERYTHING, MEANT, Cluster, Node, Peer, Reconnect
from tests.support.default_rules import rules_with
from tests.support.kept_errors import keeping_no_frames
from tests.unit.routing.steps import kinds
from wampha.errors import RetryLater
from wampha.limits import Limits
from wampha.messages.model import Error, Event, Invocation, Registered, Result, Subscribed
from wampha.messages.payload import Payload
from wampha.routing.clients.drain import BEAT_S
from wampha.routing.order.pipeline import _PIPELINE_BYTES_MAX
from wampha.routing.rules.auth_procedures import AuthProcedure
from wampha.routing.rules.permissions import Authorizer, Permissions
from wampha.routing.sessions.session_registry import KILLED

AUTHORIZE = "com.authorize"


class Stalled:
    """A node whose log stands still, a session with a pending SUBSCRIBE, and an observer of `t` and `p`."""

    def __init__(self, **options: Any) -> None:
        self.node = Node(permissions=(ALL, MEANT), **options)
        self.observer = self.node.join(features=EVERYTHING)
        self.observer.subscribed("t")
        self.observer.registered("p")
        self.node.ledger.hold = True
        self.peer = self.node.join(features=EVERYTHING)
        self.peer.subscribe("pending")

    def continue_log(self) -> None:
        self.node.ledger.hold = False
        self.node.ledger.commit()
        self.node.tick(0)


# ---- time


@pytest.mark.limit("order_wait_s")  # the waiting messages pass
@pytest.mark.parametrize("wait_s", [1.0, 3.0])
def test_messages_pass_when_the_wait_expires(wait_s: float) -> None:
    stalled = Stalled(limits=Limits(order_wait_s=wait_s))
    stalled.peer.subscribe("pending.too")
    stalled.peer.publish("t")
    stalled.node.run(wait_s - 0.1)
    assert kinds(stalled.observer) == []
    stalled.node.run(0.2)
    assert kinds(stalled.observer) == [Event], "the waits for the two requests don't add up"
    assert stalled.node.counters["order_waits_expired"] == 2
    stalled.continue_log()
    assert kinds(stalled.peer) == [Subscribed, Subscribed]


def test_a_shortened_timeout_expires_only_once() -> None:
    stalled = Stalled()
    stalled.peer.call("p", timeout=800)
    stalled.node.run(0.5)
    stalled.continue_log()
    stalled.node.run(2)
    assert stalled.node.counters["calls_timed_out"] == 1


def test_a_slow_request_that_delays_nothing_is_not_counted() -> None:
    stalled = Stalled()
    stalled.node.run(3.0)
    stalled.continue_log()
    assert kinds(stalled.peer) == [Subscribed]
    assert stalled.node.counters["order_waits_expired"] == 0


def test_the_wait_does_not_expire_while_requests_complete() -> None:
    stalled = Stalled()
    for number in range(4):
        stalled.peer.subscribe(f"pending.n{number}")
    stalled.peer.publish("t")
    for _ in range(5):
        assert kinds(stalled.observer) == []
        stalled.node.run(0.8)
        stalled.node.ledger.commit(1)
    stalled.node.tick()
    assert kinds(stalled.observer) == [Event]
    assert stalled.node.counters["order_waits_expired"] == 0


def test_time_without_a_lease_does_not_count() -> None:
    stalled = Stalled()
    stalled.peer.publish("t")
    stalled.node.ledger.serve(False)
    stalled.node.run(3.0)
    stalled.node.ledger.serve(True)
    stalled.node.run(0.5)
    assert kinds(stalled.observer) == []
    stalled.continue_log()
    assert kinds(stalled.observer) == [Event]


def test_a_call_passes_a_stored_event_after_the_wait_but_an_event_does_not() -> None:
    stalled = Stalled()
    peer = stalled.node.join()
    peer.publish("t", Payload.of([1]), retain=True)
    peer.call("p", Payload.of([2]))
    peer.publish("t", Payload.of([3]))
    stalled.node.run(1.2)
    stalled.continue_log()
    assert [each.payload.args() for each in stalled.observer.take()] == [[2], [1], [3]]


# ---- a backend fails over


def failed_over(**options: Any) -> tuple[Cluster, Peer, Peer]:
    """Return a cluster whose node `b` is unreachable and has the procedure `p`, a new backend, and a subscriber."""
    cluster = Cluster("a", "b")
    cluster["b"].join().register("p", **options)
    listener = cluster.subscribed("a", "t")
    cluster["a"].local_node.unlinked.add("b")
    cluster.hold("b")
    return cluster, cluster["a"].join(), listener


def test_messages_pass_a_register_that_waits_for_the_callee_of_an_unreachable_node() -> None:
    cluster, backend, listener = failed_over()
    backend.register("p")
    backend.register("q")
    backend.publish("t")
    cluster.settle()
    assert (kinds(backend), kinds(listener)) == ([Registered], [Event])
    assert cluster["a"].counters["order_waits_skipped"] == 1
    cluster.die("b")
    cluster.report_sessions()
    assert kinds(backend) == [Registered]


@pytest.mark.parametrize("force", [False, True])
def test_messages_pass_a_register_that_only_waits_for_the_lease_of_the_former_callees_node(force: bool) -> None:
    cluster, backend, listener = failed_over(invoke="roundrobin")
    backend.register("p", invoke="roundrobin", force_reregister=force)
    backend.publish("t")
    cluster["a"].tick()
    assert kinds(listener) == []
    cluster["a"].ledger.commit()
    cluster["a"].run(0.1)
    assert (kinds(backend), kinds(listener)) == ([], [Event])


# ---- a call's timeout


def test_a_waiting_call_times_out_and_is_never_delivered() -> None:
    stalled = Stalled()
    request = stalled.peer.call("p", timeout=200)
    stalled.peer.publish("t")
    stalled.node.run(0.25)
    error = stalled.peer.one()
    assert (error.request, error.error) == (request, "wamp.error.timeout")
    stalled.continue_log()
    assert kinds(stalled.observer) == [Event]
    assert stalled.node.counters["calls"] == stalled.node.counters["calls_timed_out"] == 1


def test_the_timeout_includes_the_wait() -> None:
    stalled = Stalled()
    stalled.peer.call("p", timeout=800)
    stalled.node.run(0.5)
    stalled.continue_log()
    stalled.node.run(0.25)
    assert (kinds(stalled.peer), kinds(stalled.observer)) == ([Subscribed], [Invocation])
    stalled.node.run(0.1)
    assert stalled.peer.one().error == "wamp.error.timeout"


def test_a_progressive_call_that_times_out_while_it_waits_ends_once() -> None:
    stalled = Stalled()
    request = stalled.peer.call("p", progress=True, timeout=200)
    stalled.peer.call_on(request, "p", progress=True, timeout=200)
    stalled.peer.call_on(request, "p", timeout=200)
    stalled.node.run(0.5)
    stalled.continue_log()
    assert (kinds(stalled.peer), kinds(stalled.observer)) == ([Error, Subscribed], [])


# ---- memory


@pytest.mark.limit("_PIPELINE_BYTES_MAX")  # the router stops reading from the client
@pytest.mark.parametrize(
    ("payload", "options"),
    [([], {}), (["x" * 1000], {}), ([], {"_custom": "x" * 1000})],
    ids=["empty", "args", "options"],
)
def test_a_client_is_paused_while_too_much_waits_and_loses_nothing(payload: list[str], options: dict[str, str]) -> None:
    stalled, sent = Stalled(), 0
    with pytest.raises(RetryLater) as later:
        while True:
            stalled.peer.publish("t", Payload.of(payload), **options)
            sent += 1
    assert 50 < sent <= _PIPELINE_BYTES_MAX / (1000 if payload or options else 16) + 1
    stalled.node.join().publish("t")
    assert kinds(stalled.observer) == [Event], "other clients continue"
    stalled.continue_log()
    assert kinds(stalled.observer) == [Event] * sent
    assert stalled.node.outbox.reliefs == [later.value.awaited]


def test_calls_that_have_timed_out_count_until_their_turn() -> None:
    stalled = Stalled()
    with pytest.raises(RetryLater):
        for _ in range(10):
            stalled.peer.call("p", Payload.of(["x" * 10_000]), timeout=1)
            stalled.node.tick(0.01)


@pytest.mark.limit("_PIPELINE_BYTES_MAX")
def test_refusals_that_wait_for_their_turn_are_limited_too() -> None:
    stalled = Stalled()
    with pytest.raises(RetryLater):
        for _ in range(_PIPELINE_BYTES_MAX // 16):
            stalled.peer.subscribe("not a uri")


def test_a_refusal_that_waits_for_its_turn_keeps_no_input() -> None:
    stalled = Stalled()
    with keeping_no_frames():
        stalled.peer.subscribe("not a uri")


def test_a_waiting_message_waits_for_a_node_that_has_fallen_behind() -> None:
    cluster = Cluster("a", "b")
    listener, peer = cluster.subscribed("b", "t"), cluster["a"].join()
    peer.subscribe("pending")
    peer.publish("t")
    cluster["a"].outbox.behind[cluster["b"].incarnation] = None
    cluster.report_sessions()
    assert kinds(listener) == []
    cluster["a"].outbox.behind.clear()
    cluster.report_sessions()
    assert kinds(listener) == [Event]


def test_waiting_messages_are_handled_over_several_iterations() -> None:
    stalled = Stalled()
    node, deliver, seen = stalled.node, stalled.node.outbox.deliver, []

    def deliver_slowly(*arguments: Any) -> None:
        node.clock._now += 0.002
        deliver(*arguments)

    node.replace_deliver(deliver_slowly)
    for _ in range(10):
        stalled.peer.publish("t")
    node.ledger.commit()
    node.clock.call_later(0, lambda: seen.append(len(stalled.observer.client.sent)))
    node.run(0.1)
    assert (seen, kinds(stalled.observer)) == ([3], [Event] * 10)


# ---- the router ends the session


def test_waiting_messages_take_effect_at_once_when_the_router_ends_the_session() -> None:
    stalled = Stalled()
    stalled.peer.publish("t")
    stalled.peer.client_handler.dismiss(KILLED)
    assert kinds(stalled.observer) == [Event]
    assert stalled.node.counters["order_waits_expired"] == 1


def test_a_node_that_is_declared_dead_drops_the_waiting_messages() -> None:
    stalled = Stalled()
    stalled.peer.publish("t")
    stalled.peer.goodbye()
    stalled.node.router.fenced("it was declared dead")
    stalled.node.run(2.0)
    assert (kinds(stalled.observer), kinds(stalled.peer)) == ([Reconnect], [Reconnect])
    assert not stalled.node.router._order.pipelines._all


def test_a_drain_ends_a_session_behind_the_messages_that_it_has_accepted() -> None:
    cluster, done = Cluster("a", "b", reports_sessions=True), []
    observer, peer, a = cluster.subscribed("b", "t"), cluster["a"].join(), cluster["a"]
    peer.subscribe("pending")
    peer.publish("t", retain=True)
    peer.publish("t")
    a.drain(spread_s=0, answer_s=BEAT_S, done=lambda: done.append(True))
    a.run(3 * BEAT_S)
    with pytest.raises(RetryLater):
        peer.publish("t")
    assert not done
    cluster.report_sessions()
    assert (kinds(observer), kinds(peer), done) == ([Event, Event], [Subscribed, Reconnect], [True])
    assert a.counters["order_waits_expired"] == 0


# ---- authorizers


def authorized_node() -> tuple[Node, Peer]:
    """Return a node whose role `asked` has an authorizer, and that authorizer's session."""
    reserved = AuthProcedure(AUTHORIZE, None, (), frozenset(), None, has_components=False)
    roles = {"user": Permissions((ALL,)), "asked": Authorizer(AUTHORIZE)}
    node = Node(realms=[rules_with("guarded", roles, auth_procedures=(reserved,))])
    authorizer = node.join(realm="guarded")
    authorizer.registration = authorizer.registered(AUTHORIZE, invoke="roundrobin")
    return node, authorizer


def allow(node: Node, authorizer: Peer) -> str:
    """Allow the oldest pending request, and return its action."""
    invocation = next(each for each in authorizer.client.sent if isinstance(each, Invocation))
    authorizer.client.sent.remove(invocation)
    authorizer.result(invocation.request, Payload.of([True]))
    node.tick(0)
    return invocation.payload.args()[2]


def test_an_authorizer_is_asked_about_waiting_messages_in_order() -> None:
    node, authorizer = authorized_node()
    peer = node.join(realm="guarded", role="asked")
    node.ledger.hold = True
    peer.subscribe("t")
    allow(node, authorizer)
    peer.publish("t", exclude_me=False)
    peer.register("p")
    peer.call("wamp.session.count")
    node.ledger.hold = False
    node.ledger.commit()
    node.tick(0)
    assert [allow(node, authorizer) for _ in range(3)] == ["publish", "register", "call"]
    assert kinds(peer) == [Subscribed, Event, Registered, Result]
    assert node.router.message_counts()["received"]["REGISTER"] == 2


def test_an_authorizer_that_decides_on_its_own_messages_does_not_wait_for_itself() -> None:
    node, first = authorized_node()
    own = node.join(realm="guarded", role="asked")
    own.register(AUTHORIZE, invoke="roundrobin")
    allow(node, first)
    assert kinds(own) == [Registered]
    first.subscribed("t")
    first.unregister(first.registration)
    first.take()
    own.publish("t")
    own.publish("t")
    for _ in range(2):
        node.tick(0)
        allow(node, own)
    assert kinds(first) == [Event, Event]
