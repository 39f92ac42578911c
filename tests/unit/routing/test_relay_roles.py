"""Roles with `relay`: what the flag allows, and what it does not (protocol rules 630-634)."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Peer
from tests.support.disruptions import disruption_counts
from tests.unit.routing.hubs import DENIED, VALUE, Hub, hub_rules, shown
from wampha.limits import Limits
from wampha.messages.model import (
    Error,
    Event,
    Invocation,
    Published,
    Registered,
    Result,
    Revoked,
    SubscriptionRevoked,
)
from wampha.names.uplinks import UPLINKS, own_prefix
from wampha.routing.sessions.relays import connected_sites

TAKEN = "wamp.error.procedure_already_exists"
RESERVED = "wamp.error.invalid_uri"
ORIGIN = {"session": 7, "authid": "ann", "authrole": "crew"}


@pytest.fixture
def hub() -> Hub:
    return Hub()


def hop(site: Peer) -> dict[str, Any]:
    return {"session": 1, "authid": site.authid, "authrole": "uplink"}


# ---- the implied permissions


@pytest.mark.parametrize("role", ["site", "asking_site"])
def test_a_relay_keeps_its_own_topics_and_keys_without_any_permission(hub: Hub, role: str) -> None:
    site = hub.site(role=role)
    own = own_prefix(site.authid)
    assert hub.claimed(site, own + "stored") is Result
    assert hub.published(site, own + "mark", retain=True, exclude_me=False) is Published
    (event,) = hub.followed(site, own, match="prefix", get_retained=True, x_relay=True).take()
    assert event.details["topic"] == own + "mark"


def test_a_relay_gets_nothing_else(hub: Hub) -> None:
    site, other = hub.site(), hub.site()
    foreign = own_prefix(other.authid)
    assert hub.published(site, foreign + "mark") == RESERVED
    assert hub.published(site, "wampha.node.on_down") == RESERVED
    assert hub.published(site, "office.news") == DENIED
    assert hub.claimed(site, foreign + "stored") == DENIED
    assert hub.claimed(site, "device7") == DENIED
    assert hub.offered(site, own_prefix(site.authid) + "status") == RESERVED
    assert hub.offered(site, "office.pay") == DENIED
    for pattern in (foreign, UPLINKS, own_prefix(site.authid)[:-1]):
        site.subscribe(pattern, match="prefix")
        assert hub.answer(site) == DENIED
    site.ask("wamp.session.kill", other.session)
    assert hub.answer(site) == DENIED


@pytest.mark.parametrize("authid", ["ship.1", "ship.*", "*", "ship%2E1"])
def test_no_name_reaches_into_the_topics_of_another(authid: str) -> None:
    permissions = hub_rules().roles["site"].fixed
    assert permissions is not None
    for other in {"ship", "ship.1", "ship.*", "*", "ship%2E1"} - {authid}:
        assert not permissions.for_name(authid).may_receive(own_prefix(other) + "1.mark")
        assert not permissions.for_name(other).may_receive(own_prefix(authid) + "mark")
    assert permissions.for_name(authid).may_receive(own_prefix(authid) + "mark")
    assert not permissions.for_name("").may_receive(own_prefix("") + "mark")


def test_a_user_with_all_rights_reads_a_sites_state_but_cannot_write_it(hub: Hub) -> None:
    site, user = hub.site(), hub["b"].join()
    for name in (site.authid, user.authid):
        assert hub.published(user, own_prefix(name) + "state", retain=True) == RESERVED
        assert hub.claimed(user, own_prefix(name) + "stored") == DENIED
    assert hub.published(site, own_prefix(site.authid) + "state", retain=True) is Published
    assert hub.followed(user, UPLINKS, match="prefix", get_retained=True).one().payload == VALUE


def test_a_relay_can_leave_its_state_as_a_testament(hub: Hub) -> None:
    site = hub.site()
    site.ask("wamp.session.add_testament", own_prefix(site.authid) + "state", ["down"], {}, {"retain": True})
    assert hub.answer(site) is Result
    site.client_leaves()
    hub.run()
    event = hub.followed(hub["b"].join(), UPLINKS, match="prefix", get_retained=True).one()
    assert event.payload.args() == ["down"]


def test_an_uplink_learns_that_its_role_lacks_the_flag(hub: Hub) -> None:
    user = hub["a"].join()
    user.subscribe("app.news", x_relay=True)
    user.register("app.run", x_relay=True)
    hub.run()
    assert ["lacks `relay: true`" in each.payload.args()[0] for each in user.take()] == [True, True]


def test_a_claim_with_if_free_leaves_a_twin_alone_and_shows_in_the_status(
    hub: Hub, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = hub.site("a")
    second = hub.twin(first, "b", monkeypatch)
    key = own_prefix(first.authid) + "stored"
    assert hub.claimed(first, key) is Result
    assert hub.claimed(first, key, if_free=True) is Result
    assert hub.claimed(second, key, if_free=True) == "wamp.error.unavailable"
    assert "uplink_login_shared" in disruption_counts(hub["b"].counters)
    assert first.take() == []
    first.client_leaves()
    hub.run()
    assert hub.claimed(second, key, if_free=True) is Result


def test_every_node_lists_the_connected_sites(hub: Hub) -> None:
    site = hub.site("a")
    hub["b"].join()
    hub.run()
    sites = connected_sites(hub["c"].ledger.tables, hub_rules())
    assert {name: [row.id for row in rows] for name, rows in sites.items()} == {site.authid: [site.session]}


# ---- forward_for


def test_only_a_relay_passes_its_earlier_senders_on(hub: Hub) -> None:
    receiver = hub.followed(hub["b"].join(), "app.x")
    assert hub.offered(receiver, "app.x") is Registered
    site, user = hub.site(), hub["a"].join()
    for sender, is_shown in ((site, True), (user, False)):
        senders = [ORIGIN, hop(sender)]
        sender.publish("app.x", forward_for=senders)
        sender.call("app.x", forward_for=senders)
        hub.run()
        assert [each.details for each in receiver.take()] == [{"forward_for": senders} if is_shown else {}] * 2


def test_senders_that_do_not_end_with_the_relay_are_dropped(hub: Hub) -> None:
    receiver = hub.followed(hub["b"].join(), "app.x")
    assert hub.offered(receiver, "app.x") is Registered
    site = hub.site()
    for senders in ([hop(hub.site())], [ORIGIN], [{**ORIGIN, "authid": None}], [1]):  # Crossbar.io's link sends ORIGIN
        site.publish("app.x", forward_for=senders)
        site.call("app.x", forward_for=senders)
        hub.run()
        assert [each.details for each in receiver.take()] == [{}, {}]


def test_a_relay_cannot_send_an_unreadable_sender(hub: Hub) -> None:
    site = hub.site()
    senders = [{"authid": 1}, hop(site)]
    assert hub.published(site, "app.x", forward_for=senders) == "wamp.error.invalid_argument"
    site.call("app.x", forward_for=senders)
    assert hub.answer(site) == "wamp.error.invalid_argument"


def test_an_authorizer_never_sees_forward_for(hub: Hub) -> None:
    authorizer = hub["a"].join()
    assert hub.offered(authorizer, "com.authorize") is Registered
    hub["a"].join(role="asking_user").publish("app.x", forward_for=[ORIGIN], _kept=1)
    hub.run()
    assert authorizer.one().payload.args()[3] == {"_kept": 1}


# ---- the details of events


@pytest.mark.parametrize("topic", ["app.state", "app.log.state"])
@pytest.mark.parametrize("lists", [{}, {"exclude_authid": ["bob"]}])
def test_only_relays_learn_that_an_event_is_retained_and_whom_it_excludes(
    hub: Hub, topic: str, lists: dict[str, Any]
) -> None:
    live = [hub.followed(hub.site(node, role), topic) for node in "ab" for role in ("site", "user")]
    assert hub.published(hub["a"].join(), topic, retain=True, **lists) is Published
    assert [shown(each.one().details) for each in live] == [{"_retain": True, **lists}, {}] * 2
    late = [hub.followed(hub.site("c", role), topic, get_retained=True) for role in ("site", "user")]
    assert [shown(each.one().details) for each in late] == [
        {"retained": True, "_retain": True, **lists},
        {"retained": True},
    ]


@pytest.mark.parametrize("topic", ["app.state", "app.log.state"])
def test_a_publisher_cannot_pretend_that_its_event_is_retained(hub: Hub, topic: str) -> None:
    site = hub.followed(hub.site("b", "site"), topic)
    assert hub.published(hub["a"].join(), topic, _retain=True) is Published
    testator = hub["a"].join()
    testator.ask("wamp.session.add_testament", topic, [], {}, {"_retain": True})
    assert hub.answer(testator) is Result
    testator.client_leaves()
    hub.run()
    assert [shown(each.details) for each in site.take()] == [{}, {}]


def test_a_history_shows_those_details_only_to_relays(hub: Hub) -> None:
    assert hub.published(hub["a"].join(), "app.log.x", retain=True, exclude_authrole=["guest"]) is Published
    for role, details in (("site", {"_retain": True, "exclude_authrole": ["guest"]}), ("user", {})):
        reader = hub.site("b", role)
        reader.subscribe("app.log.", match="prefix")
        hub.run()
        subscription = reader.one().subscription
        reader.ask("wampha.history.position", "app.log.", {"match": "prefix"})
        hub.run()
        now = reader.one().payload.args()[0]
        reader.ask("wampha.history.resume", subscription, now["position"], now["epoch"], 1, True)
        hub.run()
        (event,) = reader.one().payload.args()[0]["events"]
        assert shown(event["details"]) == {**details, "topic": "app.log.x"}


def test_a_relay_gets_ten_times_as_many_last_values() -> None:
    hub = Hub("a", limits=Limits(retained_events_sent_max=2))
    publisher = hub["a"].join()
    for number in range(25):
        publisher.publish(f"app.{number}", VALUE, retain=True)
    hub.run()
    for role, count in (("site", 20), ("user", 2)):
        assert len(hub.followed(hub.site(role=role), "app.", match="prefix", get_retained=True).take()) == count


def test_a_site_that_has_filled_the_store_of_retained_events_can_still_write_its_mark() -> None:
    hub = Hub("a", limits=Limits(retained_topics_max=20))
    site = hub.site()
    for number in range(20):
        assert hub.published(site, f"app.{number}", retain=True) is Published
    assert hub.published(site, "app.more", retain=True) == "wamp.error.unavailable"
    assert hub.published(site, own_prefix(site.authid) + "mark", retain=True) is Published


# ---- registrations

PATTERNS = [("exact", "app.engine.run"), ("prefix", "app.engine."), ("wildcard", "app..run")]


@pytest.mark.parametrize("node", ["a", "b"])
@pytest.mark.parametrize(("own_match", "own"), PATTERNS)
@pytest.mark.parametrize(("relayed_match", "relayed"), PATTERNS)
def test_a_local_callee_comes_before_a_relay(  # noqa: PLR0917 - the parameters
    hub: Hub, relayed_match: str, relayed: str, own_match: str, own: str, node: str
) -> None:
    site, callee, caller = hub.site("a"), hub[node].join(), hub["c"].join()
    assert hub.offered(site, relayed, match=relayed_match) is Registered
    assert hub.offered(callee, own, match=own_match) is Registered
    caller.call("app.engine.run")
    assert hub.answer(callee) is Invocation
    if own == relayed:
        assert hub.answer(site) is Revoked
        assert hub.offered(site, relayed, match=relayed_match, force_reregister=True) == TAKEN
    callee.client_leaves()
    hub.run()
    if own == relayed:
        assert hub.offered(site, relayed, match=relayed_match) is Registered
    caller.call("app.engine.run")
    assert hub.answer(site) is Invocation


def test_a_relay_replaces_no_registration(hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    site = hub.site("a")
    assert hub.offered(site, "app.run") is Registered
    for node in "ab":
        assert hub.offered(hub.site(node), "app.run") == TAKEN
        assert hub.offered(hub.site(node), "app.run", force_reregister=True) == TAKEN
    assert hub.offered(site, "app.share", invoke="roundrobin") == "wamp.error.invalid_argument"
    assert hub.offered(hub.twin(site, "b", monkeypatch), "app.run", force_reregister=True) == TAKEN


@pytest.mark.parametrize("names", ["a", "abc"])
def test_callers_wait_for_the_next_session_of_a_relay_but_not_forever(names: str) -> None:
    hub = Hub(names)
    site, caller = hub.site("a"), hub[names[-1]].join()
    assert hub.offered(site, "app.", match="prefix") is Registered
    site.client_leaves()
    hub.run()
    caller.call("app.run")
    hub.run(5)
    successor = hub.site("a")
    successor.register("app.", match="prefix")
    hub.run()
    assert [type(each) for each in successor.take()] == [Registered, Invocation]
    assert caller.take() == []
    successor.client_leaves()
    assert hub.answer(caller) == "wamp.error.canceled"
    caller.call("app.run")
    hub.run(Limits().call_wait_s)
    assert hub.answer(caller) == "wamp.error.no_such_procedure"


@pytest.mark.parametrize(("role", "is_ended"), [("site", True), ("user", False)])
def test_a_silent_relay_loses_its_session(role: str, is_ended: bool) -> None:
    hub = Hub("a")
    callee, caller = hub.site(role=role), hub["a"].join()
    assert hub.offered(callee, "app.run") is Registered
    callee.client.is_frozen = True
    caller.call("app.run")
    hub.run(11)
    assert caller.take() == []
    hub.run(3)
    assert [type(each) for each in caller.take()] == ([Error] if is_ended else [])


def test_a_reload_removes_and_adds_all_that_the_flag_implies(hub: Hub) -> None:
    site, callee, caller = hub.site("a"), hub["b"].join(), hub["c"].join()
    own = own_prefix(site.authid)
    hub.followed(site, own + "state")
    hub.followed(site, "app.state")
    assert hub.offered(site, "app.run") is Registered
    assert hub.offered(callee, "app.", match="prefix") is Registered
    hub.reload(relay=False)
    assert hub.answer(site) is SubscriptionRevoked
    assert hub.published(site, own + "mark") == RESERVED
    assert hub.offered(callee, "app.run") == TAKEN
    caller.publish("app.state", VALUE, retain=True)
    caller.call("app.run")
    hub.run()
    assert [(type(each), each.details) for each in site.take()] == [(Event, {}), (Invocation, {})]
    hub.reload(relay=True)
    assert hub.published(site, own + "mark") is Published
    caller.publish("app.state", VALUE, retain=True)
    caller.call("app.run")
    assert hub.answer(callee) is Invocation
    assert site.one().details == {"_retain": True}


# ---- the first time


def test_only_a_relay_can_state_when_an_event_was_first_stored(hub: Hub) -> None:
    reader = hub.followed(hub["b"].join(), "app.news")
    site = hub.site()
    for publisher in (hub["a"].join(), site):
        assert hub.published(publisher, "app.news", x_first_ms=5, forward_for=[ORIGIN, hop(publisher)]) is Published
    assert [event.details.get("x_first_ms") for event in reader.take()] == [None, 5]


@pytest.mark.limit("_TIME_MS_MAX")
@pytest.mark.parametrize("time_ms", ["5", 5.0, True, -1, 1 << 53])
def test_a_first_time_that_no_library_could_show_is_refused(hub: Hub, time_ms: object) -> None:
    site = hub.site()
    error = hub.published(site, "app.news", x_first_ms=time_ms, forward_for=[ORIGIN, hop(site)])
    assert error == "wamp.error.invalid_argument"
