"""Presence as clients see it: lists, changes, permissions, reloads and limits (docs/build/presence.md)."""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import ValidationError

from tests.support.presence import FEED, FOUR, REALM, ROLE, Tab, World, settings_of
from wampha.extensions.presence import feed
from wampha.limits import Limits
from wampha.messages.headers import Header
from wampha.messages.model import Error, Event, Invocation, Result, Subscribed, SubscriptionRevoked, Welcome
from wampha.messages.payload import Payload
from wampha.routing.runtime.work import SLICE_S

NOT_AUTHORIZED = "wamp.error.not_authorized"
NOT_CONFIGURED = "wamp.error.feature_not_supported"
RESUMABLE = {**REALM, "resumable_sessions": {"grace_s": 30}}
WITHOUT = {"name": "app", "roles": [ROLE]}


def with_role(*permissions: dict[str, Any], realm: dict[str, Any] = REALM) -> dict[str, Any]:
    return {**realm, "roles": [ROLE, {"name": "other", "permissions": permissions}]}


def last(tab: Tab, kind: type) -> Any:
    return [each for each in tab.take() if isinstance(each, kind)][-1]


def asked(world: World, tab: Tab, *args: Any) -> Any:
    tab.ask("wampha.presence.list", *args)
    world.run(0.1)
    answer = tab.take()[-1]
    return answer.payload.args()[0] if isinstance(answer, Result) else answer.error


def crowd(world: World, node: str, count: int) -> set[str]:
    """Add users with long names, of which an event holds about 130."""
    names = {f"{number:0250}" for number in range(count)}
    for name in names:
        Tab(world[node], name).subscribe("room.1")
    return names


# ---- lists and changes


def test_the_list_is_the_first_event_and_changes_follow_in_batches() -> None:
    world = World("a", "b")
    world.subscriber("a", "ann")
    world.run(0.3)
    watcher = world.watcher("b")
    world.run(0.3)
    for name in ("bob", "cy", "di"):
        world.subscriber("a", name)
    world.run(0.5)
    _, subscribed, first, second = watcher.take()
    assert (type(subscribed), first.subscription) == (Subscribed, subscribed.subscription)
    assert first.payload.args() == [{"reset": True, "joined": ["ann"], "left": [], "more": False}]
    (change,) = second.payload.args()
    assert (change["reset"], sorted(change["joined"]), change["left"]) == (False, ["bob", "cy", "di"], [])
    assert first.details == {"_publication": first.publication}  # so no policy for slow clients drops it


def test_tabs_count_as_one_user_who_leaves_ten_seconds_after_the_last() -> None:
    world = World("a", "b")
    first, second, third = (world.subscriber(node, "ann") for node in "aab")
    watchers = [world.watcher(node) for node in "ab"]
    first.client_leaves()
    third.goodbye()
    world.run(12)
    second.unsubscribe(last(second, Subscribed).subscription)
    world.run(9.9)
    assert [(each.users(), each.roster.events) for each in watchers] == [({"ann"}, 1)] * 2
    world.run(0.6)
    assert [each.users() for each in watchers] == [set(), set()]
    assert [each._presence.table.topics for each in world.extensions.values()] == [0, 0]


def test_on_leave_stays_immediate() -> None:
    world = World("a", reports_sessions=True)
    ann, backend = world.subscriber("a", "ann"), Tab(world["a"], "backend")
    backend.subscribe("wamp.session.on_leave")
    world.cluster.report_sessions()
    ann.goodbye()
    world.cluster.report_sessions()
    assert last(backend, Event).payload.args()[0] == ann.session
    assert asked(world, backend, "room.1")["users"] == ["ann"]


def test_the_most_specific_entry_decides_the_delay_and_the_roles() -> None:
    entries = [{"uri": "room.*"}, {"uri": "room.1", "leave_s": 0, "roles": ["user"]}]
    world = World("a", "b", realm=with_role({"uri": "*", "allow": FOUR}, realm={**REALM, "presence": entries}))
    ann, watcher = world.subscriber("a", "ann"), world.watcher("b")
    world.subscriber("a", "backend", role="other")
    world.run(0.5)
    assert watcher.users() == {"ann"}
    ann.goodbye()
    world.run(0.7)
    assert watcher.users() == set()


@pytest.mark.limit("_AUTHID_BYTES_MAX")
def test_only_exact_subscribers_with_a_verified_name_count() -> None:
    world = World("a")
    watcher = world.watcher("a")
    Tab(world["a"], "prefix").subscribe("room.1", match="prefix")
    Tab(world["a"], "wildcard").subscribe("room.", match="wildcard")
    world.subscriber("a", "neighbour", "room.10")
    world.subscriber("a", "ann", verified=False)
    world.subscriber("a", "x" * 1025)
    world.subscriber("a", "Zo\u00eb S.")
    world.run(0.5)
    assert watcher.users() == {"Zo\u00eb S."}


def test_a_repeated_subscribe_gets_the_list_again_and_counts_once() -> None:
    world = World("a")
    ann, watcher = world.subscriber("a", "ann"), world.watcher("a")
    world.run(0.3)
    ann.subscribe("room.1")
    watcher.subscribe(FEED + "room.1")
    ann.goodbye()
    world.run(10.5)
    assert (watcher.users(), watcher.roster.lists, watcher.roster.left) == (set(), 2, ["ann"])


def test_a_call_returns_the_list() -> None:
    world = World("a", "b", realm=with_role({"uri": "room.1", "allow": {"presence": True}}))
    world.subscriber("a", "ann")
    world.run(0.3)
    caller = Tab(world["b"], "bob", "other")
    assert asked(world, caller, "room.1") == {"count": 1, "users": ["ann"], "more": False}
    assert asked(world, caller, "room.2") == NOT_AUTHORIZED
    assert asked(world, caller, 1) == "wamp.error.invalid_argument"
    assert asked(world, caller, "room..") == "wamp.error.invalid_uri"
    assert asked(world, Tab(world["b"], "bob"), "lobby") == NOT_CONFIGURED


def test_the_realms_of_a_template_have_separate_lists() -> None:
    world = World("a", "b", realm=WITHOUT)
    for node in "ab":
        world.reload(node, WITHOUT, realm_templates=[{**REALM, "name": "tenant.*"}])
    world.subscriber("a", "ann", realm="tenant.x")
    world.run(1)
    watchers = [world.watcher("b", realm=realm) for realm in ("tenant.x", "tenant.y")]
    world.run(0.3)
    assert [each.users() for each in watchers] == [{"ann"}, set()]
    assert last(world.watcher("b"), Error).error == NOT_CONFIGURED


# ---- permissions


@pytest.mark.parametrize("uri", ["*", "wampha.*", "wampha.presence.*", FEED + "room.1", "room.1"])
def test_the_other_actions_never_grant_presence(uri: str) -> None:
    world = World("a", realm=with_role({"uri": uri, "allow": FOUR}))
    world.watcher("a")
    other = world.watcher("a", role="other")
    refusal = last(other, Error)
    assert (refusal.error, refusal.payload.args()) == (
        NOT_AUTHORIZED,
        ["Role 'other' may not see the presence of 'room.1'."],
    )
    assert asked(world, other, "room.1") == NOT_AUTHORIZED


def test_patterns_get_no_presence_events_and_clients_cannot_publish_any() -> None:
    world = World("a", "b")
    watcher, other = world.watcher("a"), Tab(world["a"], "bob")
    for match, pattern in (("prefix", ""), ("prefix", FEED + "room.1"), ("wildcard", FEED + "room.")):
        other.subscribe(pattern, match=match)
    world.subscriber("b", "ann")
    world.cluster.report_sessions(0.3)
    forged = {"reset": False, "joined": ["eve"], "left": [], "more": False}
    other.publish(FEED + "room.1", Payload.of([forged]), acknowledge=True)
    other.ask("wamp.session.add_testament", FEED + "room.1", [forged], {})
    world.run(0.3)
    messages = other.take()
    assert [each.error for each in messages if isinstance(each, Error)] == ["wamp.error.invalid_uri"] * 2
    assert not [each for each in messages if isinstance(each, Event) and each.details["topic"].startswith(FEED)]
    assert watcher.users() == {"ann"}


@pytest.mark.parametrize("realm", [REALM, WITHOUT])
def test_watching_a_topic_without_presence_is_refused(realm: dict[str, Any]) -> None:
    world = World("a", realm=realm)
    refusal = last(world.watcher("a", "lobby"), Error)
    assert (refusal.error, refusal.payload.args()) == (
        NOT_CONFIGURED,
        ["The topic 'lobby' has no presence. Add it to the realm's setting `presence`."],
    )
    assert not world["a"].router.subscriptions("app")


def authorizing(realm: dict[str, Any]) -> tuple[World, Tab]:
    world = World("a", "b", realm={**realm, "roles": [ROLE, {"name": "other", "authorizer": "app.authorize"}]})
    authorizer = Tab(world["a"], "backend")
    authorizer.register("app.authorize")
    world.run(0.1)
    return world, authorizer


def decide(world: World, authorizer: Tab, *, allow: bool) -> list[Any]:
    """Answer the pending question, and return its URI and action."""
    world.run(0.3)
    invocation = last(authorizer, Invocation)
    authorizer.result(invocation.request, Payload.of([allow]))
    world.run(0.3)
    return list(invocation.payload.args()[1:3])


@pytest.mark.parametrize("allow", [True, False])
def test_an_authorizer_decides_about_the_topic_and_the_action_presence(allow: bool) -> None:
    world, authorizer = authorizing(REALM)
    caller = Tab(world["b"], "bob", "other")
    caller.ask("wampha.presence.list", "room.1")
    assert decide(world, authorizer, allow=allow) == ["room.1", "presence"]
    assert type(caller.take()[-1]) is (Result if allow else Error)
    caller.subscribe(FEED + "room.1")
    assert decide(world, authorizer, allow=allow) == ["room.1", "presence"]
    assert caller.users() == (set() if allow else None)


# ---- reloads


def test_a_reload_that_removes_the_permission_stops_the_changes() -> None:
    world = World("a", realm=with_role({"uri": "*", "allow": {**FOUR, "presence": True}}))
    watcher = world.watcher("a", role="other")
    world.reload("a", with_role({"uri": "room.*", "allow": {"presence": True}}))
    world.subscriber("a", "ann")
    world.run(0.3)
    assert watcher.users() == {"ann"}
    world.reload("a", with_role({"uri": "*", "allow": FOUR}))
    world.subscriber("a", "bob")
    world.run(0.3)
    assert (watcher.users(), type(watcher.take()[-1])) == ({"ann"}, SubscriptionRevoked)


@pytest.mark.parametrize("allow", [True, False])
def test_a_reload_removes_queued_events_only_with_the_permission(allow: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World("a", realm=with_role({"uri": "*", "allow": {"presence": True}}))
    watcher, removed = world.watcher("a", role="other"), []
    queued = Header(0, last(watcher, Subscribed).subscription, None)
    monkeypatch.setattr(watcher.client, "recall", lambda unwanted: removed.append(unwanted(queued)) or 0)
    world.reload("a", with_role({"uri": "room.*", "allow": {"presence": allow}}))
    world.run(0.1)
    assert removed and any(removed) is not allow


def test_a_reload_adds_and_removes_presence_for_existing_subscribers() -> None:
    world = World("a", "b", realm=WITHOUT)
    world.subscriber("a", "ann")
    world.subscriber("b", "bob")
    Tab(world["a"], "unconfirmed").subscribe("room.2")
    world.reload("a", REALM)
    world.clock.advance(0)
    watcher = world.watcher("a")
    world.run(1)
    assert watcher.users() == {"ann"}  # b cannot answer
    world.reload("b", REALM)
    world.run(1)
    assert watcher.users() == {"ann", "bob"}
    assert asked(world, Tab(world["b"], "cy"), "room.2")["users"] == ["unconfirmed"]
    for realm, users in ((WITHOUT, set()), (REALM, {"ann", "bob"})):
        for node in "ab":
            world.reload(node, realm)
        world.run(11)
        assert watcher.users() == users


def test_a_reload_that_changes_the_delay_shows_no_leave() -> None:
    world = World("a", realm={**REALM, "presence": [{"uri": "room.*", "leave_s": 0}]})
    ann, watcher = world.subscriber("a", "ann"), world.watcher("a")
    for leave_s in (1, 2):
        world.reload("a", {**REALM, "presence": [{"uri": "room.*", "leave_s": leave_s}]})
    world.run(3)
    ann.goodbye()
    world.run(1.9)
    assert (watcher.users(), watcher.roster.events) == ({"ann"}, 1)
    world.run(0.5)
    assert watcher.users() == set()


# ---- resumable sessions


def resumed(world: World, node: str, tab: Tab) -> Tab:
    token = next(each for each in tab.client.sent if isinstance(each, Welcome)).details["resume_token"]
    again = Tab(world[node], tab.authid, resume_session=tab.session, resume_token=token)
    again.roster, again.session = tab.roster, tab.session
    world.run(0.5)
    return again


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_detached_session_stays_present_and_gets_a_new_list_when_it_resumes(node: str) -> None:
    world = World("a", "b", realm=RESUMABLE)
    ann, watcher = world.subscriber("a", "ann", resumable=True), world.watcher("b")
    ann.subscribe(FEED + "room.1")
    world.run(0.3)
    assert ann.users() == {"ann"}
    world.subscriber("b", "lost")  # its event goes to the connection that has already broken
    world.run(0.3)
    ann.client_leaves()
    world.subscriber("b", "bob")
    world.run(20)
    ann = resumed(world, node, ann)
    assert (ann.users(), ann.roster.events) == ({"ann", "bob", "lost"}, 2)
    world.run(11)
    assert (watcher.users(), watcher.roster.left) == ({"ann", "bob", "lost"}, [])
    ann.client_leaves()
    world.run(41)
    assert watcher.users() == {"bob", "lost"}


@pytest.mark.parametrize("allow", [True, False])
def test_a_watcher_that_migrates_is_authorized_before_its_list(allow: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    world, authorizer = authorizing(RESUMABLE)
    watcher = Tab(world["a"], "bob", "other", resumable=True)
    with monkeypatch.context() as patch:  # the first node asks only about `subscribe`
        patch.setattr(type(world["a"].router._realms["app"].subscriptions), "_authorize_reserved", lambda *_: None)
        watcher.subscribe(FEED + "room.1")
        world.cluster.settle()
    watcher.client_leaves()
    watcher = resumed(world, "b", watcher)
    assert watcher.users() is None
    assert decide(world, authorizer, allow=allow) == ["room.1", "presence"]
    assert watcher.users() == (set() if allow else None)
    assert isinstance(watcher.take()[-1], Welcome if allow else SubscriptionRevoked)


# ---- large lists, slow clients and limits


@pytest.mark.limit("_EVENT_NAME_BYTES_MAX")
def test_a_large_list_or_batch_comes_in_pieces() -> None:
    world = World("a", "b")
    early = world.watcher("b")
    world.run(0.3)
    names = crowd(world, "a", 400)
    world.run(1)
    late = world.watcher("b")
    world.run(0.5)
    for watcher in (early, late):
        assert max(len(each.payload.data) for each in watcher.client.sent if isinstance(each, Event)) < 33_000
        assert (watcher.users(), watcher.roster.lists) == (names, 1)
    answer = asked(world, late, "room.1")
    assert (answer["count"], len(answer["users"]), answer["more"]) == (400, 129, True)


@pytest.mark.parametrize("reads_again", [True, False])
def test_a_slow_watcher_gets_its_list_later_and_then_the_changes_since(reads_again: bool) -> None:
    world = World("a")
    names = crowd(world, "a", 300)
    slow, fast = world.watcher("a"), world.watcher("a")
    slow.client.slow = True
    world.run(1)
    world.subscriber("a", "ann")
    world.run(1)
    assert (fast.users(), slow.users(), slow.roster.events) == (names | {"ann"}, None, 0)
    slow.client.slow = not reads_again
    world.run(0.3 if reads_again else 9)
    assert (slow.users(), slow.roster.events) == (names | {"ann"}, 4)


@pytest.mark.slow
def test_many_watchers_share_their_events_and_get_them_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World("a")
    watchers = [Tab(world["a"], "watcher") for _ in range(1000)]
    for watcher in watchers:
        watcher.subscribe(FEED + "room.1")
    deliveries: list[tuple[float, int, int]] = []
    deliver = world["a"].outbox.deliver

    def counted(receivers: Any, event: Event) -> None:
        deliveries.append((world.clock.now(), len(receivers), event.publication))
        deliver(receivers, event)

    world["a"].replace_deliver(counted)
    for number in range(40):
        world.subscriber("a", f"user{number}")
        world.run(0.05)
    world.run(1)
    assert {len(each.users() or ()) for each in watchers} == {40}
    assert len({publication for *_, publication in deliveries}) <= 2 + 2 * feed._WATCHERS_PER_S / 1000
    in_one_iteration = max(sum(count for at, count, _ in deliveries if at == time) for time, *_ in deliveries)
    assert in_one_iteration <= 1.25 * SLICE_S / feed._WRITE_S


@pytest.mark.limit("presence_users_max")  # ERROR unavailable
def test_full_lists_refuse_further_users_until_some_have_left() -> None:
    world = World("a", "b", limits=Limits(presence_users_max=2))
    ann, _ = world.subscriber("a", "ann"), world.subscriber("a", "bob")
    ann.goodbye()
    world.run(0.3)
    for node, topic in (("a", "room.1"), ("b", "room.2")):
        assert last(world.subscriber(node, "cy", topic), Error).error == "wamp.error.unavailable"
        assert world[node].counters["presence_refused"] == 1
    assert last(world.subscriber("b", "bob"), Subscribed) and last(world.subscriber("b", "cy", "lobby"), Subscribed)
    world.run(10.5)
    assert last(world.subscriber("b", "cy"), Subscribed)


@pytest.mark.parametrize(
    ("entries", "message"),
    [
        ([{"uri": FEED + "room.*"}], "name the topic that the users subscribe to"),
        ([{"uri": "user.{authid}"}], "works only in permissions"),
        ([{"uri": "room."}], "room.*"),
        ([{"uri": "room.*"}, {"uri": "room.", "match": "prefix"}], "two entries"),
    ],
)
def test_a_wrong_entry_is_explained(entries: list[Any], message: str) -> None:
    with pytest.raises(ValidationError, match=message):
        settings_of({**REALM, "presence": entries})
