"""Operators log in to the dashboard with tokens."""

from __future__ import annotations

import json

import pytest

from tests.unit.admin.operator_port import RULES, Answer, Port, statuses
from tests.unit.extensions.tokens.site import USERS, Identity, Site
from wampha.extensions.dashboard import operators

STAFF = {**USERS, "audience": "dashboard", "role_claim": "groups", "roles": {"ops": "admin", "help": "support"}}
ACCESS = {"staff": {"admin": "act", "support": "read"}}


class Dashboard:
    def __init__(self, provider: Identity) -> None:
        self.port = Port(RULES._replace(token_access=ACCESS))
        self.site = Site(self.port.node, provider, users=USERS, staff=STAFF)
        self.port.slot.checker = self.site.slot.checker

    def log_in(self, group: str, name: str = "ann", audience: str = "dashboard", lifetime_s: float = 300) -> Answer:
        token = self.site.token(name, lifetime_s, aud=audience, groups=[group])
        return self.port.ask("POST /login", body=json.dumps({"ticket": token}))


@pytest.fixture
def dashboard(provider: Identity) -> Dashboard:
    return Dashboard(provider)


def test_claims_decide_the_access_and_the_login_ends_with_the_token(dashboard: Dashboard) -> None:
    port = dashboard.port
    acting, reading = (dashboard.log_in(group, lifetime_s=30).json["token"] for group in ("ops", "help"))
    assert (statuses(port, acting), statuses(port, reading)) == ([200] * 5, [200, 200, 200, 403, 403])
    assert port.audited("operator_logged_in")[0]["operator"] == "ann"
    assert statuses(port, port.token("alice")) == [200] * 5, "passwords still work"
    dashboard.site.wait(31)
    assert statuses(port, acting)[1] == 401


def test_an_ordinary_users_token_opens_nothing_and_the_log_says_why(dashboard: Dashboard) -> None:
    answers = [
        dashboard.log_in("other"),
        dashboard.log_in("ops", audience="wampha"),
        dashboard.log_in("ops", lifetime_s=-1),
    ]
    assert [each.status for each in answers] == [403] * 3
    causes = [each["cause"] for each in dashboard.port.audited("operator_login_failed")]
    assert ["no access" in causes[0], "audience" in causes[1], "expired" in causes[2]] == [True] * 3


def test_a_reload_of_the_access_or_the_issuer_ends_the_login(dashboard: Dashboard) -> None:
    port = dashboard.port
    acting, reading = (dashboard.log_in(group).json["token"] for group in ("ops", "help"))
    port.operators.replace(RULES._replace(token_access={"staff": {"admin": "read", "support": "read"}}))
    assert (statuses(port, acting)[1], statuses(port, reading)[1]) == (401, 200)
    dashboard.site.reload({"staff": {**STAFF, "roles": {"ops": "admin"}}})
    port.slot.checker = dashboard.site.slot.checker
    assert statuses(port, reading)[1] == 401


@pytest.mark.limit("_TOKEN_LOGINS_MAX")
def test_the_oldest_login_ends_at_the_limit(dashboard: Dashboard, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operators, "_TOKEN_LOGINS_MAX", 2)
    tokens = [dashboard.log_in("help", name).json["token"] for name in "xyz"]
    assert [statuses(dashboard.port, each)[1] for each in tokens] == [401, 200, 200]
