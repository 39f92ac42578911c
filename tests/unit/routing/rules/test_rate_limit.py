"""A session's message rate limit loses and reorders nothing, and slows no other session."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from tests.support.core import Node, Peer
from wampha.errors import RetryLater, TooFast
from wampha.limits import Limits, RoleLimits
from wampha.messages.model import Goodbye, Interrupt, Publish, Published, Result
from wampha.messages.payload import NOTHING, Payload
from wampha.routing.rules.permissions import Authorizer
from wampha.routing.sessions.session_registry import KILLED


def node(per_s: float = 10, burst: int = 3, **options: Any) -> Node:
    return Node(limits=Limits(session_messages_per_s=per_s, session_messages_burst=burst), **options)


def sent(peer: Peer) -> int:
    """Return how many publications the session can send now."""
    for count in range(100_000):
        try:
            peer.publish("a.topic", acknowledge=True)
        except TooFast:
            return count
    raise AssertionError("there is no limit")


@pytest.mark.limit("session_messages_per_s", "session_messages_burst")
def test_a_session_sends_its_burst_at_once_and_then_so_many_per_second() -> None:
    router = node()
    peer = router.join()
    assert sent(peer) == 3
    assert sent(peer) == 0
    router.clock.advance(0.1)
    assert sent(peer) == 1
    router.clock.advance(0.25)
    assert sent(peer) == 2  # the half token carries over
    router.clock.advance(0.05)
    assert sent(peer) == 1
    router.clock.advance(1000)
    assert sent(peer) == 3
    assert router.counters["sessions_throttled"] == 5


def test_a_throttled_session_resumes_exactly_on_time() -> None:
    router = node()
    peer, other = router.join(), router.join()
    sent(peer)
    with pytest.raises(RetryLater) as later:
        peer.publish("a.topic")
    assert router.clock.pending() == 1
    router.clock.advance(0.09)
    assert router.outbox.reliefs == []
    router.clock.advance(0.02)
    assert router.outbox.reliefs == [later.value.awaited]
    peer.publish("a.topic")
    assert sent(other) == 3


def test_a_fast_session_waits_once_per_batch() -> None:
    router = node(per_s=1000, burst=500)
    peer = router.join()
    sent(peer)
    rounds = 0
    total = 0
    while total < 1000:
        router.clock.advance(0.05)
        total += sent(peer)
        rounds += 1
    assert rounds == 20
    assert len(router.outbox.reliefs) == 20


def test_a_message_that_waits_for_something_else_counts_once() -> None:
    router = node(roles={"asked": Authorizer("a.authorizer", 60.0)})
    router.join(role="user").registered("a.authorizer")
    peer = router.join(role="asked")
    peer.publish("a.topic", Payload.of(["x" * 100_000]))  # it fills the session's pipeline
    for _ in range(10):
        with pytest.raises(RetryLater) as later:
            peer.receive(Publish(1, {}, "a.topic", NOTHING))
        assert not isinstance(later.value, TooFast)


def test_refused_requests_count_and_the_end_of_a_session_does_not() -> None:
    router = node()
    peer = router.join()
    for _ in range(3):
        peer.subscribe("not a uri")
    assert sent(peer) == 0
    peer.take()
    peer.goodbye()
    assert isinstance(peer.one(), Goodbye)


def test_nothing_is_left_of_a_session_that_ends_while_it_waits() -> None:
    router = node()
    peer = router.join()
    sent(peer)
    peer.client_leaves()
    assert router.clock.pending() == 0


def test_a_session_killed_while_throttled_is_read_again_including_its_goodbye() -> None:
    router = node(per_s=0.01)
    peer = router.join()
    sent(peer)
    peer.client_handler.dismiss(KILLED)
    assert len(router.outbox.reliefs) == 1
    peer.publish("a.topic")  # the retried message is ignored
    assert isinstance(peer.take()[-1], Goodbye)


@pytest.mark.parametrize(
    ("quirks", "signs"),
    [
        ({"overlooks_pings": True, "caller_moves": True}, [Interrupt]),
        ({"caller_forgets": True, "caller_moves": True}, [Result]),
        ({"overlooks_pings": True}, []),
    ],
    ids=["the layer for Autobahn|Python", "the layer for AutobahnJS", "plain Autobahn|Python"],
)
def test_a_throttled_layer_gets_a_sign_of_life_each_second(quirks: dict[str, bool], signs: list[type]) -> None:
    router = node()
    peer = router.join()
    session = peer.client_handler.session
    session.features = replace(session.features, **quirks)
    for _ in range(14):
        sent(peer)
        router.clock.advance(0.25)
    assert [type(each) for each in peer.take() if not isinstance(each, Published)] == signs * 3


def test_without_a_limit_a_session_has_no_allowance() -> None:
    router = Node()
    peer = router.join()
    session = peer.client_handler.session
    assert session is not None and session.rate_limiter is None


def test_a_role_may_have_limits_of_its_own() -> None:
    router = node(
        role_limits={"user": RoleLimits(session_messages_per_s=0), "slow": RoleLimits(session_messages_burst=1)}
    )
    peer = router.join()
    session = peer.client_handler.session
    assert session is not None and session.rate_limiter is None
    assert session.bounds.subscriptions == Limits().session_subscriptions_max


def reconfigure(router: Node, role_limits: Mapping[str, RoleLimits]) -> None:
    """Apply these limits to the realm."""
    realm = router.router._realms["realm1"]
    realm.adapt(replace(realm.rules, role_limits=role_limits))


def test_only_a_client_library_that_is_not_moving_learns_of_new_limits() -> None:
    router = node()
    library, moving = (router.join(features={"caller": ("x_close_notice",)}) for _ in range(2))
    other = router.join()
    moving.client_handler.session.resumable = True
    for _ in range(2):
        reconfigure(router, {library.client_handler.session.authrole: RoleLimits(session_messages_per_s=100)})
    assert [each.details for each in library.take()] == [{"x_new_limits": True}]
    assert moving.take() == other.take() == []


def test_new_limits_apply_at_once_and_resume_throttled_sessions() -> None:
    router = node()
    peer = router.join()
    sent(peer)
    with pytest.raises(RetryLater) as later:
        peer.publish("a.topic")
    reconfigure(router, {"user": RoleLimits(session_messages_per_s=1000, session_messages_burst=7)})
    assert router.outbox.reliefs == [later.value.awaited]
    assert sent(peer) == 7
    reconfigure(router, {"user": RoleLimits(session_messages_per_s=0)})
    session = peer.client_handler.session
    assert session is not None and session.rate_limiter is None
    reconfigure(router, {"user": RoleLimits(session_messages_per_s=0, session_calls_max=3)})
    assert session.bounds.calls == 3
    assert router.clock.pending() == 0


def test_heartbeats_have_their_own_allowance_and_cannot_evade_the_limit() -> None:
    router = node(per_s=0.1)
    peer = router.join()
    for _ in range(100):
        peer.ask("wampha.history.position")
        router.clock.advance(0.5)
    assert sent(peer) == 3
    for _ in range(20):  # the application's allowance is used up
        peer.ask("wampha.history.position")
    with pytest.raises(TooFast):
        peer.ask("wampha.history.position")


@pytest.mark.parametrize(("per_s", "announced"), [(10, [10, 3]), (0, None)])
def test_a_client_library_learns_its_rate(per_s: float, announced: list[float] | None) -> None:
    world = node(per_s)
    session = world.join().client_handler.session
    assert world.router.session_manager.package_details(session, session.client).get("x_rate") == announced
