"""A restriction that has no setting in Wampha is applied in another way, or refused."""

from __future__ import annotations

from typing import Any, Final

import pytest

from tests.unit.config.conversion import ROLE, TCP, WEB, made, node
from wampha.errors import ConfigError

ROLES: Final = [ROLE, {**ROLE, "name": "user"}, {**ROLE, "name": "admin"}]
PRINCIPALS: Final = {"ann": {"ticket": "a", "role": "user"}, "root": {"ticket": "r", "role": "admin"}}
STATIC: Final = {"anonymous": {"type": "static"}, "ticket": {"type": "static", "principals": PRINCIPALS}}
DYNAMIC: Final = {"ticket": {"type": "dynamic", "authenticator": "com.example.auth"}}


def with_proxy(auth: Any, routed_roles: list[str], realms: tuple[str, ...] = ("realm1",)) -> dict[str, Any]:
    """Return a node whose second listener belongs to a proxy, with routes for these roles of realm1."""
    inside = {"type": "rawsocket", "endpoint": {**TCP, "port": 8081}, "auth": STATIC}
    data = node(inside, realms=[{"name": name, "roles": ROLES} for name in realms])
    transport = {"type": "websocket", "endpoint": TCP, "auth": auth}
    routes = {"realm1": dict.fromkeys(routed_roles, "inside")}
    data["workers"].append({"type": "proxy", "routes": routes, "transports": [transport]})
    return data


def test_a_proxy_has_no_login_without_a_route() -> None:
    conversion = made(with_proxy(STATIC, ["user"]))
    of_router, of_proxy = (listener["auth"] for listener in conversion.settings["listeners"])
    assert "anonymous" in of_router and set(of_router["ticket"]["principals"]) == {"ann", "root"}
    assert "anonymous" not in of_proxy and set(of_proxy["ticket"]["principals"]) == {"ann"}
    assert sum("has no route for its role" in line for line in conversion.different) == 2


def test_a_proxy_without_auth_needs_a_route_for_anonymous_clients() -> None:
    assert len(made(with_proxy({}, ["user"])).settings["listeners"]) == 1
    assert len(made(with_proxy({}, ["anonymous"])).settings["listeners"]) == 2


def test_a_proxy_with_an_authenticator_needs_all_routes() -> None:
    assert len(made(with_proxy(DYNAMIC, ["anonymous", "user", "admin"])).settings["listeners"]) == 2
    with pytest.raises(ConfigError, match=r'workers\[1\].routes: cannot be enforced .* role "admin" in realm "realm1"'):
        made(with_proxy(DYNAMIC, ["anonymous", "user"]))


def test_a_login_of_a_proxy_must_not_lead_to_a_realm_without_a_route() -> None:
    with pytest.raises(ConfigError, match='role "user" in realm "private", which has no route'):
        made(with_proxy(STATIC, ["user"], realms=("realm1", "private")))


def test_the_ca_of_a_reverse_proxys_backend_is_refused() -> None:
    backend = {"endpoint": {**TCP, "host": "backend", "tls": {"ca_certificates": ["ca.pem"]}}}
    paths = {"tunnel": {"type": "websocket-reverseproxy", "backend": backend}}
    with pytest.raises(ConfigError, match="ca_certificates: is not enforced"):
        made(node({**WEB, "paths": paths}))


def test_a_converted_file_does_not_enable_a_worker_that_a_variable_disables() -> None:
    with pytest.raises(ConfigError, match="disabled: cannot be a variable"):
        made(node(WEB, options={"disabled": "${NO_DEBUG}"}))
