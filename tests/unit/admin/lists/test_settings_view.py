"""The dashboard's view of a node's listeners, realms and roles has no secrets and a limited size."""

from __future__ import annotations

import json
from functools import partial
from typing import Any

import pytest

from tests.support.core import Cluster
from wampha.admin.http.server import HttpRequest, HttpResponse, Operator
from wampha.admin.lists.settings_view import SettingsView
from wampha.admin.lists.shared_answers import SharedAnswers
from wampha.config.schema import Settings
from wampha.node import shown_settings as shown

ROLES = [
    {"name": "user", "permissions": [{"uri": "shop.*", "allow": {"call": True}}, {"uri": "shop.admin"}]},
    {"name": "guest", "authorizer": "shop.authorize"},
]
LISTENER = {
    "endpoint": "tcp:8080:backlog=5:interface=127.0.0.1",
    "auth": {
        "ticket": {"principals": {"SECRET1": {"ticket": "SECRET2", "role": "user"}}},
        "wampcra": {"users": {"SECRET3": {"secret": "SECRET4", "role": "guest"}}},
    },
    "paths": [
        {
            "path": "/hook-123",
            "type": "webhook",
            "realm": "shop",
            "role": "user",
            "topic": "t",
            "github_secret": "SECRET",
        },
        {"path": "/json", "type": "json", "value": "SECRET5"},
        {"path": "/api", "type": "proxy", "url": "http://127.0.0.1:1/SECRET6"},
    ],
}
SETTINGS = Settings.model_validate({"realms": [{"name": "shop", "roles": ROLES}], "listeners": [LISTENER]})
DESCRIBE_REALM = partial(shown.shown_realm, SETTINGS)


def response(*, private: bool = True, **query: str) -> HttpResponse:
    """Ask node a. Node c runs a release without this view."""
    cluster, responses = Cluster("a", "b", "c"), list[HttpResponse]()
    describe = partial(shown.shown_settings, SETTINGS)
    view, _ = (
        SettingsView(describe, node.ledger, node.router.cluster_queries, SharedAnswers(node.clock), DESCRIBE_REALM)
        for node in (cluster["a"], cluster["b"])
    )
    view.routes(private=private)["/settings"]["GET"](HttpRequest(query, ""), responses.append)
    cluster.settle()
    return responses[0]


def found(**query: str) -> Any:
    return json.loads(response(private=True, **query).body)


def test_any_nodes_settings_are_shown_without_secrets() -> None:
    settings = found(node="b")
    assert "SECRET" not in json.dumps(settings)
    assert (settings["node"], found()["node"]) == ("b", "a")
    (listener,) = settings["listeners"]
    assert listener["endpoint"] == "tcp:8080:interface=127.0.0.1"
    assert listener["auth"][0] == {"method": "ticket", "authenticator": None, "principals": 1, "roles": ["user"]}
    user, guest = settings["realms"][0]["roles"]
    assert [tuple(each.values()) for each in user["permissions"]] == [
        ("shop.", "prefix", ["call"]),
        ("shop.admin", "exact", []),
    ]
    assert guest["authorizer"] == "shop.authorize"


def test_one_realm_is_shown_without_listeners_and_only_for_this_node() -> None:
    settings = found(realm="shop")
    assert (settings["listeners"], settings["realms"]) == ([], found()["realms"])
    assert found(realm="other")["realms"] == []
    assert response(realm="shop", node="b").status == 400


def test_an_endpoints_key_file_is_not_shown() -> None:
    assert shown._address(r"ssl:privateKey=a\:port=b.key:port=443:certKey=c.pem") == "ssl:port=443"


def test_the_admin_socket_shows_the_paths_but_a_port_without_a_login_does_not() -> None:
    assert b"hook-123" in response().body
    assert b"hook-123" not in response(private=False).body


def test_an_operator_never_gets_the_cached_answer_of_the_admin_socket() -> None:
    cluster = Cluster("a")
    node = cluster["a"]
    describe = partial(shown.shown_settings, SETTINGS)
    view = SettingsView(describe, node.ledger, node.router.cluster_queries, SharedAnswers(node.clock), DESCRIBE_REALM)
    responses = list[HttpResponse]()
    for operator in (None, Operator("ann", may_act=True), None):
        view.routes(private=True)["/settings"]["GET"](HttpRequest({}, "", operator=operator), responses.append)
        cluster.settle()
    assert [b"hook-123" in each.body for each in responses] == [True, False, True]


def test_an_older_or_unknown_node_is_named() -> None:
    assert found(node="c")["missing"] == ["c"]
    assert response(node="d").status == 404


@pytest.mark.limit("_SETTINGS_SHOWN_MAX", "_PRINCIPALS_READ_MAX")
def test_a_large_configuration_is_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shown, "_SETTINGS_SHOWN_MAX", 4)
    monkeypatch.setattr(shown, "_PRINCIPALS_READ_MAX", 0)
    settings = found()
    assert (len(settings["realms"][0]["roles"][0]["permissions"]), settings["omitted"]) == (1, 1)
    assert settings["listeners"][0]["auth"][0]["roles"] == []
