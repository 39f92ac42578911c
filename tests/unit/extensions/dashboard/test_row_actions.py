"""A row of a list gets a button only if the operator's role may use it."""

from __future__ import annotations

import json as json_module

import pytest

from tests.support.core import Node
from wampha.admin.http.server import HttpRequest, HttpResponse, Operator, Respond, json
from wampha.extensions.dashboard.row_actions import with_row_actions
from wampha.routing.rules.named_permissions import AuthidPermissions
from wampha.routing.rules.permissions import REST, Authorizer, Permission

ALICE = Operator("alice", True, "user")
PERMISSIONS = [
    Permission("shop.", "prefix", frozenset(("call", "subscribe"))),
    Permission("shop.secret", "exact", frozenset()),
]
OWN = [Permission("user.", "prefix", frozenset()), Permission("user.{authid}", "exact", frozenset(("subscribe",)))]
ROLES = {"dynamic": Authorizer("shop.may"), "both": Authorizer("shop.may", fixed=AuthidPermissions([REST, *OWN]))}


@pytest.mark.parametrize(
    ("name", "operator", "row", "usable"),
    [
        ("topics", ALICE, {}, True),
        ("topics", ALICE, {"uri": "shop.secret"}, False),
        ("topics", ALICE, {"uri": "shop.", "match": "prefix"}, False),
        ("topics", ALICE, {"uri": "shop.shortened…"}, False),
        ("topics", ALICE, {"realm": "gone"}, False),
        ("topics", ALICE._replace(role="absent"), {}, False),
        ("topics", ALICE._replace(role="dynamic"), {}, True),
        ("topics", ALICE._replace(role="both"), {}, True),
        ("topics", ALICE._replace(role="both"), {"uri": "user.alice"}, True),
        ("topics", ALICE._replace(role="both"), {"uri": "user.bob"}, False),
        ("topics", ALICE._replace(role=None), {}, None),
        ("topics", None, {}, None),
        ("procedures", ALICE, {"uri": "shop.", "match": "prefix"}, True),
        ("procedures", ALICE, {"uri": "shop.secret"}, False),
        ("procedures", ALICE._replace(may_act=False), {}, False),
        ("procedures", ALICE._replace(may_act=False, role="dynamic"), {}, False),
        ("stored", ALICE, {"kind": "retained"}, True),
        ("stored", ALICE, {"kind": "history"}, False),
    ],
)
def test_a_row_is_usable_if_the_role_allows_it(
    name: str, operator: Operator | None, row: dict[str, str], usable: bool | None
) -> None:
    def handler(_: HttpRequest, respond: Respond) -> None:
        respond(json({name: [{"realm": "realm1", "uri": "shop.news", "match": "exact", **row}]}))

    node, responses = Node(permissions=PERMISSIONS, roles=ROLES), list[HttpResponse]()
    routes = with_row_actions(
        {f"/{each}": {"GET": handler} for each in ("topics", "procedures", "stored")}, node.router
    )
    routes[f"/{name}"]["GET"](HttpRequest({}, "")._replace(operator=operator), responses.append)
    assert json_module.loads(responses[0].body)[name][0].get("usable") is usable
