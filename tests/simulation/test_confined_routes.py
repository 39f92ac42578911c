"""A confined operator sends requests to every route of the monitoring port. It learns and changes no other realm."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, Final
from urllib.parse import urlencode

import pytest

from tests.simulation.bystanders.cluster import SECRET, Member, Tenants, User
from tests.simulation.bystanders.shop import Shop
from tests.simulation.file_site import Response
from tests.simulation.mqtt_site import KEPT
from tests.support.wampclient import CALL, ConnectionEndedError, Session
from wampha.admin.http.actions import Action
from wampha.extensions.dashboard import confinement
from wampha.extensions.dashboard.confinement import Rule

OWN: Final = "shop.acme"
MARK: Final = "zebra"  # is in each name that the operator must not see
TWIN: Final = f"{OWN}.{MARK}"  # has the same users, topics and queues as the own realm
OPERATORS: Final = {"acme": {"access": "act", "role": "admin", "realm": OWN, "ticket": SECRET}}
BRIDGE: Final = {"path": "/bridge", "type": "publisher", "realm": MARK, "role": "user"}
PROXIED: Final = ("X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: https")

Ask = Callable[[str], Response]


@pytest.fixture
def site() -> Iterator[Tenants]:
    with Tenants(3, paths=(BRIDGE,), realm=MARK, operators=OPERATORS) as found:
        yield found


def routes_of(site: Tenants) -> dict[tuple[str, str], Action]:
    """Return the port's methods and paths, with the parameters that each declares. The logout comes last."""
    routes = site.hosts["v0"].node.monitor.port_routes()
    return {
        (method, path): Action.of(checked.args[-1])
        for path in sorted(routes, key="/logout".__eq__)
        for method, checked in routes[path].items()
    }


def fill(site: Tenants, realm: str) -> Member:
    """Give a realm clients, stored data and failures with the mark in their names. Return one of the clients."""
    client = site.member(realm, MARK, "admin", "v1")
    site.member(realm, MARK, "site", "v2")
    client.subscribe(f"t.plain.{MARK}")
    client.register(f"t.{MARK}")
    client.publish(f"t.kept.{MARK}", [MARK], retain=True)
    client.publish(f"t.log.{MARK}", [50_000 * "x"])
    client.publish(f"job.{MARK}", [MARK])
    client.start(CALL, {}, f"t.missing.{MARK}")
    device = site.device_of(User(realm, MARK, "staff"), "v2", MARK, **KEPT)
    device.subscribe(f"t/plain/{MARK}", options=1)
    device.disconnect()
    with pytest.raises(ConnectionEndedError):  # the cause names the token's realm
        Session(0, "rawsocket", realm=OWN, connected=site.line("v1"), ticket=client.user.token())
    return client


def parameters_for(root: Ask, twin: Shop, client: Member) -> dict[str, Any]:
    """Return a value for each parameter of the routes. Each id belongs to another realm."""
    trace = json.loads(root("POST /trace?match=prefix&seconds=600").body)["trace"]
    watch = json.loads(root(f"POST /watch?realm={MARK}&topic=t.plain.{MARK}").body)["watch"]
    client.publish(f"t.plain.{MARK}", [MARK])
    ids = {"session": twin.ann.id, "trace": trace, "watch": watch, "job": twin.job, "run": 1}
    names = {"topic": "t.plain.ann", "procedure": "wamp.session.count", "queue": "mail", "node": "v1", "hosts": "v1"}
    return {**ids, **names, "jobs": "all", "which": "all", "match": "prefix"}


def requests_for(method: str, path: str, action: Action, values: dict[str, Any]) -> Iterator[str]:
    """Yield requests that name no realm, an empty one, the own one, and each other one."""
    if method == "GET":
        given = {name: value for name, value in values.items() if name != "node"}
        yield f"GET {path}"
        yield f"GET {path}?node=v1"
    else:
        given = {name: values[name] for name in action.targets if name != "realm"}
        if path == "/trace":
            given["match"] = values["match"]
    yield f"{method} {path}?{urlencode(given)}"
    for realm in ("", OWN, MARK, TWIN):
        yield f"{method} {path}?{urlencode({**given, 'realm': realm})}"


@pytest.mark.slow
def test_no_route_shows_or_changes_another_realm(site: Tenants) -> None:
    Shop(site, OWN)
    site.member(OWN, "ship1", "site")
    twin = Shop(site, TWIN)
    fill(site, f"shop.{MARK}")
    client = fill(site, MARK)
    root = site.operator("root")
    acme = site.operator("acme")
    values = parameters_for(root, twin, client)
    for path in ("sessions", "topics", "procedures", "stored", "sites", "failures", "jobs", "settings", "metrics"):
        assert MARK.encode() in root(f"GET /{path}").body, path
    assert [each["name"] for each in json.loads(acme("GET /sites").body)["sites"]] == ["ship1"]
    stores = json.loads(acme("GET /stored").body)["stores"]
    leaks = set()
    for (method, path), action in routes_of(site).items():
        for request in requests_for(method, path, action, values):
            response = acme(request)
            assert response.status < 500 and response.status != 429, (request, response)
            if MARK.encode() in response.body:
                leaks.add(f"{method} {path}")
    assert sorted(leaks) == []
    assert 0 < max(each["bytes"] for each in stores) < 50_000, "a template's realms have their own figures"
    twin.assert_untouched()
    assert MARK.encode() in root(f"GET /trace?trace={values['trace']}").body
    assert not any(node.get("drained") for node in json.loads(root("GET /status").body)["nodes"])


@pytest.mark.slow
def test_each_route_has_a_rule_and_one_without_is_refused(site: Tenants, monkeypatch: pytest.MonkeyPatch) -> None:
    rules = confinement.rules()
    assert routes_of(site).keys() == rules.keys()
    acme = site.operator("acme")
    for (method, path), rule in rules.items():
        if rule is Rule.ALL_REALMS:
            response = acme(f"{method} {path}?realm={OWN}")
            assert response.status == 403 and b"concerns all realms" in response.body, path
    assert acme("GET /sessions").status == 200
    monkeypatch.delitem(rules, ("GET", "/sessions"))
    assert acme("GET /sessions").status == 403


@pytest.mark.slow
@pytest.mark.parametrize(("operators", "status"), [(OPERATORS, 401), ({}, 200)])
def test_a_confined_operator_cannot_get_the_metrics_by_omitting_its_login(operators: Any, status: int) -> None:
    with Tenants(1, operators=operators) as site:
        assert site.http("GET /metrics", *PROXIED, port=9180).status == status
        assert site.http("GET /readyz", *PROXIED, port=9180).status == 200
        assert site.http("GET /metrics", port=9180).status == 200, "Prometheus asks the node directly"
