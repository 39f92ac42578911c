"""`{authid}` in permissions: precedence, patterns, unverified names, logins, reloads and migrations."""

from __future__ import annotations

import itertools
import random
import tracemalloc
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from tests.support.core import Cluster, Node
from tests.unit.routing.logins import COOKIE, JOE, Client, listener
from tests.unit.routing.policies import configure, rules
from tests.unit.routing.resuming import RULES
from tests.unit.routing.steps import reported, run
from wampha.auth.steps import ProcedureResult
from wampha.config.realms import Allow, Role
from wampha.config.rules import role_rules
from wampha.errors import NotAuthorized
from wampha.messages.model import NO_OPTIONS, Error, Event, Invocation, Subscribe, Subscribed
from wampha.messages.payload import Payload
from wampha.names.patterns import matcher
from wampha.routing.rules.named_permissions import VERDICTS_MAX
from wampha.routing.rules.permissions import Permissions


def role(*uris: str, filtered: bool = False, **more: Any) -> Any:
    """Return the rules of a role that may subscribe to and call `uris`, except those that start with `!`."""
    allow = {"subscribe": True, "call": True}
    permissions = [{"uri": uri.lstrip("!"), "allow": {} if uri[0] == "!" else allow} for uri in uris]
    return role_rules(Role.model_validate({"name": "user", "permissions": permissions, **more}), filtered=filtered)


@pytest.mark.parametrize(
    ("uris", "name", "topic", "allowed"),
    [
        ("u.{authid}.*", "ann.b", "u.ann%2Eb.x", True),
        ("u.{authid}.*", "ann", "u.{authid}.x", False),
        ("u.{authid}.*", "\ud800", "u.%ED%A0%80.x", True),
        ("u.{authid}.x", "", "u.ann.x", False),
        ("u_{authid}", "ann", "u_ann", False),
        ("u_{authid}", "ann", "u_{authid}", True),
        ("u.{authid}.{authid}", "ann", "u.ann.bob", False),
        ("dm.{authid}.* dm.*.{authid}", "ann", "dm.bob.ann", True),
        ("!u.* u.{authid}.*", "ann", "u.ann.x", True),
        ("u.* !u.{authid}.x", "ann", "u.ann.x", False),
        ("u.* !u.{authid}.x", "bob", "u.ann.x", True),
        ("u.{authid}.* !u.{authid}.x", "ann", "u.ann.x", False),
        ("u.{authid}.* !u.*.x", "ann", "u.ann.x", False),
        ("u.{authid}.x !u.*.x", "ann", "u.ann.x", True),
        ("u.{authid}.* !u.admin.*", "admin", "u.admin.x", False),
        ("u.{authid}.x !u.admin.*", "admin", "u.admin.x", False),
        ("u.{authid}.* !u.admin*", "admin2", "u.admin2.x", False),
        ("!u.{authid}.* u.admin.*", "admin", "u.admin.x", True),
        ("{authid}.*", "ann", "ann.x", True),
        ("{authid}.*", "wamp", "wamp.session.on_join", False),
        ("{authid}*", "wampha", "wampha.cluster.status", False),
        ("*.{authid}.*", "session", "wamp.session.on_join", False),
        ("u.{authid}.*", None, "u.ann.x", False),
        ("u.* !u.{authid}.x", None, "u.ann.x", False),
        ("u.* !u.{authid}.x", None, "u.ann.y", True),
    ],
)
def test_the_deciding_permission(uris: str, name: str | None, topic: str, allowed: bool) -> None:
    permissions = role(*uris.split())
    permissions = permissions if name is None else permissions.for_name(name)
    assert permissions.may_receive(topic) is permissions.judge("subscribe", "exact", topic)[0] is allowed


def test_no_name_makes_a_permission_explicit() -> None:
    with pytest.raises(NotAuthorized):
        role("*", "{authid}.*").for_name("wamp").require_explicit("call", "wamp.session.kill")


def _pattern(rng: random.Random, components: tuple[str, ...]) -> tuple[str, str]:
    match = rng.choice(("exact", "prefix", "wildcard"))
    chosen = rng.choices((*components, "") if match == "wildcard" else components, k=rng.randint(1, 3))
    return match, ".".join(chosen) + (rng.choice(("", ".")) if match == "prefix" else "")


@pytest.mark.parametrize("seed", range(4))
def test_a_pattern_is_allowed_only_if_each_of_its_uris_is(seed: int) -> None:
    rng, names = random.Random(seed), ("a", "ab", "b", "wamp")
    uris = [".".join(each) for length in (1, 2, 3) for each in itertools.product((*names, "z"), repeat=length)]
    for _ in range(40):
        stated = [_pattern(rng, ("a", "b", "{authid}", "{authid}")) for _ in range(4)] + [("prefix", "")] * (seed % 2)
        permissions = [
            {"match": match, "uri": uri, "allow": {"subscribe": rng.random() < 0.7}} for match, uri in stated
        ]
        unverified = role_rules(Role.model_validate({"name": "r", "permissions": permissions}), filtered=False)
        assert isinstance(unverified, Permissions)
        sessions = [unverified, *map(unverified.for_name, names)]
        allowed = [set(filter(each.may_receive, uris)) for each in sessions]
        assert all(allowed[0] <= each for each in allowed), permissions
        for match, pattern in (_pattern(rng, names) for _ in range(20)):
            matching = set(filter(matcher(match, pattern), uris))
            for session, topics in zip(sessions, allowed, strict=True):
                assert matching <= topics or not session.judge("subscribe", match, pattern)[0], (permissions, pattern)


@pytest.mark.parametrize(
    ("uris", "name", "client_id", "topic", "allowed"),
    [
        ("d.{client_id}.*", "", "lamp", "d.lamp.x", True),
        ("d.{client_id}.*", "lamp", "fan", "d.lamp.x", False),
        ("d.{client_id}.*", "lamp", "", "d.lamp.x", False),
        ("d.{client_id}.*", "", "a.b", "d.a.b.x", False),
        ("d.{client_id}*", "", "lamp", "d.lamp2", False),
        ("d.{client_id}.*", "", "{authid}", "d.{authid}.x", False),
        ("d.{authid}.{client_id}", "ann", "lamp", "d.ann.lamp", True),
        ("d.{authid}.{client_id}", "bob", "lamp", "d.ann.lamp", False),
        ("d.{authid}.{client_id}", "", "lamp", "d.ann.lamp", False),
        ("d.{authid}.* e.{client_id}", "bob", "ann", "d.ann.x", False),
        ("d.{authid}.* !d.{authid}.{client_id}", "ann", "lamp", "d.ann.fan", True),
        ("d.{authid}.* !d.{authid}.{client_id}", "ann", "", "d.ann.fan", False),
        ("d.{client_id}.* !d.{authid}.*", "ann", "ann", "d.ann.x", False),
        ("d.{client_id}.* !d.admin.*", "", "admin", "d.admin.x", False),
        ("{client_id}.*", "", "wamp", "wamp.session.on_join", False),
    ],
)
def test_the_deciding_permission_with_a_client_id(
    uris: str, name: str, client_id: str, topic: str, allowed: bool
) -> None:
    permissions = role(*uris.split()).for_name(name, client_id=client_id)
    assert permissions.may_receive(topic) is permissions.judge("subscribe", "exact", topic)[0] is allowed


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_sessions_with_client_ids_share_a_cache_but_no_verdicts(seed: int) -> None:
    rng, names = random.Random(seed), ("a", "b")
    uris = [".".join(each) for length in (1, 2, 3) for each in itertools.product((*names, "z"), repeat=length)]
    for _ in range(25):
        stated = [_pattern(rng, ("a", "{authid}", "{client_id}")) for _ in range(4)] + [("prefix", "")] * seed
        listed = [{"match": match, "uri": uri, "allow": {"subscribe": rng.random() < 0.7}} for match, uri in stated]
        shared: Any = role_rules(Role.model_validate({"name": "r", "permissions": listed}), filtered=False)
        sessions = {(u, c): shared.for_name(u, client_id=c) for u, c in itertools.product(("", *names), repeat=2)}
        allowed = {key: set(filter(each.may_receive, uris)) for key, each in sessions.items()}
        for (user, client), session in sessions.items():
            topics = allowed[user, client]
            assert topics == {uri for uri in uris if session.judge("subscribe", "exact", uri)[0]}, listed
            assert allowed["", client] | allowed[user, ""] <= topics, listed
            for match, pattern in (_pattern(rng, names) for _ in range(4)):
                matching = set(filter(matcher(match, pattern), uris))
                assert matching <= topics or not session.judge("subscribe", match, pattern)[0], (listed, pattern)


def test_with_any_pattern_a_subscription_gets_only_the_permitted_topics() -> None:
    section = {"name": "user", "permissions": [{"uri": "u.{authid}.*", "allow": {"subscribe": True}}]}
    node, user = (
        Node(reports_sessions=True),
        role_rules(Role.model_validate(section), filtered=True, any_pattern=True),
    )
    first, *_ = rules(node)
    node.router.reconfigure([replace(first, roles={"all": first.roles["user"], "user": user}, filtered=True)])
    backend, joe = node.join(role="all"), Client(node, at=listener())
    assert isinstance(subscribe(joe, "u.eva.x"), Error)
    joe.client_handler.receive(Subscribe(9, {"match": "prefix"}, ""))
    for topic in ("u.joe.x", "u.eva.x", "union"):
        backend.publish(topic)
    node.join(role="all")
    node.run(0.5)
    assert [each.details["topic"] for each in joe.client.take() if isinstance(each, Event)] == ["u.joe.x"]
    assert not user.same_as(role_rules(Role.model_validate(section), filtered=True))
    with pytest.raises(NotAuthorized):
        user.fixed.require_pattern("register", "prefix", "")


@pytest.mark.slow
@pytest.mark.limit("VERDICTS_MAX")
def test_a_session_takes_little_memory_and_the_shared_cache_is_limited() -> None:
    shared = role(*(f"t{number}.{{authid}}.*" for number in range(20)))
    tracemalloc.start()
    sessions = [shared.for_name(f"user{number}") for number in range(1000)]
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size < 400 * len(sessions)
    ann = role("u.{authid}.*").for_name("ann")
    assert all(ann.may_receive(f"u.ann.{number}") for number in range(VERDICTS_MAX + 1))
    assert len(ann._by_name["subscribe"]) == 1


# ---- logins


def subscribe(client: Client, topic: str, cluster: Cluster | None = None) -> Any:
    client.client_handler.receive(Subscribe(len(client.client.sent), NO_OPTIONS, topic))
    if cluster is not None:
        run(cluster, 0.02)
    return client.client.sent.pop()


@pytest.fixture
def node() -> Node:
    node = Node(roles={"backend": role("*")}, reports_sessions=True)
    configure(node, role("u.{authid}.*"))
    return node


@pytest.mark.parametrize(("shared", "verified"), [(None, True), ("joe", False)])
def test_only_a_random_anonymous_name_counts(node: Node, shared: str | None, verified: bool) -> None:
    client = Client(node, at=listener(anonymous={"role": "user", "authid": shared}), authmethods=["anonymous"])
    assert isinstance(subscribe(client, f"u.{client.welcome.details['authid']}.x"), Subscribed) is verified
    assert isinstance(subscribe(client, "u.joe.x"), Error)


def test_a_cookie_login_keeps_the_name(node: Node) -> None:
    at = listener()
    Client(node, at=at, cookie=msgspec.structs.replace(COOKIE, is_new=True))
    node.run(0.2)
    again = Client(node, None, at=at, cookie=COOKIE)
    assert again.welcome.details["authmethod"] == "cookie"
    assert isinstance(subscribe(again, "u.joe.x"), Subscribed)
    assert "with 'joe' for {authid}" in subscribe(again, "u.eva.x").payload.args()[0]


@pytest.mark.parametrize(("answer", "verified"), [({"authid": "joe"}, True), ({}, False), ({"authid": "eva"}, False)])
def test_a_name_counts_only_if_the_authenticator_returns_it(answer: dict[str, str], verified: bool) -> None:
    node = Node()
    authenticator = node.join()
    authenticator.registered("login")
    node.router.reconfigure([replace(rules(node)[0], roles={**rules(node)[0].roles, "member": role("u.{authid}.*")})])
    client = Client(node, at=listener(ticket={"type": "dynamic", "authenticator": "login"}))
    invocation = authenticator.one()
    assert isinstance(invocation, Invocation)
    authenticator.result(invocation.request, Payload.of([{"role": "member", **answer}]))
    assert client.welcome and isinstance(subscribe(client, "u.joe.x"), Subscribed) is verified


@pytest.mark.parametrize("first", [{"authid": "joe"}, {"authid": "eva"}, {}])
def test_a_cookie_never_keeps_a_name_that_the_client_chose(node: Node, first: dict[str, str]) -> None:
    def authenticate(question: Any) -> None:
        _, authid, details = question.ask.args
        question.answer(ProcedureResult({"role": "user", **({"authid": authid} if "cookie" in details else first)}))

    questions: Any = node.router.session_manager.authentication.questions
    questions.ask, at = authenticate, listener(ticket={"type": "dynamic", "authenticator": "login"})
    assert Client(node, at=at, cookie=msgspec.structs.replace(COOKIE, is_new=True)).welcome
    node.run(0.2)
    again = Client(node, None, at=at, cookie=COOKIE, authmethods=["cookie"])
    assert again.client_handler.established is (first == {"authid": "joe"})


# ---- reloads and migrations


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster("a", "b", "c", resumption=RULES, reports_sessions=True)
    for node in cluster.nodes.values():
        node.listener_auths[:] = [listener({"joe": JOE}, anonymous={"role": "user", "authid": "joe"})]
        first, *others = rules(node)
        node.router.reconfigure(
            [replace(first, roles={"user": role("u.{authid}.*"), "all": first.roles["user"]}), *others]
        )
    return cluster


def receives(cluster: Cluster, client: Client, topic: str) -> bool:
    cluster["c"].join(role="all").publish(topic)
    run(cluster, 0.02)
    return isinstance(client.client.sent[-1], Event) and bool(client.client.sent.pop())


def test_a_reload_revokes_only_the_subscriptions_that_it_forbids(cluster: Cluster) -> None:
    joe = Client(cluster["a"])
    for topic in ("u.joe.x", "u.joe.y"):
        subscribe(joe, topic, cluster)
    configure(cluster["a"], role("u.{authid}.*", "!u.{authid}.y"))
    assert receives(cluster, joe, "u.joe.x") and not receives(cluster, joe, "u.joe.y")


@pytest.mark.parametrize("dies", [False, True])
@pytest.mark.parametrize("method", ["ticket", "anonymous"])
def test_a_name_stays_verified_or_unverified_on_another_node(cluster: Cluster, method: str, dies: bool) -> None:
    joe = Client(cluster["a"], authmethods=[method, "ticket"], resumable=True)
    reported(cluster)
    if dies:
        cluster.die("a")
    again = joe.back(cluster["b"])
    reported(cluster)
    run(cluster)
    assert again.welcome.details["resumed"]
    assert isinstance(subscribe(again, "u.joe.x", cluster), Subscribed) is (method == "ticket")


def test_a_client_cannot_mark_its_own_token(cluster: Cluster) -> None:
    joe = Client(cluster["a"], authmethods=["anonymous"], resumable=True)
    reported(cluster)
    token = joe.welcome.details["resume_token"].replace(":", ":v")
    again = Client(cluster["b"], None, resume_session=joe.welcome.session, resume_token=token)
    run(cluster)
    assert not again.client_handler.established


# ---- static permissions beside an authorizer

BOTH = ("u.{authid}.*", "!u.*", "news.*", "!news.secret", "wamp.session.*", "*.cluster.*")


@pytest.mark.parametrize(
    ("match", "topic", "outcome"),
    [
        ("exact", "u.joe.x", Subscribed),
        ("prefix", "u.joe.", Subscribed),
        ("exact", "u.eva.x", Error),
        ("exact", "news.secret", Error),
        ("prefix", "news.", Error),
        ("prefix", "u", Error),
        ("wildcard", "..x", Error),
        ("exact", "room.1", Invocation),
        ("prefix", "room.", Invocation),
    ],
)
def test_the_authorizer_decides_only_where_no_permission_matches(match: str, topic: str, outcome: type) -> None:
    node = Node(roles={"member": role(*BOTH, authorizer="may")})
    authorizer = node.join()
    authorizer.registered("may")
    joe = Client(node, at=listener({"joe": {**JOE, "role": "member"}}))
    joe.client.take()
    joe.client_handler.receive(Subscribe(1, {"match": match}, topic))
    assert [type(each) for each in (*joe.client.take(), *authorizer.take())] == [outcome]


def test_a_wide_permission_beside_an_authorizer_is_not_explicit() -> None:
    peer = Node(roles={"member": role(*BOTH, "*.retained.*", authorizer="may")}).join(role="member")
    peer.ask("wampha.retained.clear", "a")
    assert "needs an explicit permission" in peer.one().payload.args()[0]


def test_a_filtered_subscription_that_the_authorizer_allows_omits_denied_topics() -> None:
    node = Node()
    (first, *_), member = rules(node), role(*BOTH, filtered=True, authorizer="may")
    node.router.reconfigure([replace(first, roles={**first.roles, "member": member}, filtered=True)])
    backend, joe = node.join(), Client(node, at=listener({"joe": {**JOE, "role": "member"}}))
    backend.registered("may")
    joe.client_handler.receive(Subscribe(1, {"match": "prefix"}, "u"))
    backend.result(backend.one().request, Payload.of([True]))
    node.tick(0)
    for topic in ("u.joe.x", "u.eva.x", "union"):
        backend.publish(topic)
    assert [each.details["topic"] for each in joe.client.take() if isinstance(each, Event)] == ["u.joe.x", "union"]


def test_a_migration_checks_the_permissions_but_not_with_the_authorizer(cluster: Cluster) -> None:
    configure(cluster["b"], role("!u.{authid}.y", authorizer="absent"))
    joe = Client(cluster["a"], resumable=True)
    for topic in ("u.joe.x", "u.joe.y"):
        subscribe(joe, topic, cluster)
    again = joe.back(cluster["b"])
    run(cluster)
    assert receives(cluster, again, "u.joe.x") and not receives(cluster, again, "u.joe.y")
    assert cluster["b"].counters["authorizations_asked"] == 0


def test_a_reload_notices_each_change() -> None:
    everything = {"uri": "*", "allow": dict.fromkeys(Allow().model_dump(by_alias=True), True)}
    variants = [
        ((), {}),
        (("a",), {}),
        (("a", "{authid}"), {}),
        (("a", "!{authid}"), {}),
        ((), {"authorizer": "may"}),
        (("a",), {"authorizer": "may"}),
        (("a", "{authid}"), {"authorizer": "may"}),
        (
            (),
            {
                "authorizer": "may",
                "permissions": [{"uri": "a", "allow": {"subscribe": True, "call": True}}, everything],
            },
        ),
    ]
    for one, other in itertools.product(variants, repeat=2):
        assert role(*one[0], **one[1]).same_as(role(*other[0], **other[1])) is (one is other)


def test_a_cached_verdict_serves_only_its_action() -> None:
    ann = role("u.{authid}.*").for_name("ann")
    for allowed, refused in (("subscribe", "publish"), ("call", "register")):
        ann.require(allowed, "u.ann.x")
        with pytest.raises(NotAuthorized):
            ann.require(refused, "u.ann.x")
