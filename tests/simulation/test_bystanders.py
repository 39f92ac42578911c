"""Other users, and another realm with the same names, receive nothing and lose nothing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.simulation.bystanders.cluster import Member, Tenants, User, payloads, refusal
from tests.simulation.bystanders.shop import ALLOWED, HISTORIES, Shop
from tests.simulation.mqtt_site import KEPT
from tests.support import mqtt
from tests.support.wampclient import (
    CALL,
    CANCEL,
    GOODBYE,
    INVOCATION,
    PUBLISH,
    SUBSCRIBE,
    YIELD,
    ConnectionEndedError,
    Session,
)

NODES = ("v0", "v1")  # a shop's users are on v1
NOT_AUTHORIZED = 0x87  # MQTT's reason code


@pytest.fixture(scope="module")
def cluster() -> Iterator[Tenants]:
    with Tenants(3) as site:
        yield site


@pytest.fixture
def site(cluster: Tenants) -> Iterator[Tenants]:
    yield cluster
    cluster.disconnect_all()


@pytest.fixture
def shops(site: Tenants) -> tuple[Shop, Shop]:
    own, other = site.twins()
    bystander = Shop(site, other)
    return Shop(site, own), bystander


@pytest.fixture
def shop(site: Tenants) -> Shop:
    return Shop(site, site.twins()[0])


@contextmanager
def at_once(site: Tenants) -> Iterator[None]:
    """Let the node v1 read all that the block sends in one event-loop iteration."""
    site.pause("v1")
    yield
    site.settle()
    site.wake("v1")
    site.run(0.3)


def past(member: Member, topic: str) -> list[Any]:
    return [each["args"][0] for each in member.results("wamp.subscription.get_events", member.subscribe(topic))]


# ---- another realm


@pytest.mark.slow
def test_two_realms_use_the_same_names_and_keys(shops: tuple[Shop, Shop]) -> None:
    for each in shops:
        each.assert_untouched()


@pytest.mark.slow
def test_kills_stay_in_their_realm(shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    assert own.admin.results("wamp.session.kill_by_authrole", "user", durable=True) == [1]
    assert len(own.admin.results("wamp.session.kill_by_authid", "ann", durable=True)[0]) == 5
    assert own.admin.results("wamp.session.kill_by_authrole", "staff", durable=True) == [0]
    assert own.admin.results("wamp.session.kill_all", durable=True) == [0]
    other.assert_untouched()


@pytest.mark.slow
def test_deleting_a_users_durable_sessions_spares_its_namesake(site: Tenants, shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    response = site.operator("root")(f"POST /kill-durable?which=all&realm={own.realm}&user=ann")
    assert b"Deleted 2 " in response.body
    other.assert_untouched()


def test_deletions_stay_in_their_realm(shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    for topic, publication in zip(HISTORIES, other.publications, strict=True):
        own.admin.results("wampha.history.delete", topic, {"publication": publication})
        own.admin.results("wampha.history.clear", topic)
        assert past(own.admin, topic) == []
    own.admin.results("wampha.history.clear", "job.mail")
    own.admin.results("wampha.history.clear", "t.log.", {"match": "prefix"})
    own.admin.results("wampha.history.delete", "t.", {"match": "prefix"})
    own.admin.results("wampha.retained.clear", "t.", {"match": "prefix", "erase": True})
    own.admin.results("wampha.retained.clear", "t.kept.ann")
    own.admin.publish("t.kept.ann", retain=True, _clear=True)
    assert own.admin.results("wampha.retained.list", "t.", {"match": "prefix"}) == [[]]
    other.assert_untouched()


@pytest.mark.slow
def test_takeovers_and_revocations_stay_in_their_realm(site: Tenants, shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    assert own.admin.results("wampha.authorizer.purge") == [1]
    purge = own.admin.start(CALL, {}, "wampha.authorizer.purge", ["ann", True])
    own.admin.answer_invocation([False])
    own.admin.answer(purge)
    own.admin.register("echo", force_reregister=True)
    own.admin.subscribe("t.plain.ann")
    site.member(*own.holder.user).results("wampha.session.claim", "key")
    assert own.holder.next(GOODBYE)[2] == "wampha.close.replaced"
    for client_id in ("online", "offline"):
        site.device_of(own.user, "v1", client_id).disconnect()
    own.ann.close()
    other.assert_untouched()


@pytest.mark.slow
def test_the_ids_of_another_realm_are_unknown(site: Tenants, shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    site.member(*other.user).subscribe("t.plain.ann")  # the tables index a route with several nodes differently
    site.settle()
    other.admin.take()
    session = other.ann.id
    calls = [
        ("session.get", session),
        ("session.kill", session),
        ("session.kill", other.absent.id),
        ("session.modify_details", session, {"note": 1}),
        *((f"registration.{name}", other.registration) for name in ("get", "list_callees", "count_callees")),
        ("registration.remove_callee", other.registration, session),
        ("registration.remove_callee", own.registration, session),
        *((f"subscription.{name}", other.subscription) for name in ("get", "list_subscribers", "count_subscribers")),
        ("subscription.remove_subscriber", other.subscription, session),
        ("subscription.remove_subscriber", own.subscription, session),
        ("subscription.get_events", other.histories[0]),
    ]
    for node in NODES:
        admin = site.member(*own.admin.user, node)
        for name, *args in calls:
            assert str(refusal(admin.results, f"wamp.{name}", *args)).startswith("no_such_"), name
        assert refusal(admin.results, "wampha.history.resume", other.histories[1]) == "no_such_subscription"
        admin.publish("t.plain.ann", ["stray"], eligible=[session])
    other.assert_untouched()


def test_an_empty_realm_shows_nothing_of_another(site: Tenants, shop: Shop) -> None:
    admin = site.member(f"{shop.realm}.twin", "backend", "admin", "v1")
    assert admin.results("wamp.session.list") == [[admin.id]]
    assert admin.results("wamp.session.count") == admin.results("wamp.session.count", ["admin", "staff"]) == [1]
    for kind, uri in (("registration", "echo"), ("subscription", "t.plain.ann")):
        assert not any(admin.results(f"wamp.{kind}.list")[0].values())
        assert admin.results(f"wamp.{kind}.lookup", uri) == admin.results(f"wamp.{kind}.match", uri) == [None]
    assert admin.results("wampha.retained.list", "t.kept.ann") == [[]]
    assert admin.results("wampha.presence.list", "t.plain.ann")[0]["users"] == []
    assert refusal(admin.call, "echo") == "no_such_procedure"
    admin.register("work")
    shop.assert_untouched()
    assert admin.take() == []


def test_credentials_work_only_for_their_realm_and_session(site: Tenants, shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    for node in NODES:
        with pytest.raises(ConnectionEndedError, match="no WELCOME"):
            Session(0, "rawsocket", realm=other.realm, connected=site.line(node), ticket=own.user.token())
        with pytest.raises(ConnectionEndedError, match="no_such_session"):
            site.member(*own.user, node, **other.absent.resumption())
        with pytest.raises(ConnectionEndedError, match="no_such_session"):
            site.member(*other.user, node, **own.absent.resumption() | {"resume-session": other.absent.id})
        handle = own.ann.welcome["x_handle"].replace(str(own.ann.id), str(other.ann.id))
        site.member(*own.user, node, x_former=handle)
    for stranger in (other.user, own.user._replace(name="bob")):
        assert refusal(site.member(*own.user).results, "wampha.session.renew", stranger.token())
    other.assert_untouched()


@pytest.mark.slow
def test_the_sessions_of_a_dead_node_keep_their_realm(site: Tenants) -> None:
    realms = site.twins()
    admins = [site.member(realm, "backend", "admin") for realm in realms]
    own, other = (site.member(realm, "ann", "staff", "v2", resumable=True) for realm in realms)
    for admin, member in zip(admins, (own, other), strict=True):
        admin.subscribe("t.", match="prefix")
        member.register("echo")
        for topic in ("t.plain.open", "t.feed.open"):
            for lists in ({}, {"exclude_authid": ["backend"]}):
                testament = (topic, [member.user.realm], {})
                member.results("wamp.session.add_testament", *testament, scope="detached", publish_options=lists)
    watcher = site.member(*admins[1].user)  # the first realm has none
    watcher.subscribe("wamp.registration.on_unregister")
    site.kill("v2")
    site.run(8)
    site.start("v2")
    site.until_serving()
    assert watcher.events() == [other.id]
    assert [each.events() for each in admins] == [[realm, realm] for realm in realms]
    assert refusal(admins[0].results, "wamp.session.kill", other.id) == "no_such_session"
    assert admins[0].results("wamp.session.kill_by_authid", "ann") == [[own.id]]
    for session in (own, other):
        with pytest.raises(ConnectionEndedError, match="no_such_session"):
            site.member(*own.user, **session.resumption())
    assert site.member(*other.user, **other.resumption()).id == other.id


def test_simultaneous_meta_events_and_keys_stay_in_their_realm(site: Tenants) -> None:
    realms = site.twins()
    members = [site.member(realm, "ann", "staff", "v1") for realm in realms]
    admins = [site.member(realm, "backend", "admin") for realm in realms]
    for admin in admins:
        admin.publish("t.feed.open", retain=True)
        for topic in ("t.feed.open", "wamp.session.on_leave"):
            admin.subscribe(topic)
    with at_once(site):
        for member in members:
            member.start(PUBLISH, {}, "t.feed.staff")  # the next events then share a log entry
            member.start(PUBLISH, {"_key": "key", "retain": True, "_clear": True}, "t.feed.open", [member.user.realm])
    with at_once(site):
        for member in members:
            member.close()
    assert [each.results("wampha.retained.list", "t.feed.open") for each in admins] == [[[]], [[]]]
    assert [each.events() for each in admins] == [[each.user.realm, each.id] for each in members]


# ---- another user


def test_a_user_cannot_use_the_names_of_another(site: Tenants) -> None:
    realm, _ = site.twins()
    ann = site.member(realm, "ann", "user")
    ann.register("t.log.ann", invoke="roundrobin")
    ann.publish("t.feed.ann", ["private"])
    subscription = ann.subscribe("t.feed.ann")
    ann.results("wampha.presence.list", "t.plain.ann")
    for name, role in (("anna", "user"), ("Ann", "user"), ("*", "user"), ("ann.x", "user"), ("ann", "guest")):
        other = site.member(realm, name, role)
        errors = [
            refusal(other.publish, "t.feed.ann"),
            refusal(other.subscribe, "t.feed.ann"),
            refusal(other.call, "t.log.ann"),
            refusal(other.register, "t.log.ann", invoke="roundrobin"),
            refusal(other.register, "t.log.", match="prefix"),
            refusal(other.subscribe, "wampha.presence.t.plain.ann"),
            refusal(other.results, "wampha.presence.list", "t.plain.ann"),
            refusal(other.results, "wamp.subscription.get_events", subscription),
            refusal(other.results, "wamp.session.add_testament", "t.feed.ann", [], {}),
        ]
        assert set(errors) == {"not_authorized"}, (name, errors)
        assert refusal(other.results, "wampha.history.resume", subscription) == "no_such_subscription"
        device = site.device_of(other.user, "v0", "")
        assert device.subscribe("t/feed/ann", "$share/group/t/feed/ann") == (NOT_AUTHORIZED, NOT_AUTHORIZED)
        assert device.publish("t/feed/ann", qos=1) == NOT_AUTHORIZED
        site.device_of(other.user, "v0", "", will=mqtt.Message("t/feed/ann"), reason=NOT_AUTHORIZED)
    assert ann.take() == []


@pytest.mark.slow
def test_a_permission_for_everything_allows_no_kill_deletion_or_takeover(site: Tenants, shop: Shop) -> None:
    calls = [
        ("wamp.session.kill", shop.ann.id),
        ("wamp.session.kill_by_authid", "ann"),
        ("wamp.session.kill_by_authrole", "staff"),
        ("wamp.session.kill_all",),
        ("wamp.session.modify_details", shop.ann.id, {"note": 1}),
        ("wamp.registration.remove_callee", shop.registration, shop.ann.id),
        ("wamp.subscription.remove_subscriber", shop.subscription, shop.ann.id),
        ("wampha.authorizer.purge",),
        ("wampha.retained.clear", "t.kept.ann"),
        ("wampha.history.clear", "t.log.ann"),
        ("wampha.history.delete", "t.", {"match": "prefix"}),
    ]
    bob = site.member(shop.realm, "bob", "staff", "v1")
    for call in calls:
        assert refusal(bob.results, *call) == "not_authorized", call
    for reserved in ("authorize", "work"):
        assert refusal(bob.register, reserved, force_reregister=True) == "not_authorized"
    assert refusal(bob.unregister, shop.registration) == "no_such_registration"
    assert refusal(bob.unsubscribe, shop.subscription) == "no_such_subscription"
    for node in NODES:
        rival = site.member(shop.realm, "bob", "user", node)
        for key in ("key", "online"):
            assert refusal(rival.results, "wampha.session.claim", key) == "not_authorized", key
        for client_id in ("key", "online", "offline"):
            site.device_of(bob.user, node, client_id, reason=0x85, **KEPT)
    site.settle()
    shop.admin.take()  # the meta events of these sessions
    shop.assert_untouched()


@pytest.mark.slow
def test_a_claim_does_not_lock_out_an_offline_device(site: Tenants, shop: Shop) -> None:
    for node in NODES[:2]:
        site.member(shop.realm, "bob", "user", node).results("wampha.session.claim", "offline")
        device = site.device_of(shop.ann.user, NODES[0], "offline", **KEPT)
        assert device.connack.present
        device.disconnect()
        site.settle()


@pytest.mark.slow
def test_the_removal_of_a_user_spares_similar_names(site: Tenants, shop: Shop) -> None:
    for name in ("an", "anna", "Ann", "staff"):
        victim = site.member(shop.realm, name, "guest", "v1")
        assert shop.admin.results("wampha.authorizer.purge", name, True) == [0]
        assert shop.admin.results("wamp.session.kill_by_authid", name, durable=True) == [[victim.id]]
        assert site.operator("root")(f"POST /kill-durable?which=all&user={name}").status == 200
        shop.admin.results("wampha.retained.clear", f"t.kept.{name}")
        for kind in ("log", "feed"):
            shop.admin.results("wampha.history.clear", f"t.{kind}.{name}")
    assert shop.admin.results("wamp.session.kill_by_authrole", "ann", durable=True) == [0]
    neighbor = site.member(*shop.user, "v1")
    neighbor.subscribe("t.plain.ann")
    shop.admin.results("wamp.subscription.remove_subscriber", shop.subscription, neighbor.id)
    shop.admin.results("wamp.session.kill", neighbor.id)
    site.settle()
    shop.admin.take()
    shop.assert_untouched()


def test_a_key_suppresses_only_the_same_users_event(site: Tenants) -> None:
    realm, _ = site.twins()
    users = [("ann", "user"), ("bob", "user"), ("ann", "staff"), ("ann", "user")]
    for number, user in enumerate(users):
        site.member(realm, *user).publish("t.feed.open", [number], _key="key")
    assert past(site.member(realm, "backend", "admin"), "t.feed.open") == [0, 1, 2]


def test_a_cached_decision_serves_only_its_session_action_and_pattern(site: Tenants, shop: Shop) -> None:
    bob = site.member(shop.realm, "bob", "member", "v1")
    requests = [
        (bob, SUBSCRIBE, {}, "t.plain.ann"),
        (shop.member, PUBLISH, {"acknowledge": True}, "t.plain.ann"),
        (shop.member, SUBSCRIBE, {"match": "prefix"}, "t.plain.ann"),
        (shop.member, SUBSCRIBE, {}, "t.plain.bob"),
    ]
    for member, *message in requests:
        request = member.start(*message)
        asker = shop.admin.answer_invocation([False])[4][0]
        assert (asker["realm"], asker["authid"]) == (shop.realm, member.user.name)
        assert refusal(member.answer, request) == "not_authorized"


def test_each_realm_asks_its_own_authorizer(shops: tuple[Shop, Shop]) -> None:
    own, other = shops
    requests = [each.member.start(SUBSCRIBE, {}, "t.plain.bob") for each in shops]
    own.admin.answer_invocation(ALLOWED)
    other.admin.answer_invocation([False])
    assert refusal(own.member.answer, requests[0]) is None
    assert refusal(other.member.answer, requests[1]) == "not_authorized"


def test_equal_request_ids_do_not_mix_calls(site: Tenants) -> None:
    realm, _ = site.twins()
    callee = site.member(realm, "sam", "staff")
    callee.register("echo")
    callers = [site.member(realm, name, "staff", node) for name in ("ann", "bob") for node in site.names]
    for caller in callers:
        caller.start(CALL, {}, "echo", [caller.id])
    invocations = [callee.next(INVOCATION) for _ in callers]
    assert not any("caller_authid" in each[3] for each in invocations)
    site.member(realm, "eve", "staff").connection.send([YIELD, invocations[0][1], {}, ["forged"]])
    callers.pop().close()
    callers.pop().connection.send([CANCEL, 1, {"mode": "killnowait"}])
    site.settle()
    callee.pipeline(*([YIELD, each[1], {}, each[4]] for each in reversed(invocations)))
    assert [each.answer(1)[3] for each in callers] == [[each.id] for each in callers]


@pytest.mark.parametrize("options", [{}, KEPT], ids=["clean", "durable"])
def test_a_shared_subscription_gives_no_member_a_forbidden_message(site: Tenants, options: dict[str, Any]) -> None:
    realm, _ = site.twins()
    ann, bob = (site.device_of(User(realm, name, "user"), "v1", name, **options) for name in ("ann", "bob"))
    for device in (ann, bob):
        assert device.subscribe("$share/group/t/plain/+", "$share/group/t/plain/open", options=1) == (NOT_AUTHORIZED, 1)
    admin = site.member(realm, "backend", "admin")
    for _ in range(4):
        admin.publish("t.plain.open", ["by list"], exclude_authid=["bob"])
    site.run(0.5)
    assert payloads(bob) == []
    assert set(payloads(ann)) == {"by list"}


def test_a_device_that_returns_with_a_lesser_role_gets_no_message_of_the_former(site: Tenants) -> None:
    realm, _ = site.twins()
    device = site.device_of(User(realm, "ann", "staff"), "v1", "device", **KEPT)
    device.subscribe("t/#", options=1)
    device.disconnect()
    admin = site.member(realm, "backend", "admin")
    admin.publish("t.plain.staff", ["by permission"])
    admin.publish("t.plain.open", ["by list"], eligible_authrole=["staff"])
    admin.publish("t.plain.open", ["for all"])
    device = site.device_of(User(realm, "ann", "user"), "v0", "device", **KEPT)
    site.settle()
    assert payloads(device) == ["for all"]


def test_offline_devices_with_one_role_and_filter_each_get_their_users_messages(site: Tenants) -> None:
    realm, _ = site.twins()
    users = {"first": User(realm, "ann", "user"), "second": User(realm, "bob", "user")}  # by client id
    for client_id, user in users.items():
        device = site.device_of(user, "v1", client_id, **KEPT)
        assert device.subscribe("t/plain/+", options=1) == (1,)
        device.disconnect()
    admin = site.member(realm, "backend", "admin")
    for user in users.values():
        admin.publish(f"t.plain.{user.name}", [user.name])
    for client_id, user in users.items():
        device = site.device_of(user, "v0", client_id, **KEPT)
        site.settle()
        assert payloads(device) == [user.name]
