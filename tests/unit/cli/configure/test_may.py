"""`wampha may`: its answer, the deciding line, and its exit status."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.core import Node
from tests.unit.config.files import may
from wampha.cli.configure.may import CHANGING

FILE = """\
realms:
  - name: shop
    roles:
      - name: guest
        permissions:
          - {uri: "*", allow: {call: true, subscribe: true}, disclose: {caller: true}, trustlevel: 3}
          - {uri: com.*.admin}
          - uri: com.open.*
            allow: {call: true, publish: true, subscribe: true}
          - {uri: wamp.session.*, allow: {call: true}}
      - name: judged
        authorizer: com.example.authorize
realm_templates:
  - name: tenants.*
    roles: [{name: tenant, permissions: [{uri: "*", allow: {call: true}}]}, {name: guest}]
  - name: tenants.*.eu
    roles: [{name: tenant, permissions: [{uri: a.b}]}]
listeners:
  - endpoint: tcp:8080
    auth: {anonymous: {role: guest}}
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "config.yaml"
    path.write_text(FILE)
    return path


@pytest.mark.parametrize(
    ("question", "status", "answer"),
    [
        (
            "guest call com.x",
            0,
            [
                "yes: guest may call com.x in realm shop",
                '  6: "*" allows it',
                "  callees see the caller's identity",
                "  trustlevel 3",
            ],
        ),
        ("guest publish com.x", 1, ["no: guest may not publish to com.x in realm shop", '  6: "*" refuses it']),
        (
            "guest call com.open.admin",
            1,
            [
                "no: guest may not call com.open.admin in realm shop",
                '  8: "com.open.*" allows it',
                '  7: "com.*.admin" refuses it',
            ],
        ),
        (
            "guest subscribe com.*",
            1,
            [
                "no: guest may not subscribe to com.* in realm shop",
                '  7: "com.*.admin" refuses it',
                "  the denial applies to some of the URIs that match the pattern",
            ],
        ),
        (
            "guest subscribe org. --match prefix",
            0,
            ["yes: guest may subscribe to org. in realm shop", '  6: "*" allows it', "  trustlevel 3"],
        ),
        (
            "guest register wamp.x",
            1,
            [
                "no: guest may not register wamp.x in realm shop",
                "  URIs that start with wamp. or wampha. are reserved for the router",
            ],
        ),
        (
            "guest call wamp.session.kill",
            0,
            ["yes: guest may call wamp.session.kill in realm shop", '  10: "wamp.session.*" allows it'],
        ),
        (
            "tenant call x --realm tenants.acme",
            0,
            ["yes: tenant may call x in realm template tenants.*", '  15: "*" allows it'],
        ),
        (
            "tenant call x --realm tenants.acme.eu",
            1,
            ["no: tenant may not call x in realm template tenants.*.eu", "  no permission of the role matches"],
        ),
    ],
)
def test_the_answer_names_the_deciding_line(file: Path, question: str, status: int, answer: list[str]) -> None:
    question = question if "--realm" in question else f"{question} --realm shop"
    assert may(file, *question.split()) == (status, answer)


def test_a_filtered_pattern_subscription_is_allowed(file: Path) -> None:
    file.write_text(FILE.replace("- name: shop\n", "- name: shop\n    pattern_subscriptions: filtered\n"))
    assert may(file, "guest", "subscribe", "com.*", "--realm", "shop") == (
        0,
        [
            "yes: guest may subscribe to com.* in realm shop",
            '  7: "*" allows it',
            '  8: "com.*.admin" refuses it',
            "  so the router filters out events on the denied topics",
        ],
    )


def test_permissions_of_crossbar_are_judged_as_converted(tmp_path: Path) -> None:
    permissions = [{"uri": "*", "allow": {"call": True}}, {"uri": "com.a", "allow": {}}]
    router = {
        "type": "router",
        "realms": [{"name": "realm1", "roles": [{"name": "guest", "permissions": permissions}]}],
        "transports": [{"type": "websocket", "endpoint": {"type": "tcp", "port": 8080}}],
    }
    router["transports"][0]["auth"] = {"anonymous": {"type": "static", "role": "guest"}}  # type: ignore[index]
    path = tmp_path / "config.json"
    path.write_text(json.dumps({"version": 2, "workers": [router]}))
    assert may(path, "guest", "call", "com.b") == (
        0,
        ["yes: guest may call com.b in realm realm1", '  "*" allows it'],
    )
    assert may(path, "guest", "call", "com.ab") == (
        1,
        ["no: guest may not call com.ab in realm realm1", '  "com.a*" refuses it'],
    )


def test_procedures_that_change_something_need_more_than_a_permission_for_everything(file: Path) -> None:
    status, answer = may(file, *["guest", "call", "wamp.registration.remove_callee", "--realm", "shop"])
    assert status == 1
    assert "but this procedure changes state" in answer[2]


def test_the_list_of_changing_procedures_matches_the_router() -> None:
    node = Node()
    (realm, *_) = node.router._realms.values()
    assert {name for name, each in realm.procedures._procedures.items() if each.changes} == CHANGING


@pytest.mark.parametrize(
    ("question", "message"),
    [
        ("judged call x", "the authorizer com.example.authorize decides"),
        ("gest call x --realm shop", 'Did you mean "guest"?'),
        ("nobody call x", "choose from: guest, judged, tenant"),
        ("guest call x", "choose one with --realm: realm shop, realm template tenants.*"),
        ("guest call x --realm shopp", 'Did you mean "shop"?'),
        ("guest call x --realm wamp.x", 'there is no realm "wamp.x"'),
        ("guest call a..b --realm shop", "not a valid URI"),
    ],
)
def test_an_unanswerable_question_exits_with_2(file: Path, question: str, message: str) -> None:
    status, answer = may(file, *question.split())
    assert status == 2
    assert message in answer[0]


def test_a_file_with_a_mistake_gives_no_answer(file: Path) -> None:
    file.write_text(FILE.replace("allow:", "alow:"))
    status, answer = may(file, "guest", "call", "x")
    assert status == 2
    assert "alow" in answer[0]


def test_a_reserved_authorizer_is_refused_to_a_role_with_general_access(file: Path) -> None:
    roles = """\
      - {name: all, permissions: [{uri: "*", allow: {register: true}}]}
      - {name: judge, permissions: [{uri: com.example.authorize, allow: {register: true}}]}
"""
    file.write_text(FILE.replace("realm_templates:\n", f"{roles}realm_templates:\n"))
    statuses = {role: may(file, role, "register", "com.example.authorize")[0] for role in ("all", "judged", "judge")}
    assert statuses == {"all": 1, "judged": 1, "judge": 0}


@pytest.mark.parametrize("question", ["presence com.open.x", "subscribe wampha.presence.com.open.x"])
def test_presence_needs_its_own_action_on_the_topic(file: Path, question: str) -> None:
    status, lines = may(file, "guest", *question.split(), "-r", "shop")
    assert (status, lines[0]) == (1, "no: guest may not see the presence of com.open.x in realm shop")
    file.write_text(FILE.replace("publish: true,", "presence: true,"))
    assert may(file, "guest", *question.split(), "-r", "shop")[0] == 0


@pytest.mark.parametrize(
    ("question", "status", "answer"),
    [
        ("subscribe user/aa:bb/# --authid aa:bb", 0, "yes: guest may subscribe to user.aa:bb.* in realm shop"),
        ("publish user/{authid}/1.5 --authid a.b", 0, "yes: guest may publish to user.a%2Eb.1%2E5 in realm shop"),
        ("subscribe user/+/state --authid aa:bb", 1, "no: guest may not subscribe to user.*.state in realm shop"),
        ("publish user/aa%3Abb/x --authid aa:bb", 1, "no: guest may not publish to user.aa%253Abb.x in realm shop"),
        ("publish user/+", 2, "contains a wildcard"),
        ("call a/b", 2, "--mqtt works only for publish and subscribe"),
    ],
)
def test_with_mqtt_the_uri_is_a_topic_or_filter(file: Path, question: str, status: int, answer: str) -> None:
    own = '{uri: "user.{authid}.*", allow: {publish: true, subscribe: true}}'
    file.write_text(
        f"realms: [{{name: shop, roles: [{{name: guest, permissions: [{own}]}}]}}]\n{FILE[FILE.index('listeners') :]}"
    )
    code, lines = may(file, "guest", *question.split(), "--mqtt")
    assert code == status
    assert answer in lines[0]
