"""The operators of `monitoring.auth`: where their passwords come from, and the errors for wrong settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.config.files import Files
from wampha.admin.http.server import Operator
from wampha.config.load import examine, load
from wampha.extensions.dashboard.extension import login_rules
from wampha.node.page_address import page_hosts

CONFIG = """\
realms: [{name: realm1, roles: [{name: staff}, {name: guest}]}]
listeners:
  - endpoint: tcp:8080
    auth: {ticket: {principals: {bob: {ticket: b, role: staff, realm: realm1}, eve: {ticket: e, role: staff}}}}
  - endpoint: tcp:8081
    auth: {ticket: {principals: {eve: {ticket: other, role: guest}}}}
monitoring: {endpoint: "tcp:9180", auth: {operators: OPERATORS}}
"""


def test_an_operator_has_an_own_password_or_that_of_a_ticket_principal(tmp_path: Path) -> None:
    text = CONFIG.replace("OPERATORS", "{bob: {}, eve: {ticket: own, access: act}}")
    settings = load(Files(tmp_path).write(text), {})
    assert settings.monitoring and settings.monitoring.auth
    rules = login_rules(settings.monitoring.auth, settings)
    assert [(each.operator, each.password.ticket) for each in rules.accounts.values()] == [
        (Operator("bob", False, "staff", "realm1"), "b"),
        (Operator("eve", True), "own"),
    ]
    assert "*" not in page_hosts(settings), "a login turns the check against DNS rebinding on"


@pytest.mark.parametrize(
    ("operators", "message"),
    [
        ("{alice: {access: act}}", "has no password, and no ticket principal exists"),
        ("{eve: {}}", "the listeners have different ticket principals"),
        ("{bob: {role: staf}}", 'no realm has a role "staf"'),
        ("{bob: {realm: realm2}}", 'there is no realm "realm2"'),
        ("{bob: {ticket_hash: secret}}", "should be an argon2id hash"),
    ],
)
def test_a_wrong_operator_is_explained(tmp_path: Path, operators: str, message: str) -> None:
    problem = Files(tmp_path).problem(CONFIG.replace("OPERATORS", operators))
    assert "monitoring.auth.operators" in problem and message in problem


@pytest.mark.parametrize(
    ("operators", "warns", "is_confined"),
    [
        ("{bob: {access: act}}", True, False),
        ("{eve: {access: act, ticket: own, realm: realm1}}", True, False),
        ("{bob: {access: read}}", False, False),
        ("{bob: {access: act, ticket: own}}", False, False),
        ("{bob: {access: act}}, confine_operators: false", False, False),
        ("{bob: {access: act}}, confine_operators: true", False, True),
        ("{bob: {access: act, ticket: own}}, confine_operators: true", False, False),
    ],
)
def test_an_operator_with_a_realm_is_confined_or_gets_a_warning(
    tmp_path: Path, operators: str, warns: bool, is_confined: bool
) -> None:
    loaded = examine(Files(tmp_path).write(CONFIG.replace("OPERATORS", operators)), {})
    assert any("confine_operators" in each for each in loaded.warnings) == warns
    (account,) = login_rules(loaded.settings.monitoring.auth, loaded.settings).accounts.values()
    assert account.operator.is_confined == is_confined


@pytest.mark.parametrize("monitoring", ["null", "{}", "{auth: null}", "{auth: {operators: {bob: {}}}}"])
def test_the_recommended_defaults_confine_operators_but_add_no_login(tmp_path: Path, monitoring: str) -> None:
    text = CONFIG.partition("monitoring:")[0] + f'monitoring: {monitoring}\ndefaults: "0.12"'
    section = load(Files(tmp_path).write(text), {}).monitoring
    auth = section and section.auth
    assert auth.confine_operators if "bob" in monitoring else auth is None
