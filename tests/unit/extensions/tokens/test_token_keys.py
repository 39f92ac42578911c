"""Keys rotate, an outage refuses nobody for good, and nodes help each other with keys."""

from __future__ import annotations

import pytest

from tests.support.core import Cluster, Node
from tests.support.provider import Provider
from tests.unit.extensions.tokens.site import ISSUER, USERS, Identity, Site, User
from tests.unit.routing.steps import run
from wampha.extensions.tokens import fetched_keys
from wampha.extensions.tokens.fetched_keys import KEPT_S, PAUSE_S

FAILED = "wamp.error.authentication_failed"


def problems(site: Site) -> list[str]:
    return [problem.message for problem in site.node.counters.problems.current()]


def test_a_new_key_works_at_once_and_a_withdrawn_one_stops_at_the_next_refresh(site: Site) -> None:
    old = site.token(lifetime_s=900)
    site.provider.rotate()
    assert (site.log_in(site.token()).outcome, site.log_in(old).outcome) == ("ann", "ann")
    site.provider.rotate(keep_old=False)
    site.wait(301)
    assert site.log_in(old).outcome == FAILED


@pytest.mark.slow
def test_a_thousand_unknown_kids_cause_one_fetch(site: Site) -> None:
    for number in range(1000):
        assert site.log_in(site.token(headers={"kid": f"k{number}"})).outcome in (FAILED, "retry")
        site.node.clock.advance(0.009)
    assert site.provider.fetches == 1 + 1


def test_a_rotation_right_after_an_unknown_kid_refuses_nobody_for_good(site: Site) -> None:
    site.log_in(site.token(headers={"kid": "other"}))
    site.wait(1)
    site.provider.rotate()
    assert site.log_in(site.token()).outcome == "retry"
    assert site.log_in(site.token(iat=site.now_s - 100)).outcome == FAILED, "an old token's key would be known"
    site.wait(PAUSE_S)
    assert site.log_in(site.token()).outcome == "ann"


def test_an_outage_is_a_problem_and_a_temporary_refusal_but_no_failed_login(provider: Identity) -> None:
    provider.is_down = True
    site = Site(Node(), provider)
    assert {site.log_in(site.token(), authid="token").outcome for _ in range(200)} == {"retry"}
    assert "cannot be fetched: it is down" in site.cause
    assert "it is down" in problems(site)[0]
    assert site.node.counters["authentications_failed"] == 0
    assert site.log_in("right", authid="backend").outcome == "backend"
    provider.is_down = False
    site.wait(2)
    assert (site.log_in(site.token()).outcome, problems(site)) == ("ann", [])


@pytest.mark.limit("_FETCH_RETRY_S_MAX")
def test_known_keys_outlast_an_outage_and_a_reload_for_a_day_with_few_fetches(site: Site) -> None:
    site.provider.is_down = True
    for _ in range(600):
        site.wait(1)
    assert 10 < site.provider.fetches < 20
    site.reload({"users": {**USERS, "leeway_s": 5}})
    site.wait(KEPT_S - 700)
    assert site.log_in(site.token()).outcome == "ann"
    site.wait(200)
    assert site.log_in(site.token()).outcome == "retry"


def test_a_hanging_provider_delays_only_logins_with_unknown_keys(site: Site) -> None:
    site.wait(1)
    old, site.provider.hangs = site.token(), True
    site.provider.rotate()
    waiting = site.log_in(site.token())
    assert (waiting.outcome, site.log_in(old).outcome) == ("waiting", "ann")
    for _ in range(60):
        site.wait(0.1)
    assert waiting.outcome == "retry"
    assert "no answer within 5 s" in problems(site)[0]


@pytest.mark.limit("KEY_WAITERS_MAX", "_WOKEN_MAX")
def test_waiting_logins_are_limited_and_continue_in_portions(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetched_keys, "KEY_WAITERS_MAX", 150)
    site.provider.rotate()
    token = site.token()
    users = [User(site, token) for _ in range(151)]
    assert [user.outcome for user in users] == ["waiting"] * 150 + ["retry"]
    site.settle()
    site.settle()
    assert [user.outcome for user in users[:150]] == ["ann"] * 150


@pytest.mark.limit("_KEY_WAITS_MAX")
@pytest.mark.parametrize("fault", ["is_down", "hangs"])
def test_a_node_gets_keys_from_the_others_during_an_outage(provider: Identity, fault: str) -> None:
    cluster = Cluster("a", "b", "c")  # c does not run the extension, like an older release
    first = Site(cluster["a"], provider)
    setattr(provider, fault, True)
    restarted = Site(cluster["b"], provider)
    user = restarted.log_in(first.token())
    run(cluster, 0.05)
    assert user.outcome == "ann"
    assert cluster["b"].counters["token_keys_borrowed"] == 1


def test_a_rotation_that_only_one_node_saw_reaches_the_others_and_borrowed_keys_age(
    provider: Identity, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster("a", "b")
    a, b = (Site(node, provider) for node in cluster.nodes.values())
    run(cluster, 0.05)
    provider.rotate()
    assert a.log_in(a.token()).outcome == "ann"
    provider.is_down = True
    user = b.log_in(a.token())
    run(cluster, 0.05)
    assert user.outcome == "ann"
    monkeypatch.setattr(fetched_keys, "KEPT_S", 240)
    for _ in range(25):
        a.wait(10)
        b.wait(10)
        run(cluster, 0.02)
    assert [each.extension.summary()[:13] for each in (a, b)] == ["users: 0 keys"] * 2


def test_a_removed_issuer_is_fetched_no_more(site: Site) -> None:
    site.provider.is_down = True
    site.wait(301)
    site.reload({})
    site.wait(1000)
    assert (site.provider.fetches, problems(site)) == (2, [])


@pytest.mark.parametrize("left", [[], [{"kty": "oct", "k": "A" * 50}]], ids=["empty", "unusable"])
def test_the_last_key_can_be_withdrawn_and_a_new_one_works_again(site: Site, left: list[object]) -> None:
    old = site.token(lifetime_s=900)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(site.provider, "jwks", lambda: {"keys": left})
        site.wait(301)
        assert site.log_in(old).outcome == FAILED
        assert "no usable signing key" in problems(site)[0] and "No token can log in" in problems(site)[0]
    site.provider.rotate(keep_old=False)
    site.wait(30)
    assert (site.log_in(site.token()).outcome, problems(site)) == ("ann", [])


def test_a_node_that_cannot_reach_the_provider_learns_of_the_withdrawal_and_does_not_undo_it(
    provider: Identity,
) -> None:
    cluster = Cluster("a", "b")
    a, b = (Site(node, provider) for node in cluster.nodes.values())
    old, provider.keys = a.token(lifetime_s=900, iat=a.now_s - 100), {}
    run(cluster, 1)
    assert a.log_in(Provider().token(iss=ISSUER, headers={"kid": "new"}, iat=a.now_s)).outcome != "ann"
    run(cluster, 0.1)
    provider.is_down = True
    b.log_in(Provider().token(iss=ISSUER, headers={"kid": "new"}, iat=b.now_s))
    run(cluster, 0.1)
    users = [each.log_in(old) for each in (a, b)]
    run(cluster, 0.1)
    assert [each.outcome for each in users] == [FAILED, FAILED]
