"""A session, its cookie and its resume token end with the login, unless the client renews it (rules 130 to 132)."""

from __future__ import annotations

import hmac
from typing import Any

import pytest

from tests.support.core import Cluster, Node, Reconnect
from tests.unit.extensions.tokens.site import USERS, Identity, Site, User, settings_of
from tests.unit.routing.resuming import RULES
from tests.unit.routing.steps import reported, run
from wampha.auth.digests import DYNAMIC_DIGEST, evidence
from wampha.auth.steps import ProcedureResult
from wampha.node.access_points import AccessPoints
from wampha.routing.access.revalidation import is_grant_valid

EXPIRED, REFUSED, GONE = "wampha.error.token_expired", "wamp.error.not_authorized", "wamp.error.no_such_principal"
COOKIE = "c" * 24
MAPPED = {**USERS, "role_claim": "groups", "roles": {"admin": "staff", "shop": "user"}}


def test_a_session_ends_at_its_expiry_in_a_way_that_makes_the_client_reconnect(site: Site) -> None:
    timers = site.node.clock.pending()
    short, long = site.log_in(site.token(lifetime_s=10)), site.log_in(site.token(lifetime_s=20))
    assert site.node.clock.pending() == timers, "no session has a timer"
    site.wait(9.9)
    assert short.outcome == "ann"
    site.wait(0.2)
    assert (type(short.last), long.outcome) == (Reconnect, "ann")
    assert site.node.audit[-1][1]["reason"] == "wampha.close.login_expired"
    assert site.node.counters["logins_expired"] == 1


@pytest.mark.slow
@pytest.mark.limit("_OUTDATED_MAX")
def test_ended_sessions_and_renewals_do_not_pile_up(site: Site) -> None:
    user, token = site.log_in(site.token(lifetime_s=10)), site.token(lifetime_s=20)
    for _ in range(1100):
        user.renew(token)
    assert len(site.node.router.session_manager.expiries._heap) < 1000
    site.wait(21)
    assert user.outcome == "retry"


def test_a_node_whose_clock_is_behind_announces_the_true_time_left(site: Site) -> None:
    user, token = site.log_in(site.token(lifetime_s=10)), site.token(lifetime_s=30)
    site.node.ledger.time.agree(site.node.clock.now())
    site.node.clock.epoch_ms -= 20_000
    assert user.renew(token) == {"expires_in_s": 30}
    site.node.clock.advance(40)
    assert user.renew(token) == {"expires_in_s": 10}, "0 would make the client renew without a pause"


def test_a_renewal_extends_the_session_and_never_shortens_it(site: Site) -> None:
    user = site.log_in(site.token(lifetime_s=10))
    site.provider.rotate()
    assert user.renew(site.token(lifetime_s=30)) == {"expires_in_s": 30}
    assert user.renew(site.token(lifetime_s=5)) == {"expires_in_s": 30}
    site.wait(29)
    assert user.outcome == "ann"
    site.wait(2)
    assert user.outcome == "retry"


def test_a_refused_renewal_changes_nothing_and_logs_its_cause(site: Site) -> None:
    site.reload({"users": MAPPED})
    user = site.log_in(site.token(lifetime_s=10))
    for token, error, cause in (
        (site.token("bob"), REFUSED, "authid 'bob'"),
        (site.token(groups=["admin"]), REFUSED, "role 'staff'"),
        (site.token(aud="other"), REFUSED, "audience"),
        (site.token(lifetime_s=-1), EXPIRED, "expired"),
        ("right", REFUSED, "not a token"),
    ):
        assert user.renew(token) == error
        assert cause in site.cause
    assert user.renew(7) == site.log_in("right", authid="backend").renew(site.token()) == "wamp.error.invalid_argument"
    site.wait(1)
    site.provider.rotate()
    site.provider.is_down = True
    assert user.renew(site.token()) == "wamp.error.unavailable"
    site.wait(10.1)
    assert user.outcome == "retry"


def test_a_reload_ends_exactly_the_sessions_whose_login_could_now_differ(site: Site) -> None:
    site.reload({"users": MAPPED})
    users = [site.log_in(site.token(groups=[group])) for group in ("admin", "shop", "other")]
    site.reload({"users": {**MAPPED, "audience": ["wampha", "more"], "leeway_s": 1}})
    assert [user.outcome for user in users] == ["ann"] * 3
    site.reload({"users": {**MAPPED, "roles": {"admin": "staff", "shop": "staff"}}})
    assert [user.outcome for user in users] == ["ann", GONE, "ann"]
    site.reload({"users": {**MAPPED, "roles": {**MAPPED["roles"], "other": "staff"}}})  # type: ignore[dict-item]
    assert [user.outcome for user in users] == ["ann", GONE, GONE]
    site.reload({})
    assert users[0].outcome == GONE


def test_a_dry_run_judges_a_login_by_the_new_issuers(site: Site) -> None:
    grant = site.log_in(site.token()).handler.session.grant
    auth = {"ticket": {"tokens": ["users"]}}
    same = settings_of({"users": USERS}, auth)
    points = AccessPoints(b"k" * 32)
    points.signed_tickets.checker = site.slot.checker
    points.add(same.listeners[0], same.limits)
    for settings, stays in ((same, True), (settings_of({"users": {**USERS, "role": "staff"}}, auth), False)):
        (future,) = points.preview(settings).values()
        assert is_grant_valid(grant, "realm1", future.listener_auth) is stays


def test_a_cookie_ends_with_the_first_token_and_a_second_login_logs_no_tab_out(site: Site) -> None:
    first = site.log_in(site.token(lifetime_s=10), authid="token", cookie=COOKIE)
    second = site.log_in(site.token(lifetime_s=50), authid="token", cookie=COOKIE)
    site.wait(4)
    by_cookie = site.log_in(None, cookie=COOKIE)
    assert by_cookie.welcome.details["authextra"] == {"expires_in_s": 6}
    assert by_cookie.handler.session.grant.verified
    assert by_cookie.renew(site.token(lifetime_s=50)) == {"expires_in_s": 50}
    site.wait(7)
    assert [each.outcome for each in (first, second, by_cookie)] == ["retry", "ann", "ann"]
    assert not site.log_in(None, cookie=COOKIE).handler.established
    assert not site.node.router.session_manager.knows_cookie(COOKIE), "the browser gets a new cookie"


def test_a_tokens_cookie_works_only_where_its_issuer_is_accepted(site: Site) -> None:
    site.log_in(site.token(), cookie=COOKIE)
    other = site.path({"ticket": {"principals": {"ann": {"ticket": "x", "role": "user"}}}, "cookie": {}})
    assert not site.log_in(None, cookie=COOKIE, by=other).handler.established
    site.reload({"users": {**USERS, "role": "staff"}})
    assert not site.log_in(None, cookie=COOKIE).handler.established


# ---- resumable sessions


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", resumption=RULES, reports_sessions=True)


@pytest.fixture
def sites(cluster: Cluster, provider: Identity) -> list[Site]:
    return [Site(node, provider) for node in cluster.nodes.values()]


def resumed(cluster: Cluster, user: User, site: Site) -> User:
    again = user.resume_at(site)
    reported(cluster)
    run(cluster)
    return again


def wait(cluster: Cluster, seconds: float) -> None:
    for node in cluster.nodes.values():
        node.tick(seconds)


@pytest.mark.parametrize("way", ["same node", "other node", "dead node"])
@pytest.mark.parametrize("renews", [False, True])
def test_a_resumed_session_keeps_its_expiry(cluster: Cluster, sites: list[Site], way: str, renews: bool) -> None:
    a, b, _ = sites
    user = a.log_in(a.token(lifetime_s=3 if renews else 20), resumable=True)
    if renews:
        user.renew(a.token(lifetime_s=20))
    reported(cluster)
    wait(cluster, 5)
    user.handler.lost()
    if way == "dead node":
        cluster.die("a")
    again = resumed(cluster, user, a if way == "same node" else b)
    assert again.welcome.details["authextra"] == {"expires_in_s": 14}
    wait(cluster, 15)
    assert again.outcome == "retry"


@pytest.mark.parametrize("dies", [False, True])
def test_a_resume_token_ends_with_the_login(cluster: Cluster, sites: list[Site], dies: bool) -> None:
    user = sites[0].log_in(sites[0].token(lifetime_s=1), resumable=True)
    reported(cluster)
    user.handler.lost()
    if dies:
        cluster.die("a")
    wait(cluster, 1)
    assert resumed(cluster, user, sites[1]).outcome == (EXPIRED if dies else "wamp.error.no_such_session")


def test_the_previous_resume_token_keeps_the_expiry_at_a_third_node(cluster: Cluster, sites: list[Site]) -> None:
    a, b, c = sites
    user = a.log_in(a.token(lifetime_s=5), resumable=True)
    resumed(cluster, user, b).handler.lost()
    third = resumed(cluster, user, c)
    assert third.outcome == "ann"
    wait(cluster, 5)
    assert third.outcome == "retry"


def test_a_release_without_expiry_rejects_the_cookie_and_resume_token_of_such_a_login() -> None:
    """It compares the whole evidence with its own HMAC."""
    assert not hmac.compare_digest(evidence("secret", DYNAMIC_DIGEST, 1), evidence("secret", DYNAMIC_DIGEST))


# ---- any authenticator


def with_authenticator(site: Site, answers: dict[str, Any], method: str = "ticket") -> Any:
    """Return a path whose authenticator looks the ticket up in `answers`."""

    def authenticate(ask: Any, answer: Any) -> None:
        found = answers.get(ask.args[2].get("ticket"))
        answer(found if isinstance(found, ProcedureResult) else ProcedureResult(found))

    site.node.router.local_procedures.replace("wampha.test.", {"login": authenticate})
    return site.path({method: {"type": "dynamic", "authenticator": "wampha.test.login"}})


@pytest.mark.limit("_LIFETIME_S_MAX")
def test_an_authenticator_sets_an_expiry_and_renews_it(site: Site) -> None:
    lasting = {str(seconds): {"role": "user", "expires_in_s": seconds} for seconds in (0, 5, 50.5)}
    by = with_authenticator(site, {**lasting, "always": "user", "old": ProcedureResult(error=EXPIRED)})
    assert {site.log_in(ticket, authid="joe", by=by).outcome for ticket in ["0", "old"] * 20} == {EXPIRED}
    user = site.log_in("5", authid="joe", by=by)
    assert user.welcome.details["authextra"] == {"expires_in_s": 5}
    assert (user.renew("always"), user.renew("50.5")) == (REFUSED, {"expires_in_s": 50})
    site.wait(51)
    assert user.outcome == "retry"


def test_a_ticket_of_another_realm_renews_nothing(site: Site) -> None:
    answers = {realm: {"role": "user", "realm": realm, "expires_in_s": 50} for realm in ("realm1", "realm2")}
    user = site.log_in("realm1", authid="joe", by=with_authenticator(site, answers))
    assert user.renew("realm2") == REFUSED
    assert user.renew("realm1") == {"expires_in_s": 50}


def test_renewals_are_no_way_around_the_limit_on_guesses(site: Site) -> None:
    by = with_authenticator(site, {"right": {"role": "user", "expires_in_s": 500}})
    user = site.log_in("right", authid="joe", by=by)
    assert [user.renew("guess") for _ in range(11)] == [REFUSED] * 10 + ["wamp.error.unavailable"]


def test_a_local_authenticator_refuses_for_now_or_gives_the_log_a_cause(site: Site) -> None:
    later = ProcedureResult(error="wamp.error.unavailable", final=False, cause="no database")
    denied = ProcedureResult(error="wamp.error.authentication_failed", cause="banned")
    by = with_authenticator(site, {"later": later, "denied": denied})
    assert {site.log_in("later", authid="joe", by=by).outcome for _ in range(20)} == {"retry"}
    assert "no database" in site.cause
    assert "banned" not in str(site.log_in("denied", authid="joe", by=by).last)
    assert "banned" in site.cause


def test_a_login_that_expires_while_the_node_has_no_lease_opens_no_session(provider: Identity) -> None:
    site = Site(Node(), provider)
    site.node.ledger.serve(False)
    user = site.log_in(site.token(lifetime_s=1))
    site.wait(2)
    site.node.ledger.serve(True)
    site.wait(0.1)
    assert user.outcome == EXPIRED


TWO_WAYS = {**USERS, "audience": ["wampha", "api"], "role_claim": "groups", "roles": {"a": "user", "b": "user"}}


@pytest.mark.parametrize(
    ("claims", "removal"),
    [({"groups": ["b"]}, {"roles": {"a": "user"}}), ({"groups": ["a"], "aud": "api"}, {"audience": "wampha"})],
)
def test_a_reload_judges_a_renewed_session_by_its_new_token(site: Site, claims: Any, removal: Any) -> None:
    site.reload({"users": TWO_WAYS})
    renewed, other = (site.log_in(site.token(groups=["a"])) for _ in range(2))
    assert renewed.renew(site.token(lifetime_s=900, **claims)) == {"expires_in_s": 900}
    site.reload({"users": TWO_WAYS | removal})
    site.wait(1)
    assert (renewed.outcome, other.outcome) == (GONE, "ann")


def test_a_resumable_session_renews_only_the_login_that_its_resume_token_covers(sites: list[Site]) -> None:
    site = sites[0]
    site.reload({"users": TWO_WAYS})
    user = site.log_in(site.token(groups=["a"]), resumable=True)
    assert user.renew(site.token(lifetime_s=900, groups=["b"])) == REFUSED
    assert user.renew(site.token(lifetime_s=900, groups=["a", "b"])) == {"expires_in_s": 900}
