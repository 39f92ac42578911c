"""A session that loses a right also loses the events and calls that are queued for it."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import ALL, EVERYTHING, Cluster, Node, Peer
from tests.unit.routing.policies import AUTHORIZE, REVOCABLE, allowed, realm1
from tests.unit.routing.resuming import RULES, gap_of, moved, token_of
from tests.unit.routing.steps import registered, run, subscribed
from wampha.messages.model import Event, Invocation
from wampha.messages.payload import Payload
from wampha.routing.access import policy_reload
from wampha.routing.rules.permissions import Authorizer, Permissions
from wampha.routing.rules.realm_rules import RealmRules

OPEN_ONLY = [allowed("com.open")]
NO_PROCEDURE = "wamp.error.no_such_procedure"


def rules(user: Any = (ALL,), **more: Any) -> list[RealmRules]:
    return [realm1(user, resumption=RULES, call_queue_max=5, **more)]


def node_and_user(**options: Any) -> tuple[Node, Peer, Peer]:
    """Return a node, a resumable session of role `user`, and a session that may do everything."""
    node = Node()
    node.router.reconfigure(rules())
    return node, node.join(resumable=True, **options), node.join(role="other", features=EVERYTHING)


def resumed(node: Node, user: Peer) -> Peer:
    return node.join(resume_session=user.session, resume_token=token_of(user))


def payloads(messages: list[Any]) -> list[Any]:
    return [each.payload.args()[0] for each in messages if isinstance(each, Event | Invocation)]


def publish(publisher: Peer, *topics: str) -> None:
    for topic in topics:
        publisher.publish(topic, Payload.of([topic]))


def test_a_resumed_session_gets_only_the_events_that_it_may_still_receive() -> None:
    node, user, other = node_and_user(features=REVOCABLE)
    user.subscribed("com.secret")
    user.subscribed("com.open")
    user.client_leaves()
    publish(other, "com.secret", "com.open", "com.secret")
    node.router.reconfigure(rules(OPEN_ONLY))
    back = resumed(node, user)
    assert payloads(back.opening) == ["com.open"]
    assert (gap_of(back)["replayed"], gap_of(back)["dropped"]) == (2, 0)  # the event and the revocation
    assert node.router.session_manager.resumes.status()["bytes"] == 0


def test_a_filtered_pattern_stays_and_loses_the_events_of_forbidden_topics() -> None:
    node, user, other = node_and_user()
    user.subscribed("com.", match="prefix")
    user.client_leaves()
    publish(other, "com.secret", "com.open")
    filtered = Permissions([ALL, allowed("com.secret", "call")], filtered=True)
    node.router.reconfigure(rules(None, roles={"user": filtered}, filtered=True))
    publish(other, "com.later")
    assert payloads(resumed(node, user).opening) == ["com.open", "com.later"]


def test_a_session_that_moves_to_a_stricter_node_loses_its_queued_events_and_calls() -> None:
    cluster = Cluster("a", "b", "c")
    for name, node in cluster.nodes.items():
        node.router.reconfigure(rules(OPEN_ONLY if name == "b" else (ALL,)))
    user, other = cluster["a"].join(resumable=True), cluster["c"].join(role="other")
    subscribed(cluster, user, "com.secret")
    subscribed(cluster, user, "com.open")
    registered(cluster, user, "com.secret")
    user.client_leaves()
    publish(other, "com.secret", "com.open")
    other.call("com.secret", Payload.of(["call"]))
    run(cluster)
    back = moved(cluster, "b", user)
    assert payloads(back.opening) == ["com.open"]
    assert gap_of(back)["replayed"] == 1
    assert other.one().error == NO_PROCEDURE


def test_queued_calls_go_to_another_callee_in_order() -> None:
    node, user, other = node_and_user()
    user.registered("com.secret", invoke="first")
    spare = node.join(role="other")
    spare.registered("com.secret", invoke="first")
    user.client_leaves()
    for number in range(2):
        other.call("com.secret", Payload.of([number]))
    node.router.reconfigure(rules(OPEN_ONLY))
    assert payloads(spare.take()) == [0, 1]
    back = resumed(node, user)
    assert (payloads(back.opening), gap_of(back)["invocations"]) == ([], [])


def test_callers_get_an_error_for_calls_in_the_outbox_and_in_the_concurrency_queue() -> None:
    node, user, other = node_and_user()
    user.registered("com.secret", concurrency=1)
    user.registered("com.open")
    user.client_leaves()
    calls = {other.call("com.secret", Payload.of(["secret"])) for _ in range(2)}
    other.call("com.open", Payload.of(["open"]))
    node.router.reconfigure(rules(OPEN_ONLY))
    node.tick()
    assert {each.request: each.error for each in other.take()} == dict.fromkeys(calls, NO_PROCEDURE)
    assert payloads(resumed(node, user).opening) == ["open"]


@pytest.mark.parametrize("permissions", [OPEN_ONLY, None], ids=["fewer permissions", "role removed"])
def test_a_recalled_call_skips_a_callee_that_loses_the_same_right(
    permissions: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(policy_reload, "_STEP_ENTITLEMENTS", 1)
    node, user, other = node_and_user()
    node.use_up_slices()
    user.registered("com.secret", invoke="first")
    user.client_leaves()
    other.call("com.secret", Payload.of(["secret"]))
    second = node.join()
    second.registered("com.secret", invoke="first")
    node.router.reconfigure(rules(permissions))
    node.run(0.2)
    assert payloads(second.take()) == []
    assert other.one().error == NO_PROCEDURE


def test_a_progressive_call_is_canceled_and_a_delivered_call_may_finish() -> None:
    node, user, other = node_and_user(features=EVERYTHING)
    user.registered("com.secret")
    plain, progressive = other.call("com.secret"), other.call("com.secret", progress=True)
    invocation, _ = user.take()
    node.router.reconfigure(rules(OPEN_ONLY))
    error = other.one()
    assert (error.request, error.error) == (progressive, "wamp.error.canceled")
    other.call_on(progressive, "com.secret", Payload.of(["secret"]))
    assert payloads(user.take()) == []
    user.result(invocation.request)
    assert other.one().request == plain


def test_a_callee_that_has_unregistered_keeps_its_queued_calls_when_it_loses_nothing() -> None:
    node, user, other = node_and_user()
    registration = user.registered("com.open")
    user.client_leaves()
    other.call("com.open", Payload.of(["open"]))
    node.router._realms["realm1"].registrations.remove(registration, user.session, "wamp.close.normal")
    node.router.reconfigure(rules(OPEN_ONLY))
    assert payloads(resumed(node, user).opening) == ["open"]


@pytest.mark.parametrize(("revoke", "expected"), [(True, ["com.open"]), (False, ["com.secret", "com.open"])])
def test_a_purge_with_revoke_recalls_what_the_authorizer_now_denies(revoke: bool, expected: list[str]) -> None:
    node, user, other = node_and_user()
    other.registered(AUTHORIZE)
    user.subscribed("com.secret")
    user.subscribed("com.open")

    def answer(*allow: str) -> None:
        for invocation in other.take():
            other.result(invocation.request, Payload.of([invocation.payload.args()[1] in allow]))
        node.clock.advance(0)

    node.router.reconfigure(
        rules(None, roles={"user": Authorizer(AUTHORIZE), "admin": Permissions([allowed("wampha.")])})
    )
    answer("com.secret", "com.open")
    user.client_leaves()
    publish(other, "com.secret", "com.open")
    node.join(role="admin").ask("wampha.authorizer.purge", revoke=revoke)
    node.tick()
    answer("com.open")
    assert payloads(resumed(node, user).opening) == expected


def test_messages_recalled_from_the_connection_do_not_count_as_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    node, user, other = node_and_user()
    user.subscribed("com.secret")
    publish(other, "com.secret", "com.secret")
    monkeypatch.setattr(user.client, "recall", lambda unwanted: 2)
    node.router.reconfigure(rules(OPEN_ONLY))
    user.client_leaves()
    assert gap_of(resumed(node, user))["sent"] == 1  # SUBSCRIBED


def test_long_queues_are_checked_in_separate_iterations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_reload, "_MESSAGES_PER_SESSION", 0.001)
    node, first, other = node_and_user()
    node.use_up_slices()
    for user in (first, node.join(resumable=True)):
        user.subscribed("com.secret")
        user.client_leaves()
    publish(other, "com.secret", "com.secret")
    waiting = node.router.session_manager.resumes.status
    before = waiting()["bytes"]
    node.router.reconfigure(rules(OPEN_ONLY))
    assert waiting()["bytes"] == before / 2
    node.finish_work()
    assert waiting()["bytes"] == 0
