"""A session migrates only to a node that has the key of its token (protocol rule 450)."""

from __future__ import annotations

import jwt
import msgspec
import pytest

from tests.support.core import Cluster
from tests.support.signing import signing_key
from tests.unit.extensions.tokens.site import ISSUER, USERS, Identity, Site, User
from tests.unit.routing.resuming import RULES
from tests.unit.routing.steps import run
from wampha.extensions.tokens.keys import secret_keys
from wampha.limits import Limits

OLD = "o" * 32
NEW = "n" * 32
GONE = "wamp.error.no_such_principal"


@pytest.fixture
def cluster() -> Cluster:
    return Cluster("a", "b", "c", reports_sessions=True, resumption=RULES)


def with_secrets(cluster: Cluster, provider: Identity, **secrets: list[str]) -> list[Site]:
    return [Site(cluster[name], provider, users={**USERS, "secret": each}) for name, each in secrets.items()]


def signed(site: Site, secret: str, lifetime_s: float = 300) -> str:
    claims = {"iss": ISSUER, "aud": "wampha", "sub": "ann", "exp": site.now_s + lifetime_s}
    return jwt.encode(claims, signing_key(secret))


def migrate(cluster: Cluster, user: User, site: Site) -> User:
    again = user.resume_at(site)
    run(cluster)
    return again


@pytest.mark.parametrize(("secret", "outcome"), [(OLD, GONE), (NEW, "ann")])
def test_each_node_needs_the_secret(cluster: Cluster, provider: Identity, secret: str, outcome: str) -> None:
    a, b, c = with_secrets(cluster, provider, a=[OLD, NEW], b=[NEW, OLD], c=[NEW])
    user = migrate(cluster, a.log_in(signed(a, secret), resumable=True), b)
    assert migrate(cluster, user, c).outcome == outcome


def test_the_secret_of_another_issuer_does_not_count(cluster: Cluster, provider: Identity) -> None:
    (a,) = with_secrets(cluster, provider, a=[OLD])
    b = Site(cluster["b"], provider, users={**USERS, "secret": NEW}, others={**USERS, "audience": "x", "secret": OLD})
    assert migrate(cluster, a.log_in(signed(a, OLD), resumable=True), b).outcome == GONE


@pytest.mark.parametrize(("lifetime_s", "outcome"), [(900, "ann"), (100, GONE)])
def test_the_token_that_expires_last_decides(
    cluster: Cluster, provider: Identity, lifetime_s: int, outcome: str
) -> None:
    a, b = with_secrets(cluster, provider, a=[OLD, NEW], b=[NEW])
    user = a.log_in(signed(a, OLD), resumable=True)
    assert "expires_in_s" in user.renew(signed(a, NEW, lifetime_s))
    assert migrate(cluster, user, b).outcome == outcome


@pytest.mark.parametrize(("secrets", "outcome"), [([OLD], GONE), ([NEW, OLD], "ann")])
def test_a_session_without_a_fingerprint_arrives_and_then_needs_one_of_the_keys(
    cluster: Cluster, provider: Identity, secrets: list[str], outcome: str
) -> None:
    a, b, c = with_secrets(cluster, provider, a=secrets, b=secrets, c=[NEW])
    user = a.log_in(signed(a, secrets[0]), resumable=True)
    session = user.handler.session
    session.grant = msgspec.structs.replace(session.grant, signing_keys=())
    assert migrate(cluster, migrate(cluster, user, b), c).outcome == outcome


@pytest.mark.parametrize(("is_withdrawn", "outcome"), [(False, "ann"), (True, GONE)])
def test_a_node_first_looks_for_a_missing_key(
    cluster: Cluster, provider: Identity, is_withdrawn: bool, outcome: str
) -> None:
    a, b = (Site(cluster[name], provider) for name in "ab")
    run(cluster)
    provider.rotate()
    user = a.log_in(a.token(), resumable=True)
    run(cluster)
    if is_withdrawn:
        provider.rotate(keep_old=False)
        b.log_in(b.token())
    assert migrate(cluster, user, b).outcome == outcome


def test_a_search_that_outlasts_the_migration_has_no_effect(provider: Identity) -> None:
    cluster = Cluster("a", "b", reports_sessions=True, resumption=RULES, limits=Limits(decide_timeout_s=1))
    a = Site(cluster["a"], provider)
    user = a.log_in(a.token(), resumable=True)
    run(cluster)
    provider.rotate(keep_old=False)
    b = Site(cluster["b"], provider)
    again = user.resume_at(b)
    run(cluster, 2)
    assert again.outcome == "retry"
    provider.answer()
    run(cluster)
    assert cluster["b"].counters["resumptions_refused"] == 0


def test_a_fingerprint_is_the_same_in_all_releases() -> None:
    assert secret_keys([OLD])[0].fingerprint.hex() == "119ba4adf074c2de8d174ac53c5f810a"


def test_the_steps_after_a_leak_end_sessions_and_cookies(cluster: Cluster, provider: Identity) -> None:
    (site,) = with_secrets(cluster, provider, a=[OLD])
    cookie = "c" * 24
    user = site.log_in(signed(site, OLD), cookie=cookie)
    run(cluster)
    assert site.log_in(None, cookie=cookie).outcome == "ann"
    site.reload({"users": {**USERS, "secret": NEW, "require": {"iss": [ISSUER, "leak-1"]}}})
    run(cluster)
    assert (user.outcome, site.log_in(None, cookie=cookie).outcome) == (GONE, "wamp.error.authentication_failed")
    assert site.log_in(signed(site, NEW)).outcome == "ann"
